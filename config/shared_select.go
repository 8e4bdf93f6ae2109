package config

import (
	"fmt"
	"slices"
	"strings"
)

// This file reads the sections of a shared file, and converts them for one router.

const (
	attrRouters    = "routers"
	routerVariable = "router"
)

// sharedSectionNames are the sections that a shared file may have. A vhost could cut off the uplink
// that brings its correction, and a connector could send a file's content as a password.
var sharedSectionNames = []string{"address", "linkRoute", "autoLink", "queue", "topic", "subscription", "queueTemplate", "topicTemplate"}

// A sharedSection is a section of a shared file, without its attribute routers.
type sharedSection struct {
	*section
	index       int      // the section's position in the file
	routers     []string // id patterns; nil = all routers
	routersLine int
	slips       []lineWarning // likely mistakes, which only a router that the section selects reports
}

// selects reports whether the section applies to the router with this id.
func (s *sharedSection) selects(id string) bool {
	return s.routers == nil || slices.ContainsFunc(s.routers, func(pattern string) bool { return matchesID(pattern, id) })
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

// isOfBroker reports whether the section defines something at an embedded broker.
func (s *sharedSection) isOfBroker() bool {
	t := typeBySection(s.name)
	return t != nil && (&Entity{Type: t}).HasBroker() && slices.Contains(sharedSectionNames, s.name)
}

// readSharedSections returns the sections of t other than version. It omits those whose attribute
// routers is invalid, and records that as a problem.
func (l *loader) readSharedSections(t *SharedText) (all []*sharedSection) {
	sections, _ := l.parseSections(t.Name, FormatOf(t.Name), t.Data)
	for i, raw := range sections {
		if raw.name == versionType.Name {
			continue
		}
		s := &sharedSection{section: raw, index: i, routersLine: raw.line, slips: findSlips(raw, FormatOf(t.Name), true)}
		fault := ""
		if a := raw.take(attrRouters); a != nil {
			text, msg := (&Attribute{Name: attrRouters}).toText(a.value)
			s.routers, s.routersLine = splitIDs(text), a.line
			if msg != "" || len(s.routers) == 0 || strings.ContainsAny(text, `$?[]"';!，、；`) {
				fault = "list router ids, separated by commas, in which * stands for any text"
			}
		} else if s.isOfBroker() {
			fault = "this attribute is required: list the routers whose broker has the " + s.name
		}
		if fault != "" {
			l.addSyntaxErrors(t.Name, &syntaxError{line: s.routersLine, section: s.name, attr: attrRouters, text: fault})
			continue
		}
		all = append(all, s)
	}
	return all
}

// sharedEntities converts a section for the router with this id. variable is the first attribute
// that uses ${router}, or "". Invalid sections are recorded as problems, and marked in faulty.
func (l *loader) sharedEntities(file string, s *sharedSection, id string, faulty map[string]bool) (entities []*Entity, variable string) {
	l.addLineWarnings(file, s.slips...)
	own := &section{name: s.name, line: s.line, attrs: slices.Clone(s.attrs), broken: s.broken}
	for i := range own.attrs {
		a := &own.attrs[i]
		text, isText := a.value.(string)
		if !isText {
			continue
		}
		if strings.Contains(text, "$"+routerVariable) {
			l.addLineWarnings(file, lineWarning{line: a.line, text: fmt.Sprintf("Attribute '%s' of '%s' contains $router, which is taken literally; write ${router}", a.name, s.name)})
		}
		unknown := ""
		text, _, err := expand(text, false, func(name string) (string, bool) {
			if name != routerVariable {
				unknown = name
			} else if variable == "" {
				variable = a.name
			}
			return id, true
		})
		if unknown != "" {
			err = fmt.Errorf("${%s} is not a variable of a shared file, which has only ${%s}", unknown, routerVariable)
		}
		if err != nil {
			l.addSyntaxErrors(file, &syntaxError{line: a.line, section: s.name, attr: a.name, text: err.Error()})
			faulty[s.name] = true
			return nil, ""
		}
		a.value = text
	}
	translated := l.translateSections(file, []*section{own})
	for _, one := range translated {
		if typeBySection(one.name) != nil && !slices.Contains(sharedSectionNames, one.name) {
			l.addSyntaxErrors(file, &syntaxError{line: s.line, section: s.name,
				text: "this section belongs in a router's own file; a shared file may have only " + strings.Join(sharedSectionNames, ", ")})
			return nil, ""
		}
	}
	entities = l.toEntities(file, translated, faulty)
	for _, e := range entities {
		e.shared = true
	}
	return entities, variable
}
