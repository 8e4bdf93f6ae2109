package config

import (
	"fmt"
	"maps"
	"slices"

	"qdrouter/internal/base/spelling"
)

// maxSuggestions limits the number of unknown names for which a spelling suggestion is computed.
const maxSuggestions = 20

// Unreached returns warnings for the autoLinks, linkRoutes and replicationBridges that refer to no usable listener or connector in
// this file. They are not errors, because a listener or connector may be created later. Identical warnings are merged.
func (c *Config) Unreached() []*Problem {
	roles := map[string]string{} // of listeners and connectors, by name
	for _, e := range c.Entities {
		if t := e.Type.Name; e.Has("name") && (t == "listener" || t == "connector") {
			roles[e.Str("name")] = e.Str("role")
		}
	}
	byText := map[string]*Problem{}
	repeats := map[*Problem]int{}
	var order []*Problem
	for _, e := range c.Entities {
		attribute := "connection"
		switch t := e.Type.Name; {
		case t == "replicationBridge" && e.Has("connector"):
			attribute = "connector"
		case (t != "router.config.autoLink" && t != "router.config.linkRoute") || e.Has("containerId"):
			continue
		}
		name := e.Str(attribute)
		role, known := roles[name]
		text := ""
		switch {
		case name == "" && e.Type.Name == "router.config.linkRoute" && c.Router().Str("mode") == "interior":
			continue // it sends such links towards the router that has the container
		case name == "":
			text = "neither connection nor containerId is set, so the section is never activated"
		case known && role != "route-container":
			text = fmt.Sprintf("'%s' has role %s, not route-container, so the section is never activated", name, role)
		case !known:
			text = fmt.Sprintf("there is no listener or connector '%s'", name)
		default:
			continue
		}
		if p := byText[text]; p != nil {
			repeats[p]++
			continue
		}
		p := e.Problem(attribute, "", text)
		if name != "" && !known && len(order) < maxSuggestions {
			p.Hint = spelling.Closest(name, slices.Sorted(maps.Keys(roles)))
		}
		byText[text] = p
		order = append(order, p)
	}
	for _, p := range order {
		if n := repeats[p]; n > 0 {
			p.Text += fmt.Sprintf(" (and %d more like it)", n)
		}
	}
	return order
}
