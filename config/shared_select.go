package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
)

// This file decides which routers a section of a shared file selects, and converts it for one router.

// sharedSectionNames are the sections that any router can share. A connector could send a file's content as a
// password. A vhost could cut off the connection that brings its correction, so only sites share those: policy
// does not apply to a site's own uplink.
var sharedSectionNames = []string{"address", "linkRoute", "autoLink", "queue", "topic", "subscription", "queueTemplate", "topicTemplate"}

// selects reports whether the section's routers include the router with this id.
func (s *SharedSection) selects(id string) bool {
	return s.routers == nil || slices.ContainsFunc(s.routers, func(word string) bool { return s.Selects(word, id) })
}

// Selects reports whether one word of the section's routers selects the router with this id.
func (s *SharedSection) Selects(word, id string) bool {
	return matchesID(word, id) || word == s.roster.GroupOf(id)
}

// members returns the section's routers, with the ids of its members in place of each group.
func (s *SharedSection) members() (ids []string) {
	for _, word := range s.routers {
		if members, isGroup := s.roster.Members(word); isGroup {
			ids = append(ids, members...)
		} else {
			ids = append(ids, word)
		}
	}
	return ids
}

// matchesID reports whether id fits a pattern, in which * stands for any text.
func matchesID(pattern, id string) bool {
	head, rest, wild := strings.Cut(pattern, "*")
	if !wild {
		return pattern == id
	}
	id, ok := strings.CutPrefix(id, head)
	for ok {
		if head, rest, wild = strings.Cut(rest, "*"); !wild {
			return strings.HasSuffix(id, head)
		}
		_, id, ok = strings.Cut(id, head)
	}
	return false
}

// IsOfBroker reports whether the section defines something at an embedded broker.
func (s *SharedSection) IsOfBroker() bool {
	t := typeBySection(s.name)
	return t != nil && (&Entity{Type: t}).HasBroker() && slices.Contains(sharedSectionNames, s.name)
}

// sharedEntities converts a section for the router with this id. variable is the first attribute
// that uses ${router}, or "". Invalid sections are recorded as problems, and marked in faulty.
func (l *loader) sharedEntities(file string, s *SharedSection, id string, faulty map[string]bool) (entities []*Entity, variable string) {
	l.addLineWarnings(file, s.slips...)
	own := &section{name: s.name, line: s.line, attrs: slices.Clone(s.attrs), broken: s.broken}
	for i := range own.attrs {
		a := &own.attrs[i]
		unknown := ""
		value, err := mapStrings(a.value, func(text string) (string, error) {
			if _, isText := a.value.(string); !isText && s.name != "vhost" {
				return text, nil
			}
			if strings.Contains(text, "$"+routerVariable) {
				l.addLineWarnings(file, lineWarning{line: a.line, text: fmt.Sprintf("Attribute '%s' of '%s' contains $router, which is taken literally; write ${router}", a.name, s.name)})
			}
			text, _, err := expand(text, s.name == "vhost", func(name string) (string, bool) {
				switch {
				case name == routerVariable:
					variable = cmp.Or(variable, a.name)
				case s.name != "vhost" || "${"+name+"}" != address.UserToken:
					unknown = name
				}
				return id, true
			})
			return text, err
		})
		if unknown == siteVariable {
			err = fmt.Errorf("${%s} needs the attribute %s; the id of the router that applies a section is ${%s}", siteVariable, attrForEach, routerVariable)
		} else if unknown != "" {
			err = fmt.Errorf("${%s} is not a variable of a shared file, which has only ${%s}", unknown, routerVariable)
		}
		if err != nil {
			l.addSyntaxErrors(file, &syntaxError{line: a.line, section: s.name, attr: a.name, text: err.Error()})
			faulty[s.name] = true
			return nil, ""
		}
		a.value = value
	}
	translated := l.translateSections(file, []*section{own})
	for _, one := range translated {
		if typeBySection(one.name) != nil && !slices.Contains(sharedSectionNames, one.name) && (one.name != "vhost" || s.roster == nil) {
			l.addSyntaxErrors(file, &syntaxError{line: s.line, section: s.name,
				text: "this section belongs in a router's own file; a shared file may have only " + strings.Join(sharedSectionNames, ", ") +
					" and version, and in a roster hubs, siteGroup, site and vhost"})
			return nil, ""
		}
	}
	entities = l.toEntities(file, translated, faulty)
	for _, e := range entities {
		e.shared = true
	}
	return entities, variable
}
