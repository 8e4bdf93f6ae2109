package router

import (
	"bytes"
	"fmt"

	"qdrouter/amqp"
	"qdrouter/internal/bufpool"
)

// partial is a delivery of several frames that has not all arrived.
type partial struct {
	in      *inLink
	id      amqp.Serial
	settled bool
	// settledAhead is set by a disposition of the sender before the last frame, which is acted
	// on when the message is complete (RT F67).
	settledAhead bool

	since   int64 // when the first frame came, on the router's clock
	format  uint32
	state   amqp.Raw
	tag     []byte          // of a routed link, until it is passed on
	buf     []byte          // until it is routed
	pooled  *bufpool.Buffer // that buf is in, or nil
	d       *delivery
	copies  []*stream // once it is forwarded as it arrives
	discard bool      // nobody wants the rest
	loss    loss      // of a discarded one
	most    int       // octets it may have when it is kept until complete (RT F62), 0 = it is not
	kept    int       // octets charged to the connection's account
	walked  int       // octets of buf at which the sections were last looked for
	size    int       // octets that have come

	enlisted *transaction // that counts it as work
}

// message is what has come of it.
func (p *partial) message(in *inLink) message {
	return message{in: in, id: p.id, settled: p.settled, format: p.format, state: p.state, payload: p.buf, tag: p.tag, since: p.since}
}

// begin has the first frame of a delivery that has more of them.
func (in *inLink) begin(p *partial) {
	in.partial = p
	in.sess.begun.Put(p.id, p)
}

// whole has the last frame of that delivery.
func (in *inLink) whole() {
	in.sess.begun.Take(in.partial.id)
	in.partial = nil
}

// takePart takes in one frame of a delivery that has several.
func (c *reader) takePart(in *inLink, p *partial, t *amqp.Transfer, payload []byte) {
	p.settled = p.settledAhead || t.Settled.V
	if p.size += len(payload); p.size > longAt && !in.sess.wide {
		c.openWindow(in.sess)
	}
	switch {
	case p.copies != nil:
		c.continueStream(in, p, t, payload)
	case p.discard:
		if !t.More || t.Aborted {
			in.whole()
			c.endDiscard(in, p, t.Aborted)
		}
	case t.Aborted:
		in.whole()
		c.freePart(p)
		c.b.unsent(in)
	case in.pair != nil:
		c.passBeginning(in, p, payload, t.More)
	default:
		c.gather(in, p, payload, t.More)
	}
}

// gather collects a message of several frames until it is complete or long enough to be
// forwarded while it arrives (RT F59).
func (c *reader) gather(in *inLink, p *partial, payload []byte, more bool) {
	if !c.appendPart(in, p, payload, more) {
		c.refusePart(in, p, c.partRefusal(in, p, len(payload)), more)
		return
	}
	if !more {
		in.whole()
		m := c.b.message()
		c.handOver(p, m)
		c.parse(m)
		if len(c.b.gathered) > 0 && (c.parts+gatherSize > spacious || c.r.budget.tight()) { // the next message needs a buffer
			c.routeRead()
			c.b.run()
			c.releaseGathered()
		}
		return
	}
	if p.most > 0 {
		if len(p.buf) > p.most {
			c.refusePart(in, p, tooLong(p.most), true)
		}
		return
	}
	if len(p.buf) < streamAt && len(p.buf) < 2*p.walked {
		return
	}
	p.walked = len(p.buf)
	m := &c.b.probe
	defer func() { *m = message{} }()
	*m = p.message(in)
	m.part = true
	ready := c.walk(m, false)
	if ready && len(p.buf) < streamAt && !m.notes.stream {
		return // a faulty one is refused when it is complete (FC U02)
	}
	switch {
	case !ready && len(p.buf) < annotationMax:
		return
	case !ready:
		m.refusal = rejectLongHead
	case !in.anon && p.buf[0] != 0:
		m.refusal = nil // there are no sections; such a stream is none of a router's business
	}
	m.find()
	if p.most = m.mostWhole(); p.most > 0 {
		return
	}
	if x := m.fwd.exchange; x != nil && !new(passage).readSubject(m) && len(p.buf) < annotationMax {
		return
	}
	c.routeRead() // what came before on this link goes first
	c.begin(p, m)
	c.b.run()
	c.freePart(p)
}

// passBeginning passes a message of several frames on, as soon as its header is here (RT F59).
func (c *reader) passBeginning(in *inLink, p *partial, payload []byte, more bool) {
	if p.buf != nil {
		p.buf = append(p.buf, payload...)
		payload = p.buf
	}
	_, err := amqp.WalkMessage(payload, amqp.DepthHeader, !more)
	var refusal amqp.Raw
	switch {
	case len(p.tag) > amqp.MaxTag:
		refusal = rejectTag
	case err == amqp.ErrNeedMore && len(payload) < annotationMax:
		if p.buf == nil {
			p.buf, p.tag = append([]byte(nil), payload...), append([]byte{}, p.tag...)
		}
		return
	case err != nil && (!more || payload[0] == 0): // else there are no sections, and it is none of a router's business
		refusal = rejectInvalidMessage
	}
	c.routeRead() // what came before on this link goes first
	m := p.message(in)
	m.payload, m.owned, m.part, m.refusal = payload, p.buf != nil, more, refusal
	m.find()
	c.begin(p, &m)
	p.buf, p.tag = nil, nil
}

// partRefusal is the outcome of a message that has no space for n more bytes. If even an idle router would refuse it, the client
// is told so, because sending it again cannot help.
func (c *reader) partRefusal(in *inLink, p *partial, n int) amqp.Raw {
	outcome, size, most := memoryRefusal(in), len(p.buf)+n, c.r.budget.partsMax(p)
	switch {
	case p.most == 0 || !bytes.Equal(outcome, rejectNoMemory):
	case size > p.most:
		return tooLong(p.most)
	case int64(size) > most:
		return amqp.AppendRejected(nil, &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: fmt.Sprintf(
			"a message to this address is held until it is complete, and the router's messageMemory allows %d bytes for that", most)})
	}
	c.r.noRoom()
	return outcome
}

// mostWhole is how many octets a message may have that must be complete before it goes on (RT F62), 0 for
// those that need not be.
func (m *message) mostWhole() int {
	switch f := m.fwd; {
	case f.exchange != nil && f.exchange.whole():
		return wholeMax
	case m.in.control: // there are no streaming links for them
		return controlMax
	case len(f.subs) > 0:
		return requestMax
	case m.mustBeWhole():
		return wholeMax
	}
	return 0
}

var rejectLongHead = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{Condition: amqp.ErrCondDecodeError,
	Description: fmt.Sprintf("invalid message format: the sections that the router must read exceed %d bytes", annotationMax)}))

// tooLong is the outcome of a message that must be complete before it goes on and has more octets
// than that.
func tooLong(most int) amqp.Raw {
	return amqp.AppendRejected(nil, &amqp.Error{
		Condition:   amqp.ErrCondMessageSizeExceeded,
		Description: fmt.Sprintf("Message size exceeded: at most %d octets are taken for this address", most)})
}

// refusePart gives up on a message that is not complete and would take too much memory.
func (c *reader) refusePart(in *inLink, p *partial, outcome amqp.Raw, more bool) {
	c.routeRead() // what came before on this link goes first
	m := p.message(in)
	m.part, m.refusal = more, outcome
	m.find()
	c.begin(p, &m)
	c.freePart(p)
}

// begin routes a message of several frames; m has what there is of it.
func (c *reader) begin(p *partial, m *message) {
	b, in := c.b, m.in
	if c.tracing != nil {
		c.beginSpan(m)
	}
	s := c.lock()
	s.arrive(m, b)
	p.d, p.enlisted = m.d, m.enlisted
	in.spent(in.l.CreditOut(), b.now)
	s.unlock()
	if !m.part {
		in.whole()
	}
	if c.messageLog != 0 {
		c.logMessage("Received", in.l.Name, in.source, string(in.template), m.payload, !m.part)
	}
	legs := c.plan(m, nil)
	if m.span != nil {
		m.span.goesTo(m, legs)
		defer m.span.letGo()
	}
	if len(legs) == 0 {
		m.countLoss()
		p.discard, p.loss = true, m.loss()
		if !m.part {
			c.endDiscard(in, p, false)
		}
		return
	}
	if m.passed && m.d != nil { // the sender hears of it at the end
		c.lock()
		m.d.arriving.decided, m.d.arriving.state = true, amqp.StateAccepted
		c.unlock()
	}
	if in.sess.held.Load() == 0 {
		in.sess.longest.Store(0)
	}
	c.send(m, legs, p)
}

// streamTo begins the stream of a message on one of its ways. To another router it gets a link of its
// own, so that it holds up nobody (RT F60).
func (c *reader) streamTo(l *leg, p *partial) *stream {
	if l.out.ownStreams(l.a) {
		if own := l.out.conn.streamLink(l.out.near); own != nil {
			l.out = own
		}
	}
	s := &stream{out: l.out, source: l.m.in.sess, shared: l.a != nil && l.a.dist == Multicast, settled: p.settled}
	p.copies = append(p.copies, s)
	return s
}

// ownStreams reports whether a stream to address a gets a link of its own (IR 1.8).
func (out *outLink) ownStreams(a *entry) bool {
	offered := out.conn.remote.Load().streams
	if out.near != nil {
		return offered || a.dist != Balanced
	}
	return offered && a != nil && out.conn.o.Role == RoleEdge
}

// continueStream passes one more frame on.
func (c *reader) continueStream(in *inLink, p *partial, t *amqp.Transfer, payload []byte) {
	b := c.b
	if t.Aborted {
		in.whole()
		c.abortStream(p)
		c.withdrawTransfer(p)
		c.forgetDelivery(in, p)
		return
	}
	if n := int64(p.size); in.sess.longest.Load() < n {
		in.sess.longest.Store(n)
	}
	for _, s := range p.copies {
		o := b.op(s.out.conn)
		*o = op{kind: opChunk, out: s.out, stream: s, last: !t.More}
		o.parts[0] = payload
	}
	if !t.More {
		in.whole()
		c.endArriving(p) // before the receivers can see the end and answer
	}
}

func (c *reader) abortStream(p *partial) {
	for _, s := range p.copies {
		o := c.b.op(s.out.conn)
		*o = op{kind: opChunk, out: s.out, stream: s, aborted: true}
	}
}

// forgetDelivery takes an aborted delivery off the books; its credit goes back.
func (c *reader) forgetDelivery(in *inLink, p *partial) {
	if p.d == nil {
		if p.copies == nil {
			c.b.credit(in, false)
		}
		return // a settled stream's credit comes back from where it was queued
	}
	c.lock()
	if in.sess.in.Get(p.id) == p.d {
		in.leave(p.d, nil)
	}
	c.unlock()
	c.b.credit(in, false)
}

// endArriving acts on what was decided while the message was still coming in (RT F57, F67).
func (c *reader) endArriving(p *partial) {
	d := p.d
	if d == nil {
		return
	}
	s := c.lock()
	was := d.arriving
	d.arriving = nil
	senderEnd := was.senderEnd || p.settled
	if senderEnd && d.in.sess.in.Get(d.id) == d {
		d.in.leave(d, was.state)
		s.credit(d.in, 1)
		if p.settled { // a settled one after all
			d.in.counts.countSettled(true, c.b.second)
		}
	}
	c.unlock()
	switch {
	case senderEnd:
		if !was.decided {
			engine{c.Conn}.tellCopies(d, was.state, true)
		}
		c.b.touch(c.Conn)
	case was.decided:
		c.b.inState(d, was.state, true, false)
	}
}

// endDiscard gives the outcome of a message whose rest nobody wanted.
func (c *reader) endDiscard(in *inLink, p *partial, aborted bool) {
	if aborted {
		c.forgetDelivery(in, p)
		return
	}
	if p.d != nil {
		c.lock()
		p.d.arriving = nil
		c.unlock()
	}
	c.lose(in, p.d, p.loss)
}
