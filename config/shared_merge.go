package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/internal/queuelink"
)

// This file merges a shared text with a router's own file (CFG 2.8).

// A mergeTarget is what the merge needs to know of a router's own file.
type mergeTarget struct {
	id      string
	isSite  bool
	brokers []string
	members map[string][]string // the routers of each clustered broker, as far as the file names them
	taken   map[string]*Entity  // the own file's sections, by the results of overrideKeys
}

func newMergeTarget(own []*Entity) *mergeTarget {
	m := &mergeTarget{members: map[string][]string{}, taken: map[string]*Entity{}}
	for _, e := range own {
		switch e.Type.Name {
		case "router":
			m.id = e.Str("id")
		case "broker":
			m.brokers = append(m.brokers, e.Str("name"))
		case "roster":
			m.isSite = isSiteSection(e)
		}
	}
	for _, e := range own {
		for _, key := range m.overrideKeys(e) {
			m.taken[key] = e
		}
		if e.Type.Name != "brokerCluster" {
			continue
		}
		ids := []string{m.id}
		if !e.Has("member") || e.Str("member") == m.id { // otherwise the member ids are not router ids
			members, _ := ParseMembers(e.Str("members"))
			for _, member := range members {
				ids = append(ids, member.ID)
			}
		}
		m.members[m.brokerOf(e.Str("broker"))] = ids
	}
	return m
}

// brokerOf returns the broker that a section means by the value of its attribute broker.
func (m *mergeTarget) brokerOf(named string) string {
	if named == "" && len(m.brokers) == 1 {
		return m.brokers[0]
	}
	return named
}

// overrideKeys returns the texts by which an own section replaces a shared one: their name, or the
// addresses that they match. It returns nothing for a section that cannot be shared.
func (m *mergeTarget) overrideKeys(e *Entity) (keys []string) {
	kind, broker := e.Type.ShortName(), m.brokerOf(e.Str("broker"))
	key := func(parts ...any) { keys = append(keys, fmt.Sprintf("%#v", parts)) }
	switch kind {
	case "queue", "topic", "subscription":
		key("queue", broker, address.Plain(e.Str("name")))
		return keys
	case "queueTemplate", "topicTemplate":
		key("template", broker, queuelink.TemplatePrefix(e.Str("prefix")))
	case "address", "linkRoute":
		pattern, _ := address.ParsePattern(e.Str("prefix"), e.Str("pattern"))
		key(kind, strings.ReplaceAll(string(pattern), ".", "/"), e.Str("direction"))
	case "autoLink":
		key(kind, address.Plain(e.Str("address")), e.Str("direction"), e.Bool("fallback"))
	case "vhost":
		if !m.isSite {
			return nil
		}
		key(kind, e.Str("hostname"))
	default:
		return nil
	}
	if e.Has("name") {
		key(kind, "name", e.Str("name"))
	}
	return keys
}

// mergeShared returns the own entities, followed by the shared sections that select this router and
// that the own file does not replace.
func (l *loader) mergeShared(own []*Entity, faulty map[string]bool) []*Entity {
	c, m := l.config, newMergeTarget(own)
	own = append(own, l.selectShared(m, c.Shared, faulty, func(s *SharedSection) bool {
		return !s.IsOfBroker() || c.SharedTextOf(m.brokerOfSection(s)) == c.Shared
	})...)
	for _, broker := range m.brokers {
		if t := c.brokerTexts[broker]; t != nil {
			own = append(own, l.selectShared(m, t, faulty, func(s *SharedSection) bool { // a section that must name its broker is an error
				return s.IsOfBroker() && cmp.Or(m.brokerOfSection(s), broker) == broker
			})...)
		}
	}
	return own
}

// selectShared is mergeShared for the wanted sections of one text, without the own entities.
func (l *loader) selectShared(m *mergeTarget, t *SharedText, faulty map[string]bool, wanted func(*SharedSection) bool) (selected []*Entity) {
	isOwn := map[*SharedSection]bool{}
	for _, s := range t.SectionsAt(m.id) {
		isOwn[s] = true
	}
	for _, s := range l.readSharedSections(t) {
		if !wanted(s) {
			continue
		}
		members := m.members[m.brokerOfSection(s)]
		if i := slices.IndexFunc(members, func(id string) bool { return !s.selects(id) }); i >= 0 && slices.ContainsFunc(members, s.selects) {
			l.addSyntaxErrors(t.Name, &syntaxError{line: s.routersLine, section: s.name, attr: attrRouters,
				text: fmt.Sprintf("the broker is part of a cluster, so select all its members: %s is missing", members[i])})
			continue
		}
		if !isOwn[s] {
			continue
		}
		entities, variable := l.sharedEntities(t.Name, s, m.id, faulty)
		for _, e := range entities {
			switch winner := m.overriding(e); {
			case winner != nil:
				l.warn(winner, agentWarning(LikelyMistake, "This %s replaces the %s at %s:%d: remove it to use the shared section",
					winner.Type.ShortName(), e.Type.ShortName(), e.File, e.Line))
			case e.Type.Name == "vhost" && !m.isSite:
				l.problems = append(l.problems, s.Problem(t.Name, attrRouters, fmt.Sprintf("only sites can share a vhost, and the own file of router %s does not make it one", m.id)))
			case e.HasBroker() && len(m.brokers) == 0:
				l.addSyntaxErrors(t.Name, &syntaxError{line: s.routersLine, section: s.name, attr: attrRouters,
					text: fmt.Sprintf("it selects router %s, whose own file has no broker section: add one with a dataDir, or select other routers", m.id)})
			case members != nil && variable != "":
				l.addProblems(e, e.Given, attrErrorf(e.Type, variable, "the broker is part of a cluster, whose members would each give ${router} another value"))
			default:
				selected = append(selected, e)
			}
		}
	}
	return selected
}

// brokerOfSection returns the broker at which a section defines something, or "".
func (m *mergeTarget) brokerOfSection(s *SharedSection) string {
	if !s.IsOfBroker() {
		return ""
	}
	named := ""
	if a := s.get("broker"); a != nil {
		named, _ = toString(toBasicType(a.value))
	}
	return m.brokerOf(strings.ReplaceAll(named, "${"+routerVariable+"}", m.id))
}

// overriding returns the own section that replaces a shared one, or nil.
func (m *mergeTarget) overriding(e *Entity) *Entity {
	for _, key := range m.overrideKeys(e) {
		if winner := m.taken[key]; winner != nil {
			return winner
		}
	}
	return nil
}

// withoutAwaitingSubscriptions removes the subscriptions whose topic is missing, from the entities of
// a router whose shared text is not merged yet. That text may have the topic.
func withoutAwaitingSubscriptions(entities []*Entity) []*Entity {
	m, awaiting := newMergeTarget(entities), map[*Entity]bool{}
	for _, e := range entities {
		if broker := m.brokerOf(e.Str("broker")); e.HasBroker() && broker != "" {
			e.Attrs["broker"] = broker
		}
	}
	checkSubscribedTopics(entities, func(e *Entity, err error) { awaiting[e] = err.(*AttrError).missing })
	return slices.DeleteFunc(entities, func(e *Entity) bool { return awaiting[e] })
}

// RemovedBy returns a section of c that a shared file could have and that next lacks, or nil.
func (c *Config) RemovedBy(next *Config) *Entity {
	before, after := newMergeTarget(c.Entities), newMergeTarget(next.Entities)
	for _, e := range c.Entities {
		if keys := before.overrideKeys(e); keys != nil && after.taken[keys[0]] == nil {
			return e
		}
	}
	return nil
}

// skippedAsProblem returns the error for a shared section that a router's own file would skip with a warning.
func skippedAsProblem(e *Entity, reason skipReason) *Problem {
	if !reason.isDuplicate {
		return e.Problem("", "", reason.text)
	}
	attr := "prefix"
	if !e.Has(attr) {
		attr = "pattern"
	}
	return e.Problem(attr, "", fmt.Sprintf("an earlier address section for one of the same routers also has '%s'", e.Str(attr)))
}
