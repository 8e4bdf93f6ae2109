package router

import (
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
)

// Request is a complete message that reached an in-process subscriber.
type Request struct {
	Message    []byte // the subscriber's own copy
	Connection uint64 // it came in on; 0 = router-originated
	// From is the sender as it was when the message arrived. Its connection may have ended since.
	From *access.Requester

	conn   *Conn
	settle func(amqp.Raw)
}

// Settle ends the delivery with an outcome, once: amqp.StateAccepted or an encoded rejected
// (RT F77). It may be called from any goroutine but not from within the subscriber's handler
// while that holds locks of its own.
func (q *Request) Settle(state amqp.Raw) {
	if q.settle != nil {
		q.settle(state)
	}
}

// subscriber is a consumer within this process (RT 5.3).
type subscriber struct {
	addr    *entry
	handler func(*Request)
}

// Subscribe makes handler a consumer of an address within this process, until cancel is called.
// local binds the address as _local/ does. handler runs in the reader of the connection that a
// message came on: it must not block, and only take the request to be settled elsewhere.
func (r *Router) Subscribe(name string, local bool, handler func(*Request)) (cancel func()) {
	key := address.MobileKey('0', name)
	if local {
		key = address.NewKey(address.Local, name)
	}
	var s *subscriber
	r.call(func(r *core) {
		a := r.addressFor(key, Closest, -1)
		s = &subscriber{addr: a, handler: handler}
		a.subs = append(a.subs[:len(a.subs):len(a.subs)], s)
		r.publish(a)
	})
	return func() {
		r.call(func(r *core) {
			a := s.addr
			if i := slices.Index(a.subs, s); i >= 0 {
				a.subs = slices.Delete(slices.Clone(a.subs), i, i+1)
				r.publish(a)
				r.dropIfUnused(a)
			}
		})
	}
}

// askingRoom is how many octets of requests a peer may have however scarce memory is: somebody will ask who has it.
const askingRoom = 4 << 10

// hand gives a complete message to a consumer in this process. One of many is settled at once; else the
// consumer does that, and the credit of a settled one, if it is returned here, goes to creditTo then.
// Until that the message is charged to its sender.
func (c *reader) hand(l *leg, creditTo *inLink) (credited bool) {
	m := l.m
	l.sub.addr.ToContainer.Add(1)
	q := &Request{Connection: c.o.ID, From: c.requester(m), conn: c.Conn}
	if l.a.dist == Multicast || l.a.dist == Flood {
		q.Message = m.copied()
		l.sub.handler(q)
		if m.d != nil {
			c.b.outcome(l.copy, amqp.StateAccepted, true)
		}
		return false
	}
	kept := len(m.payload) + itemOctets
	d, r := m.d, c.r
	settle := func(state amqp.Raw) {
		b := r.newBatch()
		switch {
		case d != nil:
			b.inState(d, state, true, false)
		case creditTo != nil:
			b.credit(creditTo, false)
		}
		b.run()
		b.done()
	}
	if !c.account.takes(kept) && c.account.kept.Load()+int64(kept) > askingRoom {
		r.noRoom()
		settle(memoryRefusal(m.in))
		return true
	}
	c.account.keep(kept)
	q.Message = m.copied()
	q.settle = func(state amqp.Raw) {
		q.settle = nil
		c.account.keep(-kept)
		settle(state)
	}
	l.sub.handler(q)
	return true
}

// copied is the payload where it can be kept.
func (m *message) copied() []byte {
	if m.owned {
		return m.payload
	}
	return appendPieces(make([]byte, 0, len(m.payload)), m.payload)
}

// Send forwards a message that this router made, settled. To an address that nobody wants it
// goes nowhere (RT X12).
func (r *Router) Send(to string, msg []byte) { r.send(to, msg, nil) }

// entryAt returns the entry of an address as a client writes it, or nil.
func (r *Router) entryAt(written string) *entry {
	key, ok := r.home.Key(written, '0')
	if !ok {
		return nil
	}
	return r.lookup(key)
}

// send is Send, restricted to a consumer on one connection unless only is nil.
func (r *Router) send(to string, msg []byte, only *Conn) {
	a := r.entryAt(to)
	if a == nil || a.controlOnly {
		return
	}
	b := r.newBatch()
	f := *a.fwd.Load()
	m := &message{in: &inLink{template: []byte(to)}, settled: true, payload: msg, owned: true}
	if s, err := amqp.WalkMessage(msg, amqp.DepthMessageAnnotations, true); err == nil {
		m.insertAt = max(s.Header.End, s.DeliveryAnnotations.End)
		m.sections = s.MessageAnnotations
		if m.sections.Present() {
			m.notes.read(m.sections.Value(msg), true)
		}
	}
	m.in.addr.Store(a)
	f.subs = nil
	legs := b.legs[:0]
	if only == nil {
		legs = r.legs(m, a, &f, legs)
	} else if out := f.linkOf(only); out != nil {
		legs = append(legs, leg{m: m, a: a, out: out})
	}
	for i := range legs {
		r.sendCopy(&legs[i], nil, nil, b)
	}
	if len(legs) > 0 {
		a.FromContainer.Add(1)
	}
	clear(legs)
	b.legs = legs
	b.run()
	b.done()
}

// An endpoint is a function of the router that has whole links to itself, at an address of its own (RT
// 5.2). Anonymous messages do not get there.
type endpoint struct {
	credit uint32             // of its senders
	admits func(l *link) bool // others are detached without an error (RT X9)

	// Called by the core when a link is in service, and when it has gone.
	begun, ended func(r *core, l *link)
}

// addEndpoint makes an endpoint; take has the messages that come to it, if any do.
func (r *core) addEndpoint(name string, e *endpoint, take func(*Request)) *entry {
	a := r.addressFor(address.MobileKey('0', name), Closest, -1)
	a.endpoint, a.pinned = e, true
	if take != nil {
		a.subs = append(a.subs, &subscriber{addr: a, handler: take})
	}
	r.publish(a)
	return a
}

// attend puts a link on which an endpoint sends into service.
func (c *sender) attend(out *outLink, a *entry) {
	out.addr, out.up = a, true
	if out.l.Credit() > 0 {
		out.zeroAt = 0
	}
	if out.l.Drain {
		c.drained(out, c.r.now())
	}
}

// endpointOf returns the endpoint that a link is at, nil for others.
func (l *link) endpointOf() *endpoint {
	var a *entry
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

// speak adds a settled message of the core's own to what goes out on a link.
func (b *batch) speak(out *outLink, msg []byte) {
	out.load.Add(1)
	o := b.op(out.conn)
	o.settled, o.owned, o.out, o.at = true, true, out, b.second
	o.parts[0] = msg
}

// speak sends one.
func (r *core) speak(out *outLink, msg []byte) {
	b := r.newBatch()
	b.speak(out, msg)
	b.run()
	b.done()
}

// free is how many messages may be sent on an out-link and leave at once, as far as its peer goes.
func (r *core) free(out *outLink) int {
	s := out.conn.lock()
	defer s.unlock()
	if out.closed || s.dead {
		return 0
	}
	return int(min(out.l.Credit(), 1<<30)) - int(out.load.Load())
}
