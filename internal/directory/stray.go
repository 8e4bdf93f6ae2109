package directory

import (
	"slices"

	"qdrouter/internal/queuelink"
)

// A wildcard subscription gets only the publishes of its own broker. A *stray* is a wildcard that a broker lists by name and claims, while
// another broker's template covers it. This file has that template take it over before it gets publishes (QUEUE 7.11).

// A Stray is a wildcard that the publishers of a template wait for.
type Stray struct {
	Wildcard string
	At       *Holder
}

// strayIndex is valid after each [Directory.Update].
type strayIndex struct {
	wildcards  map[string]Key              // the wildcards that a list has by name, each with the template that it is a stray of, if any
	byTemplate map[Key]map[string]struct{} // the strays; no value is empty
}

// noteWildcard keeps the keys of d.strays.wildcards up to date when an entry is set. findStrays removes them.
func (d *Directory) noteWildcard(key Key, e *Entry) {
	if _, known := d.strays.wildcards[key.Name]; !known && e != nil && e.isWildcard(key) {
		d.strays.wildcards[key.Name] = Key{}
	}
}

// isWildcard reports whether the entry is that of a template's topic whose name is a wildcard.
func (e *Entry) isWildcard(key Key) bool {
	return e.Topic && e.OfTemplate && !key.Template && queuelink.IsWildcard(key.Name)
}

// strayHolder returns a broker that must copy its subscriptions to a wildcard to the primary of the covering template, or nil. An older
// broker cannot take them, nor can a site with their replicas. The network does not hear of those at a restricted edge router.
func (d *Directory) strayHolder(wildcard string) *Holder {
	n := d.resolveWithTemplate(Key{Name: wildcard})
	template, covered := d.matchTemplate(wildcard)
	if n == nil || !covered || n.HasOlderBroker() {
		return nil
	}
	primary := d.resolveKey(template).primaryList()
	if !slices.ContainsFunc(n.Holders, func(h Holder) bool { return h.byPrefix && h.list == primary }) {
		return nil
	}
	i := slices.IndexFunc(n.Holders, func(h Holder) bool { return h.claims && h.OfTemplate && !(h.list.owned && d.restricted) })
	if i < 0 {
		return nil
	}
	return &n.Holders[i]
}

// findStrays reviews the wildcards that may resolve differently, and has this router's templates claim the publishes for their strays, so
// that those give way. It reports whether that has changed a list.
func (d *Directory) findStrays() (claimed bool) {
	if d.changes.All {
		for name := range d.strays.wildcards {
			d.reviewStray(name)
		}
	} else {
		for name := range d.changes.Names {
			if _, known := d.strays.wildcards[name]; known {
				d.reviewStray(name)
			}
		}
	}
	for template := range d.strays.byTemplate {
		if l := d.resolveKey(template).primaryList(); l != nil && l.owned && l.entries[template].Use != Primary {
			e := l.entries[template]
			e.Use, e.CopiedTo = Primary, Ref{}
			d.set(l, template, &e)
			d.raise(l)
			claimed = true
		}
	}
	return claimed
}

func (d *Directory) reviewStray(name string) {
	x, key := &d.strays, Key{Name: name}
	was, template := x.wildcards[name], Key{}
	if d.strayHolder(name) != nil {
		template, _ = d.matchTemplate(name)
	}
	x.wildcards[name] = template
	if !slices.ContainsFunc(d.holders[key], func(l *list) bool { return l.entries[key].OfTemplate }) {
		delete(x.wildcards, name)
	}
	if template == was {
		return
	}
	delete(x.byTemplate[was], name)
	if was.Template && len(x.byTemplate[was]) == 0 {
		delete(x.byTemplate, was)
		d.changes.All, d.changes.Templates = true, true
	}
	if !template.Template {
		return
	}
	if x.byTemplate[template] == nil {
		x.byTemplate[template] = map[string]struct{}{}
		d.changes.All, d.changes.Templates = true, true
	}
	x.byTemplate[template][name] = struct{}{}
}

// strayFor returns a stray of a template that matches a topic, or nil.
func (d *Directory) strayFor(topic string) (stray *Stray) {
	if len(d.strays.byTemplate) == 0 {
		return nil
	}
	d.templates.Any(topic, func(template Key) bool {
		for wildcard := range d.strays.byTemplate[template] {
			if h := d.strayHolder(wildcard); h != nil {
				stray = &Stray{wildcard, h}
				return true
			}
		}
		return false
	})
	return stray
}
