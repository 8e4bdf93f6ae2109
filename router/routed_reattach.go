package router

import (
	"maps"
	"slices"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A stray is a link that was bound to an ordinary address because no link route was known at the
// time (the broker or its router was down), and that has no counterpart there. Once a link route
// covers the address, new links are routed but the stray would wait forever. So it is detached with
// an error that tells its client to reattach (RT L37).

var errStray = &amqp.Error{Condition: amqp.ErrCondDetachForced, Description: "A link route now matches the address: attach again"}

// strayDelay is the delay between a change and the scan for strays, the links at ordinary addresses
// that a link route now covers. It gathers the many changes that occur when a router or broker
// returns.
const strayDelay = time.Second

// strayScan lists the addresses to scan for links that must reattach because a link route now
// covers them. The core owns it.
type strayScan struct {
	all       bool // scan every address, because a link route has become reachable
	addresses map[*addressEntry]struct{}
	timer     *Timer // starts the next scan; nil if no scan is scheduled
}

// routeAppeared schedules a scan of all addresses for links that must reattach, because a link
// route has gained its first destination.
func (rl *routedLinks) routeAppeared() {
	rl.core.linkRoutes.noteDestination()
	rl.core.postCall(func(*core) { // deferred until link routing knows the route too
		if rl.routing != nil && rl.routeServes(true, queuelink.Coordinator) {
			rl.core.linkRoutes.hadCoordinator.Store(true)
		}
	})
	rl.strays.all = true
	rl.scheduleStrayScan()
}

// consumersGone schedules a scan of an address that has senders and has lost its last consumer. If
// a link route now covers the address, the scan makes the senders reattach.
func (rl *routedLinks) consumersGone(a *addressEntry) {
	if rl.routing == nil || len(a.ins) == 0 || a.key.Class() != address.Mobile {
		return
	}
	if rl.strays.addresses == nil {
		rl.strays.addresses = make(map[*addressEntry]struct{})
	}
	rl.strays.addresses[a] = struct{}{}
	rl.scheduleStrayScan()
}

func (rl *routedLinks) scheduleStrayScan() {
	if rl.routing != nil && rl.strays.timer == nil {
		rl.strays.timer = rl.core.after(strayDelay, rl.scanForStrays)
	}
}

// scanForStrays starts to detach the links at the addresses in rl.strays that a link route now
// covers, and resets rl.strays.
func (rl *routedLinks) scanForStrays() {
	look := rl.strays
	rl.strays = strayScan{}
	if look.all {
		rl.detachStraysOf(slices.Collect(maps.Values(rl.core.table)), nil)
	} else {
		rl.detachStraysOf(slices.Collect(maps.Keys(look.addresses)), nil)
	}
}

// detachStraysOf detaches the links at the addresses in list that have no counterpart and would now
// be link-routed. After linksPerStep steps it posts the rest to the core and returns. links are the
// remaining links of list[0], or nil if that address has not been started.
func (rl *routedLinks) detachStraysOf(list []*addressEntry, links []*link) {
	for range linksPerStep {
		if len(list) == 0 {
			return
		}
		if a := list[0]; !rl.hasStrays(a) {
			links = nil
		} else {
			if links == nil {
				links = a.strayCandidates()
			}
			rl.detachStray(links[0])
			links = links[1:]
		}
		if len(links) == 0 {
			list, links = list[1:], nil
		}
	}
	rl.core.postCall(func(*core) { rl.detachStraysOf(list, links) })
}

// hasStrays reports whether a has senders but no consumer, or consumers but no sender, and such
// links would now be link-routed.
func (rl *routedLinks) hasStrays(a *addressEntry) bool {
	if a.key.Class() != address.Mobile || a.exchange != nil {
		return false
	}
	text := a.key.Text()
	switch {
	case strings.HasPrefix(text, address.Temporary):
		return false
	case len(a.ins) > 0:
		return !a.deliverable() && rl.routeServes(true, text)
	}
	return a.outs.len() > 0 && rl.routeServes(false, text)
}

// routeServes reports whether a link to the address text would now be routed to a destination.
// sends is true for a client's sender.
func (rl *routedLinks) routeServes(sends bool, text string) bool {
	_, now := rl.routing.Serves(sends, text, rl.core.reachableRouter)
	return now
}

// strayCandidates returns the links that may have to reattach because a link route now covers the
// address: its senders, or its receivers if it has no sender.
func (a *addressEntry) strayCandidates() []*link {
	list := make([]*link, 0, max(len(a.ins), a.outs.len()))
	for in := range a.ins {
		list = append(list, &in.link)
	}
	if len(list) == 0 {
		for _, out := range a.outs.appendTo(nil) {
			list = append(list, &out.link)
		}
	}
	return list
}

// detachStray detaches l with errStray, which tells its client to reattach through a link route. It
// spares a link that the router attached, a link that is about to move to a queue, a fallback
// receiver, and a receiver that has had deliveries.
func (rl *routedLinks) detachStray(l *link) {
	rl.tellToReattach(l, func() bool {
		isDetachable := !rl.movesToQueue(l) && !l.hasOwner() && !l.closed
		return isDetachable && (l.in != nil || (!l.fallback && l.counts.Deliveries == 0))
	})
}

// tellToReattach detaches l with errStray if applies returns true. applies is called with the
// link's connection locked.
func (rl *routedLinks) tellToReattach(l *link, applies func() bool) {
	b := rl.core.newBatch()
	lc := l.conn.lock()
	stray := !lc.dead && applies()
	if stray {
		if l.in != nil {
			l.amqp.TellAnswer = true // the reader owns any partly received message, and aborts it when the peer answers
		} else {
			lc.closeOut(l.out, b)
		}
		l.amqp.Detach(true, errStray)
	}
	lc.unlock()
	if stray {
		rl.core.unbindLink(l, "Link detached", errStray)
		rl.core.scheduleFlush(l.conn)
	}
	b.finish()
}

// movesToQueue reports whether a link waits at an address that has a queue, to which this router or
// its edge router is about to move it.
func (rl *routedLinks) movesToQueue(l *link) bool {
	var a *addressEntry
	if l.in != nil {
		a = l.in.addr.Load()
	} else {
		a = l.out.addr
	}
	return a != nil && (l.adoptable || l.conn.reportedToEdge.records != nil) && rl.onlyTemplateRoute(l.in != nil, a.key.Text())
}

// detachStrayLinks detaches client links that have no counterpart, after the interior router has
// found that a link route now covers their address. It yields the core after every linksPerStep
// links.
func (rl *routedLinks) detachStrayLinks(links []*link) {
	for _, l := range links[:min(len(links), linksPerStep)] {
		rl.detachStray(l)
	}
	if len(links) > linksPerStep {
		rl.core.postCall(func(*core) { rl.detachStrayLinks(links[linksPerStep:]) })
	}
}
