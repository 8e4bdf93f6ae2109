package router

import (
	"bytes"
	"fmt"

	"qdrouter/amqp"
	"qdrouter/internal/bufpool"
)

// A partialDelivery is an incoming delivery of several frames whose last frame has not arrived.
type partial struct {
	in      *inLink
	id      amqp.Serial
	settled bool
	// settledEarly is set if the sender settles with a disposition before the last frame. It takes effect when the message is
	// complete (RT F67).
	settledAhead bool

	since   int64 // arrival of the first frame, on the router's clock
	format  uint32
	state   amqp.Raw
	tag     []byte          // on a routed link, until it is forwarded
	buf     []byte          // the payload so far, until the message is routed
	pooled  *bufpool.Buffer // holds buf, or nil
	d       *delivery
	copies  []*stream // set once the message is streamed
	discard bool      // the message has no destination; drop its remaining frames
	loss    loss      // set with discard
	most    int       // size limit if it must be complete before it is forwarded (RT F62); otherwise 0
	kept    int       // bytes charged to the connection's account
	walked  int       // length of buf at the last attempt to parse the sections
	size    int       // bytes received so far

	enlisted *transaction // the transaction that counts it as work
}

// message returns the part received so far as a message.
func (p *partial) message(in *inLink) message {
	return message{in: in, id: p.id, settled: p.settled, format: p.format, state: p.state, payload: p.buf, tag: p.tag, since: p.since}
}

// beginPartial registers a delivery whose first frame is not its last.
func (in *inLink) begin(p *partial) {
	in.partial = p
	in.sess.begun.Put(p.id, p)
}

// endPartial unregisters the link's partial delivery after its last frame or an abort.
func (in *inLink) whole() {
	in.sess.begun.Take(in.partial.id)
	in.partial = nil
}

// handlePartialFrame handles one frame of a delivery that has several.
func (c *reader) takePart(in *inLink, p *partial, t *amqp.Transfer, payload []byte) {
	p.settled = p.settledAhead || t.Settled.V
	p.size += len(payload)
	if p.size > longAt && !in.sess.wide {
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

// bufferFrame buffers the frames of a message until it is complete or long enough to be streamed (RT F59).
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
		if len(c.b.gathered) > 0 && (c.parts+gatherSize > spacious || c.r.budget.Tight()) { // the next message needs a buffer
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
	if ready && len(p.buf) < streamAt && !m.notes.Stream {
		return // an invalid message is refused once it is complete (FC U02)
	}
	switch {
	case !ready && len(p.buf) < annotationMax:
		return
	case !ready:
		m.refusal = rejectLongHead
	case !in.anon && p.buf[0] != 0:
		m.refusal = nil // the payload has no sections; the router streams it as it is
	}
	m.find()
	p.most = m.mostWhole()
	if p.most > 0 {
		return
	}
	if x := m.fwd.exchange; x != nil && !new(passage).readSubject(m) && len(p.buf) < annotationMax {
		return
	}
	c.routeRead() // earlier messages of this link go first
	c.begin(p, m)
	c.b.run()
	c.freePart(p)
}

// startRoutedStream starts to forward a message of several frames on a routed link, as soon as its header has arrived (RT F59).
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
	case err != nil && (!more || payload[0] == 0): // a payload with no sections is streamed as it is
		refusal = rejectInvalidMessage
	}
	c.routeRead() // earlier messages of this link go first
	m := p.message(in)
	m.payload, m.owned, m.part, m.refusal = payload, p.buf != nil, more, refusal
	m.find()
	c.begin(p, &m)
	p.buf, p.tag = nil, nil
}

// noMemoryOutcome returns the outcome for a message that has no space for n more bytes. If even an idle router would refuse the
// message, the outcome says so, because resending cannot help.
func (c *reader) partRefusal(in *inLink, p *partial, n int) amqp.Raw {
	outcome, size, limit := memoryRefusal(in), len(p.buf)+n, c.r.partialLimit(p)
	switch {
	case p.most == 0 || !bytes.Equal(outcome, rejectNoMemory):
	case size > p.most:
		return tooLong(p.most)
	case int64(size) > limit:
		return amqp.AppendRejected(nil, &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: fmt.Sprintf(
			"a message to this address is held until it is complete, and the router's messageMemory allows %d bytes for that", limit)})
	}
	c.r.noRoom()
	return outcome
}

// bufferedSizeLimit returns the size limit of a message that must be complete before it is forwarded (RT F62), or 0 if it may be
// streamed.
func (m *message) mostWhole() int {
	switch f := m.fwd; {
	case f.exchange != nil && f.exchange.whole():
		return wholeMax
	case m.in.control: // control messages have no streaming links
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

// rejectTooLong returns the outcome for a message that exceeds its bufferedSizeLimit.
func tooLong(limit int) amqp.Raw {
	return amqp.AppendRejected(nil, &amqp.Error{
		Condition:   amqp.ErrCondMessageSizeExceeded,
		Description: fmt.Sprintf("Message size exceeded: this address accepts at most %d bytes", limit)})
}

// refusePartial refuses a message that would take too much memory, and discards its remaining frames.
func (c *reader) refusePart(in *inLink, p *partial, outcome amqp.Raw, more bool) {
	c.routeRead() // earlier messages of this link go first
	m := p.message(in)
	m.part, m.refusal = more, outcome
	m.find()
	c.begin(p, &m)
	c.freePart(p)
}

// routePartial routes a message of several frames. m holds the part received so far.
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
	if m.passed && m.d != nil { // the sender gets the outcome after the last frame
		c.lock()
		m.d.arriving.decided, m.d.arriving.state = true, amqp.StateAccepted
		c.unlock()
	}
	if in.sess.held.Load() == 0 {
		in.sess.longest.Store(0)
	}
	c.send(m, legs, p)
}

// newStream creates the stream for one destination. A stream to another router gets a dedicated link, so that it blocks no other
// message (RT F60).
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

// needsStreamLink reports whether a stream to address a gets a dedicated link instead of out (IR 1.8).
func (out *outLink) ownStreams(a *entry) bool {
	offered := out.conn.remote.Load().streams
	if out.near != nil {
		return offered || a.dist != Balanced
	}
	return offered && a != nil && out.conn.o.Role == RoleEdge
}

// continueStream forwards one more frame to each copy.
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

// forgetAborted unregisters an aborted delivery and returns its credit.
func (c *reader) forgetDelivery(in *inLink, p *partial) {
	if p.d == nil {
		if p.copies == nil {
			c.b.credit(in, false)
		}
		return // a presettled stream's credit is returned by the link that queued it
	}
	c.lock()
	if in.sess.in.Get(p.id) == p.d {
		in.leave(p.d, nil)
	}
	c.unlock()
	c.b.credit(in, false)
}

// applyDeferredSettlement acts on a settlement that occurred while the message was still arriving (RT F57, F67).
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
		if p.settled { // a later frame made it presettled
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

// finishDiscard settles a discarded message after its last frame.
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
