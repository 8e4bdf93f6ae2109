package history

import (
	"cmp"
	"slices"
	"time"
)

// This file says which faults excuse what. Its source is docs/reference/details/outage-rules.md.

const (
	// storeLag bounds the time in which a healthy network stores a change, and replicates it to the other site.
	storeLag = 2 * time.Second
	// fencingLag bounds the time in which a site that returns hands its queues over.
	fencingLag = 10 * time.Second
	// ReconnectLag is how long after a fault's end its links may still be down: a connector's pause, and the routing protocol.
	ReconnectLag = 7 * time.Second
	// uplinkPatience bounds the time in which an edge router leaves a silent uplink, and gets the directory from another.
	uplinkPatience = 10 * time.Second
	// nodeGrace is how long a client may be cut off and keep a non-durable subscription, allowing for the time to reconnect.
	nodeGrace = 45 * time.Second
	// hostPatience is how long a broker may be away until a temporary queue moves to another one, allowing for the same.
	hostPatience = 30 * time.Second
	// noticeLag bounds the time in which all routers notice a closed connection, and a leader the loss of its majority.
	noticeLag = 4 * time.Second
	// silenceLag bounds the same for a silent connection.
	silenceLag = 20 * time.Second
	// sendPatience and commitPatience are how long a send and a commit wait for a broker.
	sendPatience, commitPatience = 60 * time.Second, 30 * time.Second
	// stallLimit is the longest wait for credit or an outcome on a path that works.
	stallLimit = 5 * time.Second
	// tripsPerRequest is how many round trips a request may take: to attach, declare and commit.
	tripsPerRequest = 3
	// delaysPerRequest is how often those may meet the delay of a router.
	// Each crosses that router's links four times, and in simnet a frame may first wait for the bytes that are in flight.
	delaysPerRequest = tripsPerRequest * 4 * 2
)

func (c *checker) faultsBetween(from, to Time) []*Fault { return faultsBetween(c.faults, from, to) }

// affected reports whether a fault may have had one of the effects on a route between two times.
func (c *checker) affected(e Effect, on route, from, to Time) bool {
	return slices.ContainsFunc(c.faultsBetween(from, to), func(f *Fault) bool { return f.has(e, on) })
}

// linkLosses returns the faults that may have ended a route's links between two times, with what was in flight on them.
func (c *checker) linkLosses(on route, from, to Time) []*Fault {
	return slices.DeleteFunc(c.faultsBetween(from, to), func(f *Fault) bool {
		last := f.End + ReconnectLag
		if f.Struck > 0 {
			last = f.Struck + noticeLag
		}
		return from > last || !f.has(Interrupted, on)
	})
}

// keptLinks reports whether a link that worked at one time must have lasted until another.
func (c *checker) keptLinks(on route, from, to Time) bool {
	return len(c.linkLosses(on, from, to)) == 0
}

// worksFrom returns when a route must work again, for something that was sent at a time. That is the same time if no fault is in its way.
func (c *checker) worksFrom(on route, at Time) Time {
	for _, f := range c.faults {
		switch {
		case f.Start > at+storeLag:
		case f.has(Offline, on):
			at = max(at, f.End+Recovery)
		case f.has(Interrupted, on):
			at = max(at, cmp.Or(f.Struck, min(f.End, f.Start+silenceLag))+Recovery)
		}
	}
	return at
}

// wasCutOff reports whether the router of one of the consumers was stopped, or had no path to its broker, between two times. The broker
// then gives that consumer's messages to others.
func (c *checker) wasCutOff(from, to Time, receipts ...*Receipt) bool {
	return slices.ContainsFunc(receipts, func(r *Receipt) bool { return c.affected(CutOff, r.route(), from, to) })
}

func allOrderly(faults []*Fault) bool {
	return !slices.ContainsFunc(faults, func(f *Fault) bool { return !f.Orderly })
}

// exempt reports whether a message is left out of the checks of order and repetition. A bypass is reported once, as such. Replication
// between sites is asynchronous, so the other site may learn late of a send, and never of an acknowledgement.
func (c *checker) exempt(s *Send) bool {
	return c.bypassed(s) || c.inLostTail(s.Sent, s.settled()) ||
		slices.ContainsFunc(c.receiptOf[s], func(r *Receipt) bool { return c.inLostTail(r.Started, r.acknowledged()) })
}

// inLostTail reports whether a period overlaps the last moments before the loss of a site, whose changes the other site may lack.
func (c *checker) inLostTail(from, to Time) bool {
	return slices.ContainsFunc(c.faults, func(f *Fault) bool { return f.LosesTail && from <= f.Start && f.Start-storeLag <= to })
}

// atSiteReturn reports whether a period overlaps the return of a site that was lost, when it has not yet learned of the promotion.
func (c *checker) atSiteReturn(from, to Time) bool {
	return slices.ContainsFunc(c.faults, func(f *Fault) bool { return f.LosesTail && from <= f.End+fencingLag && f.End <= to })
}

// missedCreation reports whether the sender's router was cut off when the destination was created, and may take it for an ordinary address.
// That includes a broker which had just restarted then, if the router has had no time to reconnect before the send or the next stop.
func (c *checker) missedCreation(s *Send) bool {
	created := s.To.Created
	faults := c.faultsBetween(created, s.Sent)
	return created > 0 && slices.ContainsFunc(faults, func(f *Fault) bool {
		stopsAgain := func(next *Fault) bool {
			return next.StopsBroker && f.End <= next.Start && next.Start < f.End+ReconnectLag
		}
		isReconnecting := !c.Clustered && s.Router != f.Where && f.End <= s.Sent && s.Sent < f.End+ReconnectLag
		if s.To.Unconfirmed && slices.Contains(f.Behind, s.Router) && s.Sent < f.Start+uplinkPatience {
			return true
		}
		return f.has(CutOff, s.route()) || (f.StopsBroker && f.Start < created && (isReconnecting || slices.ContainsFunc(faults, stopsAgain)))
	})
}

// cutOffSinceCreation reports whether one fault has cut off the sender's router from before the destination's creation until the send.
// An edge router then forwards the message like any other, and reports the loss of its uplink with the outcome modified.
func (c *checker) cutOffSinceCreation(s *Send) bool {
	return slices.ContainsFunc(c.faults, func(f *Fault) bool {
		return f.Start < s.To.Created && s.Sent <= f.End && f.has(CutOff, s.route())
	})
}

// mayLoseVolatile reports whether a temporary queue or a non-durable subscription may have lost its messages between two times: its broker
// has lost its memory, or it was apart from its client for too long.
func (c *checker) mayLoseVolatile(r *Reader, from, to Time) bool {
	patience := nodeGrace
	if r.Of.Kind == Temporary && c.SeveralBrokers {
		patience = hostPatience
	}
	on := route{r.Router, r.Of}
	if c.affected(MemoryLost, on, from, to) {
		return true
	}
	var apart, counted Time
	for _, f := range c.faultsBetween(c.cutOffSince(on, from), to) {
		if f.has(CutOff, on) || (f.StopsBroker && r.Of.Kind == Temporary) {
			apart, counted = apart+max(0, f.End-max(f.Start, counted)), max(counted, f.End)
		}
	}
	return apart > patience
}

// cutOffSince returns the start of the outage that a route is in at a time, or that time. A fault continues the outage of one that has
// ended too recently for the router to reconnect.
func (c *checker) cutOffSince(on route, at Time) Time {
	since := at
	for _, f := range slices.Backward(c.faults) {
		if f.Start < since && f.End+ReconnectLag > since && f.has(CutOff, on) {
			since = f.Start
		}
	}
	return since
}
