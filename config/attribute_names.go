package config

import (
	"slices"
	"sync"
)

// IsAttributeName reports whether an entity type has an attribute with this name, or an operation
// with such an argument. Logs and errors mask the value of any other name, because it may be a
// misspelt password.
func IsAttributeName(name string) bool { return attributeNames()[name] }

var attributeNames = sync.OnceValue(func() map[string]bool {
	names := map[string]bool{}
	for _, t := range types {
		all := slices.Clone(t.Attributes)
		for _, arguments := range t.Arguments {
			all = append(all, arguments...)
		}
		for _, a := range all {
			names[a.Name], names[a.DeprecationName] = true, true
		}
	}
	delete(names, "")
	return names
})
