package history

import (
	"cmp"
	"slices"
	"time"
)

// This file decides how long a sender may wait for credit, an outcome or a commit. A wait may last for stallLimit after its last cause. The
// causes are an outage or a slow link on one of its routes, and backpressure from the consumers.

// overtakeLimit is how many newer messages the consumers may process in a row while a sender waits. Senders share a destination by turns,
// not in the order of their sends.
const overtakeLimit = 25

// A period is the time between two moments.
type period struct{ from, to Time }

// stalled reports whether a wait of a sender has outlasted its causes.
func (c *checker) stalled(on route, from, to Time) bool {
	if to-from <= stallLimit {
		return false
	}
	routes := c.routesBehind(on)
	lastCause := from
	for _, p := range c.backpressure(on.to, period{from, to}, c.dueAfter(routes, from)) {
		if p.from > lastCause+stallLimit && p.from > c.dueAfter(routes, lastCause) {
			break
		}
		lastCause = max(lastCause, p.to)
	}
	return to > c.dueAfter(routes, lastCause)
}

// inWindowFrom returns when a configured session window had room for a message. The window is full while as many earlier messages of its
// sender have no outcome. Only a slow link explains why it stays full.
func (c *checker) inWindowFrom(s *Send) Time {
	if c.SessionFrames == 0 || s.Answered-s.Sent <= stallLimit {
		return s.Sent
	}
	if !slices.ContainsFunc(c.faultsBetween(s.Sent, s.Answered), func(f *Fault) bool { return f.slows(s.route()) }) {
		return s.Sent
	}
	ahead := slices.DeleteFunc(slices.Clone(c.sendsTo[s.To]), func(o *Send) bool { return o.Producer != s.Producer || o.order >= s.order })
	if len(ahead) < c.SessionFrames {
		return s.Sent
	}
	return max(s.Sent, ahead[len(ahead)-c.SessionFrames].Answered)
}

// routesBehind returns a sender's route, and those of the other clients on which its wait depends: the creator of a temporary queue, whose
// router restores that queue, and the consumers of a queue that pauses.
func (c *checker) routesBehind(on route) []route {
	routes := []route{on}
	if on.to.Kind == Temporary {
		routes = append(routes, route{on.to.CreatorRouter, on.to})
	}
	for _, a := range c.attachments {
		if consumer := (route{a.Router, a.To}); a.To == on.to && on.to.Pauses && !slices.Contains(routes, consumer) {
			routes = append(routes, consumer)
		}
	}
	return routes
}

// dueAfter returns when a request must be done that only faults on some routes can delay after a time. Routers leave a path that is silent,
// but not one that is only slow, so a detour does not shorten the wait for a slow link.
func (c *checker) dueAfter(routes []route, from Time) Time {
	at := c.allWorkFrom(routes, from)
	for _, f := range c.faults {
		if f.Start > at+stallLimit || f.End < from {
			continue
		}
		isSlow := slices.ContainsFunc(routes, f.slows)
		isDamaged := slices.ContainsFunc(routes, func(on route) bool { return f.has(Interrupted, on) })
		switch {
		case isSlow && (isDamaged || routes[0].to.Bulk):
			at = max(at, f.End)
		case isSlow:
			at += tripsPerRequest * f.BusyTrip
		case isDamaged:
			at += delaysPerRequest * f.Delay
		}
		at = c.allWorkFrom(routes, at) // an outage may start during that delay
	}
	return at + stallLimit
}

// allWorkFrom is worksFrom for several routes.
func (c *checker) allWorkFrom(routes []route, at Time) Time {
	for before := Time(-1); at != before; {
		before = at
		for _, on := range routes {
			at = c.worksFrom(on, at)
		}
	}
	return at
}

// backpressure returns the periods of a wait in which a plain address or a queue that pauses may block a sender, ordered by their start:
// it has no consumer, or a consumer processes a message. The messages that were sent by the time queued are ahead of the sender. Newer ones
// count only up to overtakeLimit in a row, so a busy destination does not excuse a starved sender.
func (c *checker) backpressure(to *Destination, wait period, queued Time) []period {
	if to.Kind != Routed && !to.Pauses {
		return nil
	}
	periods := c.unattended(to)
	overtakers := 0
	for _, r := range c.receipts {
		s := c.byID[r.ID]
		if s == nil || r.From.Of != to || r.Started > wait.to {
			continue
		}
		overtakers++
		if s.Sent <= queued {
			overtakers = 0
		}
		if overtakers <= overtakeLimit {
			periods = append(periods, period{r.Started, c.processedBy(r)})
		}
	}
	slices.SortFunc(periods, func(a, b period) int { return cmp.Compare(a.from, b.from) })
	return slices.DeleteFunc(periods, func(p period) bool { return p.to < wait.from || p.from > wait.to })
}

// unattended returns the periods in which a destination had no consumer.
func (c *checker) unattended(to *Destination) (periods []period) {
	var attendedUntil Time
	for _, a := range c.attachments {
		if a.To != to {
			continue
		}
		if a.Attached > attendedUntil {
			periods = append(periods, period{attendedUntil, a.Attached})
		}
		attendedUntil = max(attendedUntil, a.Left)
	}
	return append(periods, period{attendedUntil, never})
}

// processedBy returns when a consumer had finished with a message, or had left in the middle of it.
func (c *checker) processedBy(r *Receipt) Time {
	if r.Finished > 0 {
		return r.Finished
	}
	for _, a := range c.attachments {
		if a.Consumer == r.Consumer && a.Attached <= r.Started && r.Started <= a.Left {
			return a.Left
		}
	}
	return r.Started
}

// waitedInVain reports whether a request has waited for all of its patience, on a route that may have been out for so long. That outage may
// have started during the wait; stalled judges the time before it.
func (c *checker) waitedInVain(on route, from, to Time, patience time.Duration) bool {
	wasOutFrom := func(start Time) bool { return min(to, c.worksFrom(on, start))-start >= patience }
	return wasOutFrom(from) || wasOutFrom(max(from, to-patience-storeLag))
}

// IsWorkedOff reports whether a destination, which may be nil, is a plain address whose consumers have taken up a message in the last
// period. Its senders then keep waiting instead of giving up. That excuses nothing: [History.Check] judges each wait when it has ended.
func (h *History) IsWorkedOff(to *Destination, last Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	since := h.Now() - last
	return to != nil && to.Kind == Routed && slices.ContainsFunc(h.receipts, func(r *Receipt) bool { return r.From.Of == to && r.Started > since })
}
