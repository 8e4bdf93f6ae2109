package router

import (
	"bytes"

	"qdrouter/internal/queuelink"
)

// A deferredMessage was sent in a transaction to a multicast or dynamic address. No broker stores
// such a message, so the router holds it and forwards it after the commit (QUEUE 5.4).
type deferredMessage struct {
	in           *inLink       // a stand-in for the client's link, which may end before the commit
	dynamicEntry *addressEntry // the entry of a dynamic address, which must still have its consumer at the commit
	address      string
	format       uint32
	payload      []byte
}

// mustBeWhole reports whether a message of several frames cannot be streamed, because it is sent in
// a transaction to a multicast or dynamic address, and so is buffered until the commit.
func (m *message) mustBeWhole() bool {
	if m.route != nil || !m.in.conn.servesClients() || !isTransactional(m.state) {
		return false
	}
	id, _ := queuelink.ParseState(m.state)
	_, ofRouter := queuelink.ClientOf(id)
	return ofRouter && m.isVolatile()
}

// deferMessage keeps a copy of m for the commit, and charges it to the connection. It fails the
// transaction instead if a dynamic address has no consumer, m is incomplete, or memory is short.
func (lc *lockedConn) deferMessage(t *transaction, m *message) {
	x := &deferredMessage{address: m.address(), format: m.format}
	size := len(m.payload) + 4*queuedOverhead
	key, _ := lc.r.home.Key(x.address, '0')
	if key != "" && isDynamic(key) {
		x.dynamicEntry = m.to
		if !m.hasConsumer() {
			t.Fail("%q has no consumer", x.address)
			return
		}
	}
	if m.incomplete || !lc.account.Fits(size) {
		t.Fail("a message to %q cannot be kept until the commit: %s", x.address, noMemory)
		return
	}
	in := m.in
	x.in = &inLink{link: link{conn: in.conn}, anonymous: in.anonymous, depth: in.depth, targetAddress: in.targetAddress, toAgent: in.toAgent, beyond: in.beyond}
	x.in.addr.Store(in.addr.Load())
	x.payload = bytes.Clone(m.payload)
	lc.account.Charge(size)
	t.charged += size
	t.deferred = append(t.deferred, x)
}

// checkDeferred returns why the messages that the router buffers until the commit cannot be
// delivered, or "": a dynamic address has lost its consumer.
func (t *transaction) checkDeferred() string {
	for _, x := range t.deferred {
		if x.dynamicEntry != nil && !x.dynamicEntry.deliverable() {
			return "\"" + x.address + "\" has no consumer any more"
		}
	}
	return ""
}

// endDeferred forwards the messages to multicast and dynamic addresses that the router has buffered
// for a transaction if it has committed, and otherwise drops them. Either way it refunds their
// memory to c.
func (co *core) endDeferred(c *Conn, t *transaction, committed bool) {
	deferred := t.deferred
	c.account.Charge(-t.charged)
	t.deferred = nil
	t.charged = 0
	if !committed || len(deferred) == 0 {
		return
	}
	from := &connReader{Conn: c, b: co.newBatch()}
	for _, x := range deferred {
		if a := x.in.addr.Load(); a != nil && a.removed.Load() {
			x.in.addr.Store(co.table[a.key])
		}
		// Unsettled, so that a burst waits for its consumers' credit instead of being dropped.
		m := &message{in: x.in, format: x.format, payload: x.payload, owned: true, d: &delivery{arrivedAt: from.b.second}}
		from.parseSections(m, true)
		m.lookUpForwarding()
		from.routeMessage(m)
	}
	clear(from.b.legs)
	from.b.legs = from.b.legs[:0]
	from.b.run()
	from.b.release()
}
