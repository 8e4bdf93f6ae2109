package guard

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// "go test -run" ignores a name that matches no test, so a renamed scenario would silently leave "make test".
func TestQuickScenariosExist(t *testing.T) {
	list, err := os.ReadFile("../scenarios/quick.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.SplitSeq(string(list), "\n") {
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		folder, name := path.Split(line)
		files, err := filepath.Glob(filepath.Join("../scenarios", folder, "*_test.go"))
		if err != nil {
			t.Fatal(err)
		}
		declares := func(file string) bool {
			source, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			return strings.Contains(string(source), "\nfunc "+name+"(t *testing.T)")
		}
		if !slices.ContainsFunc(files, declares) {
			t.Errorf("tests/scenarios/quick.txt lists %q, which is not a scenario", line)
		}
	}
}
