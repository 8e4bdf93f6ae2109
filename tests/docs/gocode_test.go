package docs

import (
	"strings"
	"testing"

	"qdrouter/internal/testkit/testsize"
	"qdrouter/tests/internal/rig"
)

// The Go code of a guide is part of the example that TestGuides runs.
func TestGoCodeOfGuides(t *testing.T) {
	testsize.Long(t)
	plain := func(code string) string { return strings.Join(strings.Fields(code), " ") }
	for page, example := range map[string]string{
		"docs/develop/topics.md":                    "examples/go/subscriber/main.go",
		"docs/reference/details/client-programs.md": "examples/go/request/main.go",
		"docs/develop/testing.md":                   "server/servertest/example_test.go",
	} {
		blocks := rig.FencedBlocks(rig.ReadFile(t, page), "go")
		if len(blocks) == 0 {
			t.Errorf("%s has no Go code", page)
		}
		for _, block := range blocks {
			if !strings.Contains(plain(rig.ReadFile(t, example)), plain(block)) {
				t.Errorf("%s does not contain\n%s", example, block)
			}
		}
	}
}
