package config

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"qdrouter/address"
	"qdrouter/internal/access"
	"qdrouter/internal/forwardloop"
	"qdrouter/internal/queuelink"
)

// checkForwardTo refuses a forwardTo that cannot be the address of a queue or topic.
func checkForwardTo(e *Entity) []error {
	to := e.Str("forwardTo")
	name := address.Plain(to)
	topic, _, _ := queuelink.SplitDeclared(name)
	var err error
	switch {
	case to == "":
		return nil
	case address.CheckSize(to) != nil:
		err = address.ErrTooLong
	case queuelink.IsWildcard(name), queuelink.IsWildcard(topic):
		err = fmt.Errorf("'%s' is a wildcard: name one queue or topic", to)
	case strings.TrimSpace(name) == "", !utf8.ValidString(name), address.CheckAutoLink(name, 0) != nil, strings.HasPrefix(name, "_$"),
		strings.HasPrefix(name, "$broker/"), access.NamesAgent(name), strings.Contains(name, queuelink.SubscriptionMark):
		err = fmt.Errorf("'%s' cannot be the address of a queue or topic", to)
	default:
		return nil
	}
	return []error{forwardError(e, err)}
}

func forwardError(e *Entity, err error) error {
	return toAttrError(e, fmt.Errorf("forwardTo: %w", err))
}

// checkForwardLoops reports each queue or subscription among entities whose forwardTo leads back to it.
func checkForwardLoops(entities []*Entity, report func(*Entity, error)) {
	isSource := func(e *Entity) bool { return e.Type.Name == "queue" || e.Type.Name == "subscription" }
	if !slices.ContainsFunc(entities, func(e *Entity) bool { return isSource(e) && e.Str("forwardTo") != "" }) {
		return
	}
	var sources []*Entity
	graph := forwardloop.NewGraph()
	for _, e := range entities {
		if isSource(e) {
			graph.Add(e.Str("name"), e.Str("topic"), e.Str("forwardTo"))
			sources = append(sources, e)
		}
	}
	for _, e := range sources {
		if err := graph.Check(e.Str("name"), e.Str("forwardTo")); err != nil {
			report(e, forwardError(e, err))
		}
	}
}
