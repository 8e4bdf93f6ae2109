package directory

import (
	"slices"
	"strings"

	"qdrouter/internal/queuelink"
)

// This file relates names to the templates that match them (QUEUE 2.6, 2.12).

// HasTemplates reports whether any broker has a template.
func (d *Directory) HasTemplates() bool { return d.templates.Len() > 0 }

// routeGrace is how long, in milliseconds, a link route is still attributed to a template that was
// removed. The routing protocol withdraws the route later than the directory learns of the removal.
const routeGrace = 30_000

func (d *Directory) matchTemplate(name string) (Key, bool) {
	if d.templates.Len() == 0 {
		return Key{}, false
	}
	key, ok := d.templates.Match(name)
	if ok && strings.Contains(name, "#") && !queuelink.CoversAll(key.Name, name) { // a restricted edge router's policy may not allow all topics that the wildcard matches
		if other, found := d.unsponsored.Match(name); found {
			return other, true
		}
	}
	return key, ok
}

// resolveWithTemplate extends resolveKey with two rules for a name that a template has created.
// First, if no broker has declared the name, the brokers with a matching template become holders
// too, because they may host the name without listing it. Sites with which the name is replicated
// are excepted, unless only unrelated brokers serve it: such a site may then have the live copy.
// Second, a queue that is listed only because another broker has taken over its name or template
// becomes Draining.
func (d *Directory) resolveWithTemplate(key Key) *Name {
	n := d.resolveKey(key)
	isLeft := func(h Holder) bool { return h.OfTemplate }
	if n == nil || !slices.ContainsFunc(n.Holders, isLeft) {
		return n
	}
	if match, ok := d.matchTemplate(key.Name); ok && !slices.ContainsFunc(n.Holders, func(h Holder) bool { return !isLeft(h) }) {
		all, templates := slices.Clone(n.Holders), d.resolveKey(match).Holders
		d.awaitSwitchover(templates, match)
		atPrimary := false
		if primary := &templates[0]; primary.Topic && primary.Role == Live && queuelink.IsWildcard(key.Name) {
			// A wildcard must be where its template's publishes go, even if that broker lists it by
			// name too.
			if i := slices.IndexFunc(all, func(h Holder) bool { return h.list == primary.list && h.Role == Live }); i >= 0 {
				all[i], all[i].byPrefix, atPrimary = *primary, true, true
			}
		}
		for _, h := range templates {
			isItsReplica := func(o Holder) bool { return o.replicatesWith(h) && !d.isServedOnlyApartFrom(&o, n) }
			e, has := h.list.entries[key]
			if (!has || e.Role == deleted) && h.Role == Live && h.Topic == n.IsTopic() && !slices.ContainsFunc(n.Holders, isItsReplica) {
				h.byPrefix = true
				all = append(all, h)
			}
		}
		if anyServes(all) {
			d.awaitSwitchover(all, key)
		}
		if !atPrimary && !slices.ContainsFunc(all, func(h Holder) bool { return isLeft(h) && h.serves() }) {
			return n // Resolve then uses the template alone
		}
		n.Holders = all
	}
	if slices.ContainsFunc(n.Holders, func(h Holder) bool { return !isLeft(h) && !h.Topic && h.Role == Live }) {
		for i, h := range n.Holders {
			if isLeft(h) && !h.Topic {
				n.Holders[i].Role = max(h.Role, Draining)
			}
		}
	}
	n.Holders = d.rankHolders(n.Holders)
	return n
}

// isServedOnlyApartFrom reports whether brokers serve the name, but neither h nor any that is related to h by replication.
func (d *Directory) isServedOnlyApartFrom(h *Holder, n *Name) bool {
	if h.serves() || !anyServes(n.Holders) {
		return false
	}
	copies := d.copiesOf(h.list, n.Key)
	return !slices.ContainsFunc(n.Holders, func(o Holder) bool { return o.serves() && slices.Contains(copies, o.list) })
}

// replicatesWith reports whether the queue or topic h and another broker's template are replicated
// between their two sites, or h was promoted from a replica of the template's site.
func (h *Holder) replicatesWith(template Holder) bool {
	own, other := h.list, template.list
	return h.Queue != 0 && (slices.Contains(other.Logs, h.From) ||
		(template.Queue != 0 && (own.follows(other) || other.follows(own) || slices.Contains(own.Logs, template.From))))
}

// isLeftBehind reports whether an entry of l is a replicated queue or topic whose template has
// since been promoted at another site. A comparison of entries with the same key cannot show this:
// the promoted site does not list the names that its template has created, and l may no longer
// contain the template.
func (d *Directory) isLeftBehind(l *list, key Key) bool {
	e := l.entries[key]
	if !e.OfTemplate || e.Queue == 0 || !e.serves() {
		return false
	}
	match, ok := d.matchTemplate(key.Name)
	return ok && slices.ContainsFunc(d.holders[match], func(o *list) bool {
		template := o.entries[match]
		return template.Role == Live && template.Epoch > e.Epoch && slices.Contains(l.Logs, template.From)
	})
}

// Shadows reports whether routers would overlook a queue or topic that the template with a prefix
// has created, unless its broker lists it by name. That is so if another broker has declared the
// name or has a better template for it, or if the topic claims the publishes here and its template
// does not.
func (d *Directory) Shadows(name, prefix string) bool {
	key := Key{Name: name}
	match, _ := d.matchTemplate(name)
	if len(match.Name) > len(prefix) || (match.Name != prefix && d.Lists(Key{Name: prefix, Template: true})) { // the template with this prefix may not be listed yet
		return true
	}
	return slices.ContainsFunc(d.holders[key], func(l *list) bool {
		e := l.entries[key]
		if !e.OfTemplate {
			return e.Role != deleted
		}
		template := l.templateOf(name) // if l has no matching template, it belongs to another broker of this router
		return e.Use == Primary && template.Topic && template.Use != Primary && (l.owned || d.isLocal(l.Host))
	})
}

// MayShadow reports whether a change to a name could hide a queue or topic that the templates of
// the broker with this list have created: the broker has templates, the name matches one in the
// network, and the broker has not declared the name itself.
func (d *Directory) MayShadow(name string, id ID) bool {
	l := d.lists[id]
	if l == nil || l.templates.Len() == 0 {
		return false
	}
	e, listed := l.entries[Key{Name: name}]
	_, matches := d.matchTemplate(name)
	return matches && (!listed || e.OfTemplate)
}
