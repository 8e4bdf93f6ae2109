package manage

import (
	"slices"
	"testing"

	"qdrouter/config"
)

func TestEveryOperationOfTheSchemaIsDeclared(t *testing.T) {
	undeclared := []string{"PROFILE", "CALLME"} // not implemented, and only for tests
	for _, entityType := range config.Types() {
		for _, name := range entityType.Operations {
			o, declared := Lookup(name)
			if declared == slices.Contains(undeclared, name) {
				t.Errorf("%s of %s: declared is %t", name, entityType.Name, declared)
			}
			for _, a := range entityType.Arguments[name] {
				if !slices.Contains(o.keywordNames(), a.Name) {
					t.Errorf("the help of %s lacks the argument %s of %s", name, a.Name, entityType.Name)
				}
			}
		}
	}
}
