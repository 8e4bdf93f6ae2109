package config

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// maxTrialSections bounds the work of [SharedText.Check] on a file that gives many sections to each of
// many id patterns.
const maxTrialSections = 50_000

// anyID stands for the text that * matches, in the id of a router on which a text is tried.
const anyID = "ID"

// Check validates every section of t, whichever routers it selects. It tries the text on one router
// for each id pattern. It cannot find conflicts with a router's own file, such as a missing broker.
// The error is a *LoadError.
func (t *SharedText) Check() ([]Warning, error) {
	l := &loader{config: &Config{Path: t.Name}}
	sections := l.readSharedSections(t)
	l.tryShared(t.Name, t.SectionsAt(anyID), anyID)

	byPattern := map[string][]*SharedSection{}
	var general []*SharedSection // the sections that may select a router without listing its id, and conflict there
	isIndependent := independentSections(sections)
	for _, s := range sections {
		for _, pattern := range s.routers {
			byPattern[pattern] = append(byPattern[pattern], s)
		}
		if (s.routers == nil && !isIndependent[s]) || slices.ContainsFunc(s.routers, isPattern) {
			general = append(general, s)
		}
	}
	budget := maxTrialSections
	for _, pattern := range slices.Sorted(maps.Keys(byPattern)) {
		id, selected := strings.ReplaceAll(pattern, "*", anyID), byPattern[pattern] // a group's name serves as the id of a member
		if budget >= 0 {
			ofGroup := byPattern[t.Roster().GroupOf(id)]
			selected = slices.Concat(selected, ofGroup, slices.DeleteFunc(slices.Clone(general), func(s *SharedSection) bool { return !s.selects(id) }))
			if budget -= len(general) + len(ofGroup); budget < 0 {
				l.addLineWarnings(t.Name, lineWarning{line: byPattern[pattern][0].routersLine, text: "The file is too large to try all its sections together for the " +
					"routers that sort after " + pattern + "; those routers find any conflict themselves"})
			}
		}
		l.tryShared(t.Name, withoutReplaced(selected, id), id)
	}
	if t.Roster() != nil {
		l.checkAgainstRoster(t)
	}
	l.problems = withoutRepeats(l.problems, func(p *Problem) Problem { return Problem{Line: p.Line, Attr: p.Attr} })
	slices.SortStableFunc(l.problems, func(a, b *Problem) int { return cmp.Compare(a.Line, b.Line) })
	_, err := l.finish()
	return withoutRepeats(l.config.Warnings, func(w Warning) Warning { return w }), err
}

// independentSections returns the sections whose name and pattern no other section has. Such an address,
// link route or autolink needs only one trial. None is independent if one of those uses ${router}, which
// may turn into any name.
func independentSections(sections []*SharedSection) map[*SharedSection]bool {
	scratch, target := &loader{config: &Config{}}, &mergeTarget{}
	independent, first := map[*SharedSection]bool{}, map[string]*SharedSection{}
	for _, s := range sections {
		if s.Site != "" { // forEach may have made thousands, which all have routers or are tried together
			continue
		}
		entities, variable := scratch.sharedEntities("", s, anyID, map[string]bool{})
		if independent[s] = true; variable != "" && !s.IsOfBroker() {
			return nil
		}
		for _, e := range entities {
			for _, key := range append(target.overrideKeys(e), e.Str("name")) {
				if other := first[key]; other == nil {
					first[key] = s
				} else if other != s && key != "" {
					independent[s], independent[other] = false, false
				}
			}
		}
	}
	return independent
}

// tryShared records the problems of sections at a router with this id, which has every broker that
// they name. Its brokers store messages and limit nothing, so that they allow any valid queue.
func (l *loader) tryShared(file string, sections []*SharedSection, id string) {
	var entities []*Entity
	faulty, brokers := map[string]bool{"topic": true}, map[string]bool{} // a subscription's topic may be in a router's own file
	for _, s := range sections {
		converted, _ := l.sharedEntities(file, s, id, faulty)
		entities = append(entities, converted...)
	}
	all := slices.Clone(entities)
	for _, e := range entities {
		if !e.HasBroker() {
			continue
		}
		name := cmp.Or(e.Str("broker"), BrokerName)
		if e.Attrs["broker"] = name; !brokers[name] {
			broker, _, _ := Normalize(TypeByName("broker"), map[string]any{"name": name, "dataDir": name, "defaultQueueLimit": int64(1) << 50})
			all, brokers[name] = append(all, broker), true
		}
	}
	l.assignBrokers(all, faulty)
	l.checkAcrossEntities(entities, faulty)
	addressing, vhosts := newAddressingChecker(), NewVhosts(false)
	for _, e := range entities {
		if e.Type.Name == "vhost" {
			l.addVhost(vhosts, e)
		}
		l.keepAddressing(addressing, e)
	}
}

// withoutRepeats keeps the first item of each key.
func withoutRepeats[T any, K comparable](items []T, key func(T) K) []T {
	seen := map[K]bool{}
	return slices.DeleteFunc(items, func(item T) bool {
		repeated := seen[key(item)]
		seen[key(item)] = true
		return repeated
	})
}
