// Package traffic decides which of a queue's messages a diagnosis is based on (MG 18.14).
//
// The broker's clock divides time into intervals. Only EndInterval, which the broker calls once for
// each, changes a state. Read has a value receiver, so no reader can affect what another one sees.
package traffic

import (
	"time"

	"qdrouter/internal/problem"
)

// Interval is the time between two calls of EndInterval.
const Interval = 15 * time.Second

// Counts has the arriving and departing messages of a queue or topic. Only differences between
// totals matter, so the counts may wrap.
type Counts struct {
	Arrivals
	Departures
}

// Arrivals counts the messages that were offered, and those of them that have not entered.
type Arrivals struct{ Offered, Refused, Duplicates, Unmatched int32 }

// Departures counts the messages that have left a queue. Lost are the rejected or expired messages
// that their dead-letter or expiry queue has refused, and Stale those that had expired on arrival.
type Departures struct {
	Delivered, Rejected, Expired, Displaced, Lost, Stale int32
	RejectedDropped, ExpiredDropped                      int32 // the rejected and the expired messages that the queue has dropped for want of an address
}

func (t Counts) minus(u Counts) Counts {
	return Counts{Arrivals{t.Offered - u.Offered, t.Refused - u.Refused, t.Duplicates - u.Duplicates, t.Unmatched - u.Unmatched},
		Departures{t.Delivered - u.Delivered, t.Rejected - u.Rejected, t.Expired - u.Expired, t.Displaced - u.Displaced, t.Lost - u.Lost, t.Stale - u.Stale,
			t.RejectedDropped - u.RejectedDropped, t.ExpiredDropped - u.ExpiredDropped}}
}

// Left returns the number of messages that have left the queue.
func (d Departures) Left() int32 { return d.Delivered + d.Rejected + d.Expired + d.Displaced }

// MostOf reports whether part is at least nine tenths of whole.
func MostOf[T int32 | uint64](part, whole T) bool {
	return part > 0 && 10*int64(part) >= 9*int64(whole)
}

// A tally counts the messages of one direction, arrivals or departures.
type tally struct{ failed, all int32 }

// A Window has the traffic of a queue or topic since the last interval in which it worked: in which
// more than a tenth of the messages got through. Arrivals and departures are judged separately. An
// interval without messages decides nothing, so the losses of a quiet queue add up.
type Window struct {
	start, ended Counts // the totals at the start of the window, and at the end of the last interval
	in, out      tally  // the last interval, if it is part of the window

	offers, deliveries problem.Watch
	losses             [5]problem.Watch
}

// Recent is the traffic in a Window.
type Recent struct {
	Counts
	Current                   Counts // as Counts, but 0 for each kind of loss that has not occurred for problem.Window
	SinceOffer, SinceDelivery time.Duration
}

// EndInterval ends an interval at the time now, given the totals.
func (w *Window) EndInterval(total Counts, now time.Duration) {
	w.in, w.out = tally{}, tally{}
	w.advance(total, now)
}

// Read returns the window's traffic at the time now, given the totals. It judges the unfinished
// interval together with the last one, because a few messages do not show that a queue works again.
func (w Window) Read(total Counts, now time.Duration) Recent { return w.advance(total, now) }

func (w *Window) advance(total Counts, now time.Duration) Recent {
	if w.deliveries == (problem.Watch{}) { // nothing was delivered before the queue's first interval
		w.deliveries.Unchanged(0, max(now-Interval, 0))
	}
	t := total.minus(w.ended)
	w.ended = total
	if w.in.works(t.Refused+t.Duplicates+t.Unmatched, t.Offered) {
		w.start.Arrivals, w.in = total.Arrivals, tally{}
	}
	if w.out.works(t.Left()-t.Delivered, t.Left()) {
		w.start.Departures, w.out = total.Departures, tally{}
	}
	r := Recent{Counts: total.minus(w.start),
		SinceOffer: w.offers.Unchanged(uint32(total.Offered), now), SinceDelivery: w.deliveries.Unchanged(uint32(total.Delivered), now)}
	r.Current = r.Counts
	c, totals := &r.Current, [...]int32{total.Rejected, total.Expired, total.Displaced, total.Lost, total.Duplicates}
	for i, count := range [...]*int32{&c.Rejected, &c.Expired, &c.Displaced, &c.Lost, &c.Duplicates} {
		if w.losses[i].Unchanged(uint32(totals[i]), now) >= problem.Window {
			*count = 0
		}
	}
	return r
}

// works adds messages to the tally, and reports whether more than a tenth of all got through.
func (t *tally) works(failed, all int32) bool {
	t.failed, t.all = t.failed+failed, t.all+all
	return t.all > 0 && !MostOf(t.failed, t.all)
}
