package report

import "qdrouter/internal/queuelink"

// A templateSet holds the prefixes of a router's queue templates or topic templates, by broker.
type templateSet map[string]*queuelink.Templates[struct{}]

func newTemplateSet(templates *rows) templateSet {
	set := templateSet{}
	for t := range templates.all() {
		broker := t.text("broker")
		if set[broker] == nil {
			set[broker] = &queuelink.Templates[struct{}]{}
		}
		set[broker].Set(t.text("prefix"), struct{}{})
	}
	return set
}

// match reports whether the broker has a template for name.
func (set templateSet) match(name, broker string) bool {
	if set[broker] == nil {
		return false
	}
	_, ok := set[broker].Match(name)
	return ok
}
