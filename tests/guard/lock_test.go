package guard

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A function of the broker that is called with the lock held can release it only through a yielder that it was given. Function
// literals are exempt, because they may run on another goroutine.
func TestBrokerLockIsReleasedOnlyThroughAYielder(t *testing.T) {
	paths, err := filepath.Glob("../../broker/*.go")
	if err != nil || len(paths) == 0 {
		t.Fatalf("the broker's files are %q, %v", paths, err)
	}
	files := token.NewFileSet()
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(files, path, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range file.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok || !takesCore(f) || strings.HasPrefix(f.Name.Name, "unlock") {
				continue
			}
			ast.Inspect(f.Body, func(n ast.Node) bool {
				if id, ok := n.(*ast.Ident); ok && slices.Contains([]string{"unlock", "unlockInTurn", "unlockAndTakeOutput", "Unlock", "yielder"}, id.Name) {
					t.Errorf("%s: %s runs under the lock and uses %s", files.Position(id.Pos()), f.Name.Name, id.Name)
				}
				_, literal := n.(*ast.FuncLit)
				return !literal
			})
		}
	}
}

// takesCore reports whether the receiver or a parameter of f is a *core.
func takesCore(f *ast.FuncDecl) bool {
	fields := f.Type.Params.List
	if f.Recv != nil {
		fields = slices.Concat(fields, f.Recv.List)
	}
	return slices.ContainsFunc(fields, func(p *ast.Field) bool { return types.ExprString(p.Type) == "*core" })
}
