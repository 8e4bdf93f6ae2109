package sim

import (
	"slices"
	"strings"

	"qdrouter/tests/internal/history"
)

// This file works out which promises a fault suspends, from the layout alone. No router can keep a consumer's messages for it while it is
// cut off from their broker, or restore what a broker has had only in memory when that crashes.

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
	r.damages = append(slices.DeleteFunc(r.damages, func(d damage) bool { return d.fault.End+history.ReconnectLag < now }), d)
	var cutOff []string
	for _, n := range r.nodes {
		if r.isCutOff(n) {
			cutOff = append(cutOff, n.ID)
		}
	}
	for _, d := range r.damages {
		d.fault.CutOff = append(d.fault.CutOff, cutOff...)
	}
	for _, link := range r.links {
		if link[0].isEdge() && link[1] == d.router && !d.stopped {
			d.fault.Behind = append(d.fault.Behind, link[0].ID)
		}
	}
	d.fault.LosesMemory = d.fault.LosesMemory || r.losesMemory(d)
}

// isCutOff reports whether a router is stopped, or lacks a path to a broker. A stopped broker counts only for the paths to its router.
func (r *run) isCutOff(n *node) bool {
	if slices.ContainsFunc(r.damages, func(d damage) bool { return d.router == n || (n.isEdge() && d.link[0] == n) }) {
		return true // an edge router's lost uplink looks like its own loss
	}
	return slices.ContainsFunc(r.brokers, func(b *node) bool {
		silent := slices.ContainsFunc(r.damages, func(d damage) bool { return d.router == b && !d.stopped })
		return (silent && !r.hosting.isClustered()) || (b != n && !r.reaches(n, b))
	})
}

// reaches reports whether a router has a path to a broker's. An edge router uses one uplink at a time, so each that it may use must have one.
func (r *run) reaches(n, b *node) bool {
	starts, ends := r.interiorsOf(n, b), r.interiorsOf(b, b)
	return len(starts) > 0 && len(ends) > 0 && !slices.ContainsFunc(starts, func(start *node) bool {
		reached := r.reachedFrom(start)
		return slices.ContainsFunc(ends, func(end *node) bool { return !slices.Contains(reached, end) })
	})
}

// interiorsOf returns an interior router itself, and for an edge router the other ends of its uplinks that work or end at the broker b.
func (r *run) interiorsOf(n, b *node) (interiors []*node) {
	if !n.isEdge() {
		return []*node{n}
	}
	for _, link := range r.links {
		if link[0] == n && !r.isDown(link) && (link[1] == b || !r.isOut(link[1])) {
			interiors = append(interiors, link[1])
		}
	}
	return interiors
}

// reachedFrom returns the routers to which an interior router has a path, including those that are out at the end of one.
func (r *run) reachedFrom(n *node) []*node {
	reached := []*node{n}
	for i := 0; i < len(reached); i++ {
		from := reached[i]
		if from.isEdge() || r.isOut(from) {
			continue
		}
		for _, link := range r.links {
			j := slices.Index(link[:], from)
			if j >= 0 && !slices.Contains(reached, link[1-j]) && !r.isDown(link) {
				reached = append(reached, link[1-j])
			}
		}
	}
	return reached
}

func (r *run) isOut(n *node) bool {
	return slices.ContainsFunc(r.damages, func(d damage) bool { return d.router == n })
}

func (r *run) isDown(link [2]*node) bool {
	return slices.ContainsFunc(r.damages, func(d damage) bool { return d.link == link })
}

func (n *node) isEdge() bool { return strings.HasPrefix(n.ID, "edge") }

// losesMemory reports whether a fault may end a broker, or its leadership, without a handover.
func (r *run) losesMemory(d damage) bool {
	atBroker := func(d damage) bool {
		return slices.Contains(r.brokers, d.router) || (slices.Contains(r.brokers, d.link[0]) && slices.Contains(r.brokers, d.link[1]))
	}
	switch {
	case !atBroker(d):
		return false
	case !r.hosting.isClustered():
		return d.stopped && !d.fault.Orderly
	}
	return !d.fault.Orderly || slices.ContainsFunc(r.damages, func(other damage) bool {
		return other.fault != d.fault && other.fault.End > d.fault.Start && atBroker(other)
	})
}
