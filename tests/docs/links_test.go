package docs

import (
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/yuin/goldmark"
	"github.com/yuin/goldmark/ast"
	"github.com/yuin/goldmark/extension"
	mdtext "github.com/yuin/goldmark/text"

	"qdrouter/tests/internal/rig"
)

// An outline holds the link destinations and heading anchors of a Markdown page.
type outline struct{ links, anchors []string }

// notInAnchor matches the characters that GitHub drops when it derives an anchor from a heading.
var notInAnchor = regexp.MustCompile(`[^\pL\pN _-]`)

func parseOutline(page string) (o outline) {
	source := []byte(page)
	root := goldmark.New(goldmark.WithExtensions(extension.Table)).Parser().Parse(mdtext.NewReader(source))
	repeats := map[string]int{}
	walk(root, func(n ast.Node) {
		switch n := n.(type) {
		case *ast.Link:
			o.links = append(o.links, string(n.Destination))
		case *ast.Image:
			o.links = append(o.links, string(n.Destination))
		case *ast.Heading:
			var title strings.Builder
			walk(n, func(n ast.Node) {
				if part, ok := n.(*ast.Text); ok {
					title.Write(part.Value(source))
				}
			})
			base := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(title.String()), ""), " ", "-")
			anchor := base
			if repeats[base] > 0 {
				anchor = fmt.Sprintf("%s-%d", base, repeats[base])
			}
			repeats[base]++
			o.anchors = append(o.anchors, anchor)
		}
	})
	return o
}

// walk visits n and its descendants in document order.
func walk(n ast.Node, visit func(ast.Node)) {
	visit(n)
	for child := n.FirstChild(); child != nil; child = child.NextSibling() {
		walk(child, visit)
	}
}

func TestParseOutline(t *testing.T) {
	page := "# From `qdstat` 1.19?\n\n[a\nb](a.md#x) ![c](c.png) [d][ref] `[no](code.md)`\n\n" +
		"```sh\n# no heading [no](fence.md)\n```\n\n| h |\n| --- |\n| [e](e.md) |\n\n## Rules\n## Rules\n\n[ref]: d.md\n"
	got := parseOutline(page)
	if want := []string{"a.md#x", "c.png", "d.md", "e.md"}; !slices.Equal(got.links, want) {
		t.Errorf("links %q, want %q", got.links, want)
	}
	if want := []string{"from-qdstat-119", "rules", "rules-1"}; !slices.Equal(got.anchors, want) {
		t.Errorf("anchors %q, want %q", got.anchors, want)
	}
}

// Every relative link leads to a file and, if it has an anchor, to a heading. Every page under docs/ is at most two
// clicks from the README.
func TestLinks(t *testing.T) {
	list := exec.Command("git", "ls-files", "--cached", "--others", "--exclude-standard", "*.md")
	list.Dir = rig.Root()
	names, err := list.Output()
	if err != nil {
		t.Skipf("no list of files: %v", err)
	}
	pages := map[string]outline{}
	for name := range strings.FieldsSeq(string(names)) {
		pages[name] = parseOutline(rig.ReadFile(t, name))
	}
	targets := map[string][]string{}
	for name, page := range pages {
		for _, link := range page.links {
			u, err := url.Parse(link)
			if err != nil {
				t.Errorf("%s: %v", name, err)
				continue
			}
			if u.IsAbs() {
				continue
			}
			target := name
			if u.Path != "" {
				target = path.Join(path.Dir(name), u.Path)
			}
			if _, err := os.Stat(filepath.Join(rig.Root(), target)); err != nil {
				t.Errorf("%s links to %s: %v", name, link, err)
			} else if u.Fragment != "" && !slices.Contains(pages[target].anchors, u.Fragment) {
				t.Errorf("%s links to %s, which has no such heading", name, link)
			}
			targets[name] = append(targets[name], target)
		}
	}
	reachable := slices.Clone(targets["README.md"])
	for _, name := range targets["README.md"] {
		reachable = append(reachable, targets[name]...)
	}
	for name := range pages {
		if strings.HasPrefix(name, "docs/") && !slices.Contains(reachable, name) {
			t.Errorf("%s is more than two clicks from README.md", name)
		}
	}
}
