package load

import "qdrouter/amqp"

// An inLink receives a receiver's messages, or a sender's replies.
type inLink struct {
	// Guarded by conn.mu.
	link       *amqp.Link
	attached   bool
	address    string // the peer's source address
	subscribed bool   // the source is a durable subscription
	book       int    // the index of the link's ledgers
	answers    bool   // the arriving messages are requests, which need replies
	refusing   bool   // a foreign message has failed the run, so the link gets no more credit

	// Owned by the reader.
	stamp      stamp // the stamp of the arriving message, if stamped is set
	stamped    bool
	head       []byte  // the start of the arriving message, if its first frame has no stamp
	deliveries int     // the number of deliveries that have ended since the last settleArrivals
	foreign    int     // the number of those deliveries that the run has not sent
	arrived    []stamp // the stamps of the run's own deliveries among them, except aborted ones
	accept     []span  // the ids of the unsettled deliveries that settleArrivals will accept
}

type span struct{ first, last amqp.Serial }

// maxHead is how far into a message a receiver looks for the stamp, in bytes.
const maxHead = 16 << 10

// attachIn attaches the receiving link, and grants credit. The caller holds c.mu.
func (c *conn) attachIn(l *amqp.Link, source amqp.Source) {
	c.in.link, c.in.subscribed = l, source.Durable.V != 0
	l.Attach(&amqp.Attach{Source: &source, Target: &amqp.Target{}, SndSettleMode: c.run.settleMode()})
	l.Grant(uint32(c.run.config.Credit))
}

// Transfer notes the stamp of each message. It keeps no bodies.
func (h handler) Transfer(l *amqp.Link, t *amqp.Transfer, payload []byte) *amqp.Error {
	in, r := &h.in, h.run
	if !in.stamped && len(in.head) == 0 {
		in.stamp, in.stamped = readStamp(payload)
	}
	if !in.stamped && (t.More || len(in.head) > 0) && len(in.head) < maxHead {
		in.head = append(in.head, payload[:min(len(payload), maxHead)]...)
		in.stamp, in.stamped = readStamp(in.head)
	}
	if t.More && !t.Aborted {
		return nil
	}
	isOwn := in.stamped && in.stamp.run == r.id && in.stamp.sender < uint32(r.config.Senders)
	in.stamped, in.head = false, in.head[:0]
	in.deliveries++
	id := amqp.Serial(t.DeliveryID.V)
	switch {
	case t.Aborted:
		return nil
	case isOwn:
		in.arrived = append(in.arrived, in.stamp)
	case r.config.TakeForeign:
		in.foreign++
	default:
		in.foreign++
		h.do(func() { h.refuse(id, t.Settled.V) })
		h.fail("another application sends to %s; its message was not accepted", r.config.Address)
		return nil
	}
	switch n := len(in.accept); {
	case t.Settled.V:
	case n > 0 && in.accept[n-1].last+1 == id:
		in.accept[n-1].last = id
	default:
		in.accept = append(in.accept, span{id, id})
	}
	return nil
}

// refuse releases a foreign message. It first revokes the link's credit, so that the message does
// not come back. The caller holds c.mu.
func (c *conn) refuse(id amqp.Serial, settled bool) {
	c.in.refusing = true
	c.in.link.Allow(0, false)
	c.engine.Prepare() // otherwise the disposition would precede the flow
	if !settled {
		c.session.Dispose(amqp.RoleReceiver, id, id, true, amqp.StateReleased)
	}
}

// settleArrivals accepts and counts the messages of one read, and replaces their credit.
func (c *conn) settleArrivals() {
	in, r := &c.in, c.run
	if in.deliveries == 0 {
		return
	}
	c.mu.Lock()
	for _, ids := range in.accept {
		c.session.Dispose(amqp.RoleReceiver, ids.first, ids.last, true, amqp.StateAccepted)
	}
	if !in.link.LocalDetached() && !in.refusing {
		in.link.Grant(uint32(in.deliveries))
	}
	counted := in.arrived
	if in.answers {
		c.out.requests, counted = append(c.out.requests, in.arrived...), nil
	}
	if len(counted) > 0 || in.foreign > 0 {
		c.out.answered += uint64(r.tally.noteArrivals(in.book, counted, in.foreign, r.now()))
	}
	c.mu.Unlock()
	if received := r.config.Lab.Received; received != nil {
		received(in.deliveries)
	}
	in.deliveries, in.foreign, in.arrived, in.accept = 0, 0, in.arrived[:0], in.accept[:0]
}
