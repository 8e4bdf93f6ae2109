package docs

import (
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"os"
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

// Each row of docs/limits.md names a test that exists, and gives the values of the constants that it names.
func TestLimitsPageAgreesWithTheCode(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(rig.Root(), "docs/limits.md"))
	if err != nil {
		t.Fatal(err)
	}
	folders := map[string]declarations{}
	rows := 0
	for line := range strings.Lines(string(page)) {
		cells := strings.Split(strings.Trim(line, "| \n"), " | ")
		if len(cells) != 4 || cells[0] == "Limit" || cells[0] == "---" {
			continue
		}
		rows++
		var values []int64
		for _, m := range quantity.FindAllStringSubmatch(cells[1]+" "+cells[2], -1) {
			n, _ := strconv.ParseInt(strings.ReplaceAll(m[1], ",", ""), 10, 64)
			values = append(values, n*units[m[2]])
		}
		tested := false
		for _, m := range sourceName.FindAllStringSubmatch(cells[3], -1) {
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
	if rows == 0 {
		t.Error("the page has no table of limits")
	}
	for _, entity := range config.Types() {
		for _, a := range entity.AllAttributes() {
			if strings.HasPrefix(a.Name, "max") && !a.Graph && !strings.Contains(string(page), "`"+a.Name+"`") {
				t.Errorf("the setting %s of %s is not on the page", a.Name, entity.Name)
			}
		}
	}
}
