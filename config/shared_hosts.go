package config

import (
	"slices"
	"strings"

	"qdrouter/address"
)

// This file finds the routers to which a shared file assigns a queue, topic or subscription.

// A NameHosts lists the routers that host each queue, topic and subscription of a shared file.
type NameHosts struct {
	// fixed indexes the sections whose names do not use ${router}, by name.
	fixed map[string][]*SharedSection
	// variable indexes the sections whose names use ${router}, by name with idMark in place of ${router}.
	variable map[string][]*SharedSection
	// subscriptions indexes the subscriptions that do not use ${router}, by topic.
	subscriptions map[string][]*Entity
	// targets lists the values of forwardTo, with idMark in place of ${router}.
	targets []string
}

// idMark stands for a router's id in a name.
const idMark = "ROUTER0ID0MARK"

// NameHosts indexes the queues, topics and subscriptions of t. The index is empty if t is nil.
func (t *SharedText) NameHosts() NameHosts {
	h := NameHosts{fixed: map[string][]*SharedSection{}, variable: map[string][]*SharedSection{}, subscriptions: map[string][]*Entity{}}
	if t == nil {
		return h
	}
	l := &loader{config: &Config{}}
	for _, s := range l.readSharedSections(t) {
		entities, variable := l.sharedEntities(t.Name, s, idMark, map[string]bool{})
		for _, e := range entities {
			if !e.HasBroker() || e.IsTemplate() {
				continue
			}
			name, index := address.Plain(e.Str("name")), h.fixed
			if strings.Contains(name, idMark) {
				index = h.variable
			}
			index[name] = append(index[name], s)
			if topic := address.Plain(e.Str("topic")); e.Type.Name == "subscription" && variable == "" && len(index[name]) == 1 {
				h.subscriptions[topic] = append(h.subscriptions[topic], e)
			}
			if to := e.Str("forwardTo"); to != "" {
				h.targets = append(h.targets, address.Plain(to))
			}
		}
	}
	return h
}

// Of returns the ids and id patterns of the routers that host a name.
func (h NameHosts) Of(name string) (routers RouterSet) {
	name = address.Plain(name)
	for _, s := range h.fixed[name] {
		routers = append(routers, s.members()...)
	}
	for form, sections := range h.variable {
		if id := idIn(name, form); id != "" && slices.ContainsFunc(sections, func(s *SharedSection) bool { return s.selects(id) }) {
			routers = append(routers, id)
		}
	}
	slices.Sort(routers)
	return slices.Compact(routers)
}

// SubscriptionsOf returns the shared file's subscriptions to a topic at all routers, except the subscriptions
// that use ${router}. Of several sections with the same name, it returns the first.
func (h NameHosts) SubscriptionsOf(topic string) []*Entity {
	return h.subscriptions[address.Plain(topic)]
}

// ForwardsTo reports whether a section of the shared file may forward its messages to name.
func (h NameHosts) ForwardsTo(name string) bool {
	name = address.Plain(name)
	return slices.ContainsFunc(h.targets, func(form string) bool { return form == name || idIn(name, form) != "" })
}

// idIn returns the router id that turns form into name when it replaces each idMark. It returns "" if there
// is no such id.
func idIn(name, form string) string {
	start, marks := strings.Index(form, idMark), strings.Count(form, idMark)
	if marks == 0 {
		return ""
	}
	end := start + len(idMark) + (len(name)-len(form))/marks
	if end <= start || end > len(name) || strings.ReplaceAll(form, idMark, name[start:end]) != name {
		return ""
	}
	return name[start:end]
}

// A RouterSet is a list of router ids, in which * stands for any text.
type RouterSet []string

// Has reports whether the set selects the router with this id.
func (s RouterSet) Has(id string) bool {
	return slices.ContainsFunc(s, func(pattern string) bool { return matchesID(pattern, id) })
}
