package router

import (
	"math/rand/v2"
	"sync"

	"qdrouter/amqp"
)

// credit gives the sender n credit, or keeps it while nobody wants its messages or there is no room for them.
func (c *sender) credit(in *inLink, n uint32) {
	switch n = in.repay(n); {
	case n == 0 || in.closed || in.router || in.pair != nil: // RT L26
	case in.direct != nil:
		c.updateCredit(in)
	case in.withheld:
		in.pending += n
	case in.crowded():
		in.pending += n
		c.awaitRoom(in)
	default:
		c.grant(in, n)
	}
}

func (c *sender) grant(in *inLink, n uint32) {
	in.l.Grant(n)
	in.zeroAt, in.blocked = 0, false
}

// spent notes since when whoever sends on the link is without credit, if he is.
func (l *link) spent(credit uint32, now int64) {
	if l.zeroAt == 0 && credit == 0 {
		l.zeroAt = now
	}
}

// replenish gives a router its credit back for the deliveries that have begun (RT E46), whatever
// becomes of them. On data links it does so for a quarter of the credit at a time: a flow wakes the
// other router, and it is far from needing it.
func (c *reader) replenish(in *inLink) {
	if in.kind != linkControl && in.owed < c.routerCapacity/4 {
		return
	}
	s := c.lock()
	if !in.closed {
		s.grant(in, in.owed)
	}
	c.unlock()
	c.b.touch(c.Conn)
	in.owed = 0
}

// withhold handles n credit of deliveries that found no path on a targeted link: the
// sender is drained and the credit kept until somebody wants the address (RT E47). A peer that
// ended a session for it is not drained again.
func (c *sender) withhold(in *inLink, n uint32) {
	if a := in.addr.Load(); in.closed || a == nil || in.edge != nil || in.direct != nil || !in.withheld && !a.withholds(in) { // RT E48
		c.credit(in, n)
		return
	}
	in.pending += in.repay(n)
	if !in.withheld {
		in.withheld = true
		if in.conn.out.undrained { // what it has is used up by what it sends again
			return
		}
		in.l.Draining = true
		in.l.FlowDue()
	}
}

// reopen gives the sender the credit that was held back.
func (c *sender) reopen(in *inLink) {
	if c.leaving {
		return
	}
	in.withheld = false // and in no list any more
	in.l.Draining = false
	n := in.pending
	in.pending = 0
	if n > 0 {
		c.credit(in, n)
	}
}

// waitingLinks are the links whose senders' credit is held back until somebody wants the messages of
// an address (RT E44, E47). Only these are visited when somebody does: a consumer that comes and goes
// costs the others nothing.
type waitingLinks struct {
	mu    sync.Mutex // taken within those of connections
	links []*inLink
}

// withholds puts a link among those that wait, and reports whether it has to: not when there is
// somebody now. The core makes an address reachable before it takes links out, so that none is left
// behind.
func (a *entry) withholds(in *inLink) bool {
	w := &a.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	if a.reachable() || !in.fallback && a.deliverable() {
		return false
	}
	w.links = append(w.links, in)
	in.waits = len(w.links)
	return true
}

// take takes out up to n links and reports whether there are more.
func (w *waitingLinks) take(n int) (links []*inLink, more bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	rest := max(0, len(w.links)-n)
	links = append(links, w.links[rest:]...)
	for _, in := range links {
		in.waits = 0
	}
	clear(w.links[rest:])
	if w.links = w.links[:rest]; rest == 0 {
		w.links = nil
	}
	return links, rest > 0
}

// remove takes out a link that goes, if it is there.
func (w *waitingLinks) remove(in *inLink) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if in.waits == 0 {
		return
	}
	last := len(w.links) - 1
	moved := w.links[last]
	w.links[in.waits-1], moved.waits = moved, in.waits
	w.links[last] = nil
	w.links, in.waits = w.links[:last], 0
}

// crowded reports whether what comes on the link would only wait with much else.
func (in *inLink) crowded() bool {
	if !in.conn.r.budget.tight() {
		return false
	}
	if a := in.addr.Load(); a != nil {
		if f := a.fwd.Load(); f.exchange == nil {
			return f.crowded()
		}
	}
	last := in.behind.Load()
	return last != nil && last.holdsMuch()
}

// crowded reports whether much waits for each of those who take the deliveries. Of many it asks some.
func (f *forwarding) crowded() bool {
	if len(f.subs) > 0 {
		return false
	}
	some := false
	if n := f.outs.len(); n > 0 {
		first := rand.IntN(n)
		for i := range min(n, weighLinks) {
			if !f.outs.at((first + i) % n).conn.account.holdsMuch() {
				return false
			}
		}
		some = true
	}
	for _, n := range f.remotes {
		if via := n.route.Load().via; via != nil {
			if !via.c.account.holdsMuch() {
				return false
			}
			some = true
		}
	}
	return some
}

func (c *sender) awaitRoom(in *inLink) {
	if in.poor {
		return
	}
	in.poor = true
	r := in.conn.r
	r.memory.mu.Lock()
	r.memory.poor = append(r.memory.poor, in)
	r.memory.mu.Unlock()
	r.tendMemory()
}

// portion is how much of its credit a link gets at a time while memory is scarce.
func (in *inLink) portion() uint32 { return max(1, in.capacity/16) }

// giveRoom gives credit to senders who wait for it and whose messages have room now: a little to
// each, as long as memory is scarce.
func (r *Router) giveRoom() {
	m := &r.memory
	m.mu.Lock()
	list := m.poor
	m.poor = nil
	m.mu.Unlock()
	if len(list) == 0 {
		return
	}
	b := r.newBatch()
	still := list[:0]
	for _, in := range list {
		c := in.conn
		s := c.lock()
		n := in.pending
		if r.budget.tight() {
			n = min(n, in.portion())
		}
		switch {
		case in.closed || in.withheld || n == 0:
			in.poor = false
		case in.crowded():
			still = append(still, in)
		default:
			in.pending -= n
			s.grant(in, n)
			b.touch(c)
			if in.poor = in.pending > 0; in.poor {
				still = append(still, in)
			}
		}
		c.unlock()
	}
	b.run()
	b.done()
	clear(list[len(still):])
	m.mu.Lock()
	m.poor = append(still, m.poor...)
	m.mu.Unlock()
}

// LinkFlow takes in credit for what we send, or a sender's word that it has drained.
func (e engine) LinkFlow(l *amqp.Link, f *amqp.Flow, drained uint32) {
	switch k := l.Owner.(type) {
	case *outLink:
		if l.Credit() > 0 {
			k.zeroAt, k.blocked = 0, false
		} else if k.zeroAt == 0 {
			k.zeroAt = e.in.b.now
		}
		k.drained, k.readTo, k.sess.heardAt = false, amqp.Serial(f.DeliveryCount.V), e.in.b.now
		if k.pair != nil {
			e.out.passCredit(k, e.in.b)
		}
		if k.direct != nil {
			k.direct.renew = true
		}
		if k.credited != nil && l.Credit() > 0 {
			e.in.b.post(event{kind: eventCall, call: k.credited})
		}
		if k.up {
			e.out.readyOut()
			e.out.drain(k, e.in.b)
			e.in.b.touch(e.Conn)
		}
	case *inLink:
		if drained > 0 {
			k.skipped.Add(drained)
			if k.direct != nil {
				e.out.senderDrained(k, drained, e.in.b)
				e.in.b.touch(e.Conn)
			} else if k.pair != nil {
				out := k.pair.out
				e.in.b.word(out.conn, linkWord{kind: wordDrained, out: out, n: drained})
			} else if k.withheld {
				k.pending += drained
				k.spent(k.l.CreditOut(), e.in.b.now)
			} else {
				e.out.credit(k, drained)
			}
		}
	}
	if f.Echo {
		e.in.b.touch(e.Conn)
	}
}

// drained gives back what credit is left, as the peer's drain asks; when there is none it
// is told all the same (RT E50).
func (c *sender) drained(out *outLink, now int64) {
	out.l.Drained()
	out.drained = true
	out.credit.Store(0)
	out.spent(0, now)
}
