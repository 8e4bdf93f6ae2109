package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
)

// A file name without a folder is in router/.
func TestArchitectureNamesFilesThatExist(t *testing.T) {
	paths := regexp.MustCompile("`([a-z/_]+\\.go|[a-z]+/[a-z/]+)`").FindAllStringSubmatch(rig.ReadFile(t, "ARCHITECTURE.md"), -1)
	if len(paths) == 0 {
		t.Fatal("it names no file")
	}
	for _, m := range paths {
		path := m[1]
		if !strings.Contains(path, "/") {
			path = "router/" + path
		}
		if _, err := os.Stat(filepath.Join(rig.Root(), path)); err != nil {
			t.Error(err)
		}
	}
}
