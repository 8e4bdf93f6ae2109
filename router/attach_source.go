package router

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// An ordinary address stores no messages and applies no filters. This file refuses the receivers that
// ask for more (RT E14a). Ignoring such a request would give a wrong result without an error.

// An ordinaryNode describes an address without an embedded queue or topic.
type ordinaryNode struct {
	name     string
	dist     Distribution // with the new link's wish for a topic taken into account
	dynamic  bool         // the router has generated the name for this receiver
	missing  bool         // the address is unavailable, so that no receiver can attach
	waypoint bool         // the receivers share one link to an external broker
}

// refusalOfSource returns why the node cannot serve a receiver with the source s, or nil.
func (n ordinaryNode) refusalOfSource(s *amqp.Source) *amqp.Error {
	_, selector, noLocal, _ := queuelink.TopicFilters(s.Filter)
	multicast := n.dist == Multicast
	// Receivers of queues ask for a durable source too, and a waypoint's queue provides that.
	outlivesLink := queuelink.IsDurable(s) && (queuelink.NamesTopic(s) || multicast || (s.ExpiryPolicy == "never" && !n.waypoint))
	switch {
	case queuelink.SuggestsTopic(s) && queuelink.IsWildcard(n.name) && !n.waypoint:
		return &amqp.Error{Condition: amqp.ErrCondNotFound, Description: fmt.Sprintf(
			"no topicTemplate covers %q, and a wildcard subscription needs one: check the words before the wildcard, or create the template", n.name)}
	case queuelink.IsShared(s):
		return n.lacks(amqp.ErrCondNotFound, "a shared subscription", "topic")
	case outlivesLink:
		return n.lacks(amqp.ErrCondNotFound, "a durable subscription", "topic")
	case noLocal:
		return n.lacks(amqp.ErrCondNotImplemented, "noLocal", "topic")
	case selector != "" && multicast:
		return n.lacks(amqp.ErrCondNotImplemented, "a selector", "topic")
	case selector != "":
		return n.lacks(amqp.ErrCondNotImplemented, "a selector", "queue")
	case queuelink.NamesTopic(s) && !multicast:
		return errBySection(n.name, n.dist)
	case s.DistributionMode == "copy" && (!multicast || s.Capabilities.HasSymbol(queuelink.CapQueue)):
		return n.lacks(amqp.ErrCondNotImplemented, "browsing", "queue")
	}
	return nil
}

// lacks returns the refusal of a request that only a node of the given kind, queue or topic, provides.
func (n ordinaryNode) lacks(condition amqp.Symbol, request, kind string) *amqp.Error {
	text := fmt.Sprintf("there is no %s %q, and %s needs one: check the name, or add a %[1]s section with that name", kind, n.name, request)
	switch {
	case n.missing:
		condition = amqp.ErrCondNotFound
	case n.waypoint:
		condition, text = amqp.ErrCondNotImplemented, fmt.Sprintf(
			"%s is not supported on %q: it is a waypoint, whose receivers share one link to the broker. Use a linkRoute or a %s section for this address", request, n.name, kind)
	case n.dynamic:
		text = fmt.Sprintf("%s needs a %s, and a dynamic source is only a reply address: use a temporary %[2]s", request, kind)
	case strings.HasPrefix(n.name, address.Temporary):
		text = fmt.Sprintf("%s needs a %s, and the temporary address %q is no %[2]s: add a broker section to a router, to host temporary queues and topics", request, kind, n.name)
	}
	return &amqp.Error{Condition: condition, Description: text}
}

func errBySection(name string, dist Distribution) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: fmt.Sprintf(
		"a subscriber needs every message, but an address section makes %q %v: use another name, or give that section distribution: multicast", name, dist)}
}

func errTwoKinds(name string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: fmt.Sprintf(
		"%q cannot be used both as a queue and as a topic: give the two different names, and check the address sections of all routers", name)}
}

// errNotMulticast returns why a subscriber cannot stay at an address that has the distribution dist.
func (co *core) errNotMulticast(key address.Key, dist Distribution) *amqp.Error {
	if _, isConfigured := co.sectionDistribution(key); isConfigured {
		return errBySection(key.Text(), dist)
	}
	return errTwoKinds(key.Text())
}

// checkRequest returns why a client's link cannot attach to the ordinary address that v names, or nil.
//
// A waypoint may still turn out to be an embedded queue or topic, which would adopt the link. That is
// possible while a router in a network has no neighbour, and no autolink for the address. The refusal
// is then stored in lateRefusal until the link's first message.
func (co *core) checkRequest(l *link, a *amqp.Attach, v attachDecision) *amqp.Error {
	at, name := co.table[v.key], v.key.Text()
	n := ordinaryNode{name: name, dist: v.dist, dynamic: v.dynamicAddress != "", waypoint: v.key.Class() == address.Mobile && co.isWaypoint(name)}
	if at != nil {
		n.dist = at.distribution()
	}
	n.missing = at == nil && v.mustExist
	if _, isConfigured := co.sectionDistribution(v.key); !isConfigured && v.key.Class() == address.Mobile {
		if at != nil && co.mixesKinds(at, l) {
			return errTwoKinds(name)
		}
		if l.wish == topicNode {
			n.dist = Multicast
		}
	}
	if l.out == nil {
		return nil
	}
	if queuelink.WantsDeclared(name, a.Source) && co.namesSubscription(name) {
		return queuelink.NotDeclared(name)
	}
	refusal := n.refusalOfSource(a.Source)
	if n.waypoint && co.opts.Mode != Standalone && len(co.open.routers) == 0 && (at == nil || at.refs == 0) {
		l.out.lateRefusal = refusal
		return nil
	}
	return refusal
}

// mixesKinds reports whether the new link l would use the unconfigured address at as a topic while it
// is used as a queue, or the reverse.
func (co *core) mixesKinds(at *addressEntry, l *link) bool {
	if l.wish != topicNode {
		return l.wish == queueNode && l.out != nil && at.spread.subscribers > 0 && at.spread.queueConsumers == 0 && at.spread.usual != Multicast
	}
	if at.distribution() == Multicast || !co.refusesTopic(at) {
		return false
	}
	// Another router's refusal may stand for a section, which admits publishers: it can lead to a broker's topic.
	return l.out != nil || slices.ContainsFunc(at.outs.appendTo(nil), func(out *outLink) bool {
		return out.wish == queueNode && out.conn.opts.Role != RoleEdge
	})
}
