package queues

import (
	"slices"
	"strings"
	"time"

	"qdrouter/tests/internal/history"
)

// This file works out which promises a fault suspends, from the layout alone. No router can keep a consumer's messages for it while it is
// cut off from their broker, or restore what a broker has had only in memory when that crashes.

// reconnectTime is how long after a fault's end its links may still be down: a connector's pause, and the routing protocol.
const reconnectTime = 7 * time.Second

// A damage is the part of the network that a fault takes out.
type damage struct {
	fault   *history.Fault
	router  *node    // it is stopped, or reaches no other router
	stopped bool     // its process has ended
	link    [2]*node // it carries nothing
}

// addDamage records what a fault has taken out, and updates the consequences of all faults whose damage may still last.
func (r *run) addDamage(d damage) {
	now := r.history.Now()
	r.damages = append(slices.DeleteFunc(r.damages, func(d damage) bool { return d.fault.End+reconnectTime < now }), d)
	var cutOff []string
	for _, n := range r.nodes {
		if r.isCutOff(n) {
			cutOff = append(cutOff, n.id)
		}
	}
	for _, d := range r.damages {
		d.fault.CutOff = append(d.fault.CutOff, cutOff...)
	}
	d.fault.LosesMemory = d.fault.LosesMemory || r.losesMemory(d)
}

// isCutOff reports whether a router is stopped, or lacks a path to a broker. A stopped broker counts only for the paths to its router.
func (r *run) isCutOff(n *node) bool {
	if slices.ContainsFunc(r.damages, func(d damage) bool { return d.router == n || (n.isEdge() && d.link[0] == n) }) {
		return true // an edge router's lost uplink looks like its own loss
	}
	reached := []*node{n}
	for i := 0; i < len(reached); i++ {
		from := reached[i]
		if i > 0 && (from.isEdge() || slices.ContainsFunc(r.damages, func(d damage) bool { return d.router == from })) {
			continue
		}
		for _, link := range r.links {
			j := slices.Index(link[:], from)
			if j >= 0 && !slices.Contains(reached, link[1-j]) && !r.isDown(link) {
				reached = append(reached, link[1-j])
			}
		}
	}
	return slices.ContainsFunc(r.brokers, func(b *node) bool {
		silent := slices.ContainsFunc(r.damages, func(d damage) bool { return d.router == b && !d.stopped })
		return !slices.Contains(reached, b) || (silent && r.hosting != raftCluster)
	})
}

// isDown reports whether a link carries nothing. A router that drains sends an edge router to its other uplink while its own broker still runs.
func (r *run) isDown(link [2]*node) bool {
	hasAlternate := link[0].isEdge() && slices.ContainsFunc(r.links, func(other [2]*node) bool { return other[0] == link[0] && other != link })
	return slices.ContainsFunc(r.damages, func(d damage) bool {
		return d.link == link || (hasAlternate && d.router == link[1] && d.fault.Kind == "drain")
	})
}

func (n *node) isEdge() bool { return strings.HasPrefix(n.id, "edge") }

// losesMemory reports whether a fault may end a broker, or its leadership, without a handover.
func (r *run) losesMemory(d damage) bool {
	atBroker := func(d damage) bool {
		return slices.Contains(r.brokers, d.router) || (slices.Contains(r.brokers, d.link[0]) && slices.Contains(r.brokers, d.link[1]))
	}
	switch {
	case !atBroker(d):
		return false
	case r.hosting != raftCluster:
		return d.stopped && !d.fault.Orderly
	}
	return !d.fault.Orderly || slices.ContainsFunc(r.damages, func(other damage) bool {
		return other.fault != d.fault && other.fault.End > d.fault.Start && atBroker(other)
	})
}
