package docs

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
)

// specFiles maps each citation prefix to its document in docs/spec.
var specFiles = map[string]string{
	"RT": "routing.md", "IR": "inter-router.md", "MG": "management.md", "CFG": "config-and-security.md",
	"FC": "field-cases.md", "SEC": "security-details.md", "EDGE": "edge.md", "WEB": "web.md", "QUEUE": "queues.md",
}

var (
	// defined matches the id that a line of a document defines: a section, or a rule in a list, in a table or on its own line. A
	// numbered item is cited as SECTION.ITEM.
	defined = regexp.MustCompile(`^(#+ |[-|] *)?(?:\*\*)?(?:(?:SEC|EDGE|WEB|QUEUE) )?([A-Z]?\d+(?:\.\d+)*[a-z]?)\b`)
	ruleID  = `(?:[A-Z]\d+[a-z]?|\d+(?:\.\d+)*)\b`
	citedID = regexp.MustCompile(ruleID)
	cited   = regexp.MustCompile(`\b(RT|IR|MG|CFG|FC|SEC|EDGE|WEB|QUEUE) (?:sections? )?(` + ruleID + `(?:(?:, | and | to |–)` + ruleID + `)*)`)
)

// Every rule that the code, its tests or its documents cite is in the specification.
func TestCitedRulesExist(t *testing.T) {
	rules := make(map[string]bool)
	for letters, name := range specFiles {
		text, err := os.ReadFile(filepath.Join(rig.Root(), "docs/spec", name))
		if err != nil {
			t.Fatal(err)
		}
		section := ""
		for line := range strings.Lines(string(text)) {
			m := defined.FindStringSubmatch(line)
			if m == nil {
				continue
			}
			rules[letters+" "+m[2]] = true
			if strings.HasPrefix(m[1], "#") {
				section = m[2]
			} else if m[1] == "" {
				rules[letters+" "+section+"."+m[2]] = true
			}
		}
	}
	cites := 0
	err := filepath.WalkDir(rig.Root(), func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (d.Name() == ".git" || d.Name() == "node_modules" || d.Name() == "bin"):
			return filepath.SkipDir
		case d.IsDir() || !strings.Contains(".go .md .sh .py", filepath.Ext(path)) || filepath.Ext(path) == "":
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for _, m := range cited.FindAllSubmatch(text, -1) {
			for _, id := range citedID.FindAllString(string(m[2]), -1) {
				cites++
				if rule := string(m[1]) + " " + id; !rules[rule] {
					t.Errorf("%s cites %s, which docs/spec/%s does not have", path, rule, specFiles[string(m[1])])
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if cites < 1000 {
		t.Errorf("found only %d citations, want at least 1000; has their format changed?", cites)
	}
}
