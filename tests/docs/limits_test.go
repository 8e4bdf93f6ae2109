package docs

import (
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"qdrouter/config"
	"qdrouter/tests/internal/rig"
)

var (
	sourceName = regexp.MustCompile("`([a-z/]+)\\.(\\w+)`")
	quantity   = regexp.MustCompile(`(\d[\d,]*)(?: (KiB|MiB|GiB|s)\b)?`)
	units      = map[string]int64{"": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30, "s": int64(time.Second)}
	inlineLink = regexp.MustCompile(`\[([^\]]*)\]\([^)]*\)`)
	identifier = regexp.MustCompile(`\b[A-Za-z][\w.]*`)
)

// declarations holds the top-level functions and constants of a directory, including its tests. A constant maps to its expression.
type declarations map[string]string

func declarationsIn(t *testing.T, folder string) declarations {
	all := declarations{"time.Second": strconv.FormatInt(int64(time.Second), 10)}
	paths, _ := filepath.Glob(filepath.Join(rig.Root(), folder, "*.go"))
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				if n.Recv == nil {
					all[n.Name.Name] = ""
				}
				return false
			case *ast.ValueSpec:
				for i, value := range n.Values {
					all[n.Names[i].Name] = types.ExprString(value)
				}
			}
			return true
		})
	}
	return all
}

// expand replaces the names in an expression by their definitions.
func (d declarations) expand(expr string) string {
	return identifier.ReplaceAllStringFunc(expr, func(name string) string { return "(" + d.expand(d[name]) + ")" })
}

func (d declarations) value(name string) (int64, bool) {
	v, err := types.Eval(token.NewFileSet(), nil, token.NoPos, d.expand(name))
	if err != nil || v.Value == nil {
		return 0, false
	}
	return constant.Int64Val(constant.ToInt(v.Value))
}

// limitRows returns the rows of a page's tables by their first cell, without its links. Every row must have that many columns.
func limitRows(t *testing.T, page string, columns int) map[string][]string {
	t.Helper()
	rows := map[string][]string{}
	for line := range strings.Lines(rig.ReadFile(t, page)) {
		cells := strings.Split(strings.Trim(line, "| \n"), " | ")
		if !strings.HasPrefix(line, "|") || cells[0] == "Limit" || cells[0] == "---" {
			continue
		}
		limit := inlineLink.ReplaceAllString(cells[0], "$1")
		if len(cells) != columns || rows[limit] != nil {
			t.Fatalf("%s: the row %q is repeated, or does not have %d columns", page, limit, columns)
		}
		rows[limit] = cells
	}
	if len(rows) == 0 {
		t.Fatalf("%s has no table of limits", page)
	}
	return rows
}

// For each row of docs/reference/details/limits.md, docs/spec/limits.md names a test that exists, and constants whose values the row gives.
func TestLimitsPageAgreesWithTheCode(t *testing.T) {
	page := rig.ReadFile(t, "docs/reference/details/limits.md")
	limits, sources := limitRows(t, "docs/reference/details/limits.md", 3), limitRows(t, "docs/spec/limits.md", 2)
	for limit := range sources {
		if limits[limit] == nil {
			t.Errorf("docs/reference/details/limits.md has no row %q", limit)
		}
	}
	folders := map[string]declarations{}
	for limit, cells := range limits {
		if sources[limit] == nil {
			t.Errorf("docs/spec/limits.md has no row %q", limit)
			continue
		}
		var values []int64
		for _, m := range quantity.FindAllStringSubmatch(cells[1]+" "+cells[2], -1) {
			n, _ := strconv.ParseInt(strings.ReplaceAll(m[1], ",", ""), 10, 64)
			values = append(values, n*units[m[2]])
		}
		tested := false
		for _, m := range sourceName.FindAllStringSubmatch(sources[limit][1], -1) {
			folder, name := m[1], m[2]
			if folders[folder] == nil {
				folders[folder] = declarationsIn(t, folder)
			}
			if _, ok := folders[folder][name]; !ok {
				t.Errorf("%s: %s does not exist", cells[0], m[0])
			} else if strings.HasPrefix(name, "Test") {
				tested = true
			} else if v, ok := folders[folder].value(name); !ok || !slices.Contains(values, v) {
				t.Errorf("%s: %s is %d, but the page says %q", cells[0], m[0], v, cells[1])
			}
		}
		if !tested {
			t.Errorf("%s: no test is named", cells[0])
		}
	}
	for _, entity := range config.Types() {
		for _, a := range entity.AllAttributes() {
			if strings.HasPrefix(a.Name, "max") && !a.Graph && !strings.Contains(page, "`"+a.Name+"`") {
				t.Errorf("the setting %s of %s is not on the page", a.Name, entity.Name)
			}
		}
	}
}

// The specification of queues names its tuning constants instead of repeating their values.
func TestTuningConstantsExist(t *testing.T) {
	folders := map[string]declarations{}
	for _, m := range sourceName.FindAllStringSubmatch(rig.ReadFile(t, "docs/spec/queues.md"), -1) {
		folder, name := m[1], m[2]
		if name == strings.ToLower(name) && !strings.Contains(folder, "/") {
			continue // a name on the wire, an entity type or a file
		}
		if folders[folder] == nil {
			folders[folder] = declarationsIn(t, folder)
		}
		if _, ok := folders[folder][name]; !ok && name != "md" && name != "go" {
			t.Errorf("docs/spec/queues.md names %s, which does not exist", m[0])
		}
	}
}
