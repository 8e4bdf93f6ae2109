package router

import (
	"math/rand/v2"
	"sync"

	"qdrouter/amqp"
)

// returnCredit gives the sender n credit. It holds the credit back while the address has no consumer or memory is scarce.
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

// grantCredit gives the sender n credit unconditionally.
func (c *sender) grant(in *inLink, n uint32) {
	in.l.Grant(n)
	in.zeroAt, in.blocked = 0, false
}

// noteZeroCredit records the time at which the sending end of the link ran out of credit, if it has.
func (l *link) spent(credit uint32, now int64) {
	if l.zeroAt == 0 && credit == 0 {
		l.zeroAt = now
	}
}

// replenishRouterCredit returns to another router the credit for deliveries that have started, whatever their outcome (RT E46). On
// data links it waits until a quarter of the window is owed: each flow wakes the other router, which still has plenty of credit.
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

// withholdCredit handles the credit of n deliveries that found no route on a link with a target. The sender is drained, and the
// credit is held until the address has a consumer (RT E47). A peer that once ended a session in response to a drain is not drained
// again.
func (c *sender) withhold(in *inLink, n uint32) {
	if a := in.addr.Load(); in.closed || a == nil || in.edge != nil || in.direct != nil || (!in.withheld && !a.withholds(in)) { // RT E48
		c.credit(in, n)
		return
	}
	in.pending += in.repay(n)
	if !in.withheld {
		in.withheld = true
		if in.conn.out.undrained { // the sender uses up its remaining credit by resending
			return
		}
		in.l.Draining = true
		in.l.FlowDue()
	}
}

// releaseWithheldCredit gives the sender the credit that was held back.
func (c *sender) reopen(in *inLink) {
	if c.leaving {
		return
	}
	in.withheld = false // the caller has removed it from the waiting list
	in.l.Draining = false
	n := in.pending
	in.pending = 0
	if n > 0 {
		c.credit(in, n)
	}
}

// waitingLinks lists the links whose credit is withheld until their address has a consumer (RT E44, E47). Only these links are
// visited when a consumer attaches, so consumers that come and go cost the other senders nothing.
type waitingLinks struct {
	mu    sync.Mutex // may be taken while a connection is locked, never the reverse
	links []*inLink
}

// waitIfUnreachable adds a link to the waiting list and returns true, unless the address is reachable by now. The core makes an
// address reachable before it empties the list, so no link is left behind.
func (a *entry) withholds(in *inLink) bool {
	w := &a.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	if a.reachable() || (!in.fallback && a.deliverable()) {
		return false
	}
	w.links = append(w.links, in)
	in.waits = len(w.links)
	return true
}

// take removes up to n links and reports whether more remain.
func (w *waitingLinks) take(n int) (links []*inLink, more bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	rest := max(0, len(w.links)-n)
	links = append(links, w.links[rest:]...)
	for _, in := range links {
		in.waits = 0
	}
	clear(w.links[rest:])
	w.links = w.links[:rest]
	if rest == 0 {
		w.links = nil
	}
	return links, rest > 0
}

// remove removes a link if it is listed.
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

// congested reports whether memory is scarce and the link's messages would only add to a large backlog.
func (in *inLink) crowded() bool {
	if !in.conn.r.budget.Tight() {
		return false
	}
	if a := in.addr.Load(); a != nil {
		if f := a.fwd.Load(); f.exchange == nil {
			return f.crowded()
		}
	}
	last := in.behind.Load()
	return last != nil && last.OverShare()
}

// congested reports whether every destination has a large backlog. It samples at most maxComparedLinks local consumers.
func (f *forwarding) crowded() bool {
	if len(f.subs) > 0 {
		return false
	}
	some := false
	if n := f.outs.len(); n > 0 {
		first := rand.IntN(n)
		for i := range min(n, weighLinks) {
			if !f.outs.at((first + i) % n).conn.account.OverShare() {
				return false
			}
		}
		some = true
	}
	for _, n := range f.remotes {
		if via := n.route.Load().via; via != nil {
			if !via.c.account.OverShare() {
				return false
			}
			some = true
		}
	}
	return some
}

// waitForMemory puts the link on the list that grantMemoryWaiters serves.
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

// creditPortion is the credit that a link gets at a time while memory is scarce.
func (in *inLink) portion() uint32 { return max(1, in.capacity/16) }

// grantMemoryWaiters gives credit to senders that wait for memory and are no longer congested. While memory is scarce, each gets
// only one portion.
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
		if r.budget.Tight() {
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
			in.poor = in.pending > 0
			if in.poor {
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

// LinkFlow handles a flow frame: credit from a receiver, or a sender's report that it has drained.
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

// answerDrain uses up the remaining credit, as the peer's drain asks. The peer gets a flow even if no credit is left (RT E50).
func (c *sender) drained(out *outLink, now int64) {
	out.l.Drained()
	out.drained = true
	out.credit.Store(0)
	out.spent(0, now)
}
