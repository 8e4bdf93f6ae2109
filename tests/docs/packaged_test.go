package docs

import (
	"net/url"
	"os/exec"
	"path"
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
)

// The packages contain every file to which one of their pages links.
func TestLinksOfThePackagedManual(t *testing.T) {
	list := exec.Command("git", append([]string{"ls-files"}, strings.Fields(rig.ReadFile(t, "packaging/manual.txt"))...)...)
	list.Dir = rig.Root()
	names, err := list.Output()
	if err != nil {
		t.Skipf("no list of files: %v", err)
	}
	packaged := map[string]bool{}
	for name := range strings.FieldsSeq(string(names)) {
		for ; !packaged[name]; name = path.Dir(name) {
			packaged[name] = true
		}
	}
	for name := range packaged {
		if path.Ext(name) != ".md" {
			continue
		}
		for _, link := range parseOutline(rig.ReadFile(t, name)).links {
			if u, err := url.Parse(link); err == nil && !u.IsAbs() && !packaged[path.Join(path.Dir(name), u.Path)] {
				t.Errorf("%s links to %s, which packaging/manual.txt does not include", name, link)
			}
		}
	}
}
