package docs

import (
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
)

// The Go code of the topics guide is part of the example that TestGuides runs.
func TestGoCodeOfTopicsGuide(t *testing.T) {
	plain := func(code string) string { return strings.Join(strings.Fields(code), " ") }
	const example = "examples/go/subscriber/main.go"
	blocks := rig.FencedBlocks(rig.ReadFile(t, "docs/topics.md"), "go")
	if len(blocks) == 0 {
		t.Fatal("docs/topics.md has no Go code")
	}
	for _, block := range blocks {
		if !strings.Contains(plain(rig.ReadFile(t, example)), plain(block)) {
			t.Errorf("%s does not contain\n%s", example, block)
		}
	}
}
