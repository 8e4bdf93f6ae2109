package router

import (
	"cmp"
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
)

// Request is a complete message that reached an in-process subscriber.
type Request struct {
	Message    []byte // the subscriber's own copy
	Connection uint64 // identity of the connection that delivered the message; 0 = this router
	// From is the sender as it was when the message arrived. Its connection may have ended since.
	From *access.Requester

	conn   *Conn
	settle func(amqp.Raw)
}

// Settle settles the delivery with amqp.StateAccepted or an encoded rejected outcome (RT F77). Only
// the first call has an effect. Any goroutine may call it, but the subscriber's handler must not do
// so while it holds locks of its own.
func (q *Request) Settle(state amqp.Raw) {
	if q.settle != nil {
		q.settle(state)
	}
}

// subscriber is a consumer within this process (RT 5.3).
type subscriber struct {
	addr    *addressEntry
	handler func(*Request)
}

// Subscribe makes handler an in-process consumer of an address until cancel is called. If local is
// set, the address is bound as with the prefix _local/. handler runs in the reader of the incoming
// connection, so it must not block: it should pass the request to another goroutine, which settles
// it.
func (r *Router) Subscribe(name string, local bool, handler func(*Request)) (cancel func()) {
	key := address.MobileKey('0', name)
	if local {
		key = address.NewKey(address.Local, name)
	}
	var s *subscriber
	r.callCore(func(co *core) {
		a := co.ensureAddress(key, Closest, -1)
		s = &subscriber{addr: a, handler: handler}
		a.subs = append(a.subs[:len(a.subs):len(a.subs)], s)
		co.publishAddress(a)
	})
	return func() {
		r.callCore(func(co *core) {
			a := s.addr
			if i := slices.Index(a.subs, s); i >= 0 {
				a.subs = slices.Delete(slices.Clone(a.subs), i, i+1)
				co.publishAddress(a)
				co.dropIfUnused(a)
			}
		})
	}
}

// requestReserve is how many bytes of requests a connection may hold even when message memory is
// exhausted, so that an operator can still ask which connection uses the memory.
const requestReserve = 4 << 10

// deliverLocal passes a complete message to an in-process subscriber. A multicast copy is accepted
// at once. Any other message is charged to the publisher's memory account until the subscriber
// calls Request.Settle; a presettled one then returns one credit to creditTo, which may be nil. A
// message that does not fit in the account is refused instead. It reports whether it has taken over
// the return of that credit.
func (cr *connReader) deliverLocal(l *leg, creditTo *inLink) (credited bool) {
	m := l.m
	l.sub.addr.ToContainer.Add(1)
	q := &Request{Connection: cr.opts.ID, From: cr.requester(m), conn: cr.Conn}
	if l.a.distribution() == Multicast || l.a.distribution() == Flood {
		q.Message = m.ownedPayload()
		l.sub.handler(q)
		if m.d != nil {
			cr.b.reportOutcome(l.copy, amqp.StateAccepted, true)
		}
		return false
	}
	kept := len(m.payload) + queuedOverhead
	d, dc, r := m.d, l.copy, cr.r
	settle := func(state amqp.Raw) {
		b := r.newBatch()
		switch {
		case dc != nil: // an exchange has made this copy
			b.reportOutcome(dc, state, true)
		case d != nil:
			b.addInDisposition(d, state, true, false)
		case creditTo != nil:
			b.returnCredit(creditTo, false)
		}
		b.finish()
	}
	if !cr.account.Fits(kept) && cr.account.Used.Load()+int64(kept) > requestReserve {
		r.countMemoryRefusal()
		settle(memoryRefusal(m.in))
		return true
	}
	cr.account.Charge(kept)
	q.Message = m.ownedPayload()
	creditTo.countOpenRequests(1)
	q.settle = func(state amqp.Raw) {
		q.settle = nil
		creditTo.countOpenRequests(-1)
		cr.account.Charge(-kept)
		settle(state)
	}
	l.sub.handler(q)
	return true
}

// countOpenRequests changes the count of the link's unanswered presettled requests. in may be nil.
func (in *inLink) countOpenRequests(change int32) {
	if in != nil {
		in.openRequests.Add(change)
	}
}

// ownedPayload returns a payload that stays valid after the read. It copies the payload unless the
// message already owns it.
func (m *message) ownedPayload() []byte {
	if m.owned {
		return m.payload
	}
	return appendPieces(make([]byte, 0, len(m.payload)), m.payload)
}

// Send forwards a presettled message that originates at this router. The message is dropped if the
// address has no consumer (RT X12).
func (r *Router) Send(to string, msg []byte) { r.sendVia(to, address.NameOf(to), msg, nil) }

// Reaches reports whether a message that [Router.Send] sends to an address now has a destination.
func (r *Router) Reaches(to string) bool {
	a := r.entryAt(address.NameOf(to))
	return a != nil && a.reachable()
}

// entryAt returns the table entry for a network-wide name, or nil.
func (r *Router) entryAt(name address.Name) *addressEntry {
	key, ok := r.home.KeyOf(name, '0')
	if !ok {
		return nil
	}
	return r.lookup(key)
}

// sendVia implements Send. to is the address as written, and name is its parsed form. If only is
// not nil, the message goes only to a consumer on that connection, and is dropped if there is none.
func (r *Router) sendVia(to string, name address.Name, msg []byte, only *Conn) {
	a := r.entryAt(name)
	mayWait := a == nil || !a.reachable() || r.core.waypoints.waitingBytes.Load() > 0
	if only == nil && mayWait && r.awaitWaypoint(to, name, msg) {
		return
	}
	r.sendToEntry(a, to, msg, only)
}

// sendToEntry sends a message for sendVia to the destinations of the entry a. It drops the message
// if a is nil.
func (r *Router) sendToEntry(a *addressEntry, to string, msg []byte, only *Conn) {
	if a == nil || a.controlOnly {
		return
	}
	b := r.newBatch()
	f := *a.fwd.Load()
	m := &message{in: &inLink{targetAddress: []byte(to)}, settled: true, payload: msg, owned: true}
	if s, err := amqp.WalkMessage(msg, amqp.DepthMessageAnnotations, true); err == nil {
		m.insertAt = max(s.Header.End, s.DeliveryAnnotations.End)
		m.sections = s.MessageAnnotations
		if m.sections.Present() {
			m.notes.Parse(m.sections.Value(msg), true)
		}
	}
	m.in.addr.Store(a)
	f.subs = nil
	legs := b.legs[:0]
	if only == nil {
		legs = r.distribute(m, a, &f, legs)
	} else if out := f.consumerOn(only); out != nil {
		legs = append(legs, leg{m: m, a: a, out: out})
	}
	for i := range legs {
		if l := &legs[i]; len(msg) > streamThreshold && l.out.needsStreamLink(l.a) {
			l.out = cmp.Or(l.out.conn.ownStreamLink(l.out.neighbour), l.out)
		}
		legs[i].out.conn.noteRequest(m)
		r.sendCopy(&legs[i], nil, creditHold{}, b)
	}
	if len(legs) > 0 {
		a.FromContainer.Add(1)
	}
	clear(legs)
	b.legs = legs
	b.finish()
}

// An endpoint is a service of the router that terminates links at its own address (RT 5.2).
// Anonymous links cannot reach it.
type endpoint struct {
	credit uint32             // credit window for the peer's senders
	admits func(l *link) bool // a link that is not admitted is detached without an error (RT X9)

	// The core calls attached when a link enters service, and detached when it has ended.
	attached, detached func(r *core, l *link)
}

// addEndpoint registers an endpoint at the address name, and returns the table entry, which is
// pinned. take, if not nil, receives the messages that are sent to it.
func (co *core) addEndpoint(name string, e *endpoint, take func(*Request)) *addressEntry {
	a := co.ensureAddress(address.MobileKey('0', name), Closest, -1)
	a.endpoint = e
	a.pinned = true
	if take != nil {
		a.subs = append(a.subs, &subscriber{addr: a, handler: take})
	}
	co.publishAddress(a)
	return a
}

// activateEndpointLink puts an out-link into service at the endpoint's address a, and answers a
// pending drain.
func (lc *lockedConn) activateEndpointLink(out *outLink, a *addressEntry) {
	out.addr = a
	out.up = true
	if out.amqp.Credit() > 0 {
		out.noCreditSince = 0
	}
	if out.amqp.Drain {
		lc.answerDrain(out, lc.r.now())
	}
}

// endpointOf returns the endpoint to which the link is attached, or nil.
func (l *link) endpointOf() *endpoint {
	var a *addressEntry
	if l.in != nil {
		a = l.in.addr.Load()
	} else {
		a = l.out.addr
	}
	if a == nil {
		return nil
	}
	return a.endpoint
}

// sendOwn adds to the batch a presettled message that the core sends on out.
func (b *batch) sendOwn(out *outLink, msg []byte) {
	out.load.Add(1)
	o := b.addTransfer(out.conn)
	o.settled = true
	o.owned = true
	o.own = true
	o.out = out
	o.arrivedAt = b.second
	o.parts[0] = msg
}

// sendOwn sends a presettled message of the core on out at once.
func (co *core) sendOwn(out *outLink, msg []byte) {
	b := co.newBatch()
	b.sendOwn(out, msg)
	b.finish()
}

// freeCredit returns the link credit of out that is not yet taken by queued or unsettled
// deliveries. It may be negative, and is 0 if the link is closed. It locks the link's connection.
func (co *core) freeCredit(out *outLink) int {
	lc := out.conn.lock()
	defer lc.unlock()
	if out.closed || lc.dead {
		return 0
	}
	return int(min(out.amqp.Credit(), 1<<30)) - int(out.load.Load())
}
