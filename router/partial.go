package router

import (
	"bytes"
	"fmt"

	"qdrouter/amqp"
	"qdrouter/internal/base/bufpool"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/outbox"
)

// A partialDelivery is an incoming delivery of several frames whose last frame has not arrived.
type partialDelivery struct {
	in      *inLink
	id      amqp.Serial
	settled bool
	// settledEarly is set if the sender settles with a disposition before the last frame. It takes effect when the message is
	// complete (RT F67).
	settledEarly bool

	startedAt int64 // arrival of the first frame, on the router's clock
	format    uint32
	state     amqp.Raw
	tag       []byte          // on a routed link, until it is forwarded
	buf       []byte          // the payload so far, until the message is routed
	pooled    *bufpool.Buffer // holds buf, or nil
	d         *delivery
	copies    []*stream      // set once the message is streamed
	kept      *outbox.Buffer // to which its frames are added, or nil
	discard   bool           // the message has no destination; drop its remaining frames
	failure   routingFailure // set with discard
	sizeLimit int            // size limit if it must be complete before it is forwarded (RT F62); otherwise 0
	charged   int            // bytes charged to the connection's account
	isLarge   bool           // growLarge has made buf, which does not count in connReader.partialBytes
	forQueues bool           // an exchange may send it to queues, so it stays whole while there is memory
	parsedLen int            // length of buf at the last attempt to parse the sections
	parseWork int            // sum of those lengths over all attempts
	size      int            // bytes received so far

	searchedLen int  // length of buf at the last search for the body; see awaitsBody
	hasBody     bool // the message's body has started

	enlisted *transaction // the transaction that counts it as work
}

// message returns the part received so far as a message.
func (p *partialDelivery) message(in *inLink) message {
	return message{in: in, id: p.id, settled: p.settled, format: p.format, state: p.state, payload: p.buf, tag: p.tag, startedAt: p.startedAt}
}

// maxParseWork is how many bytes the router parses of one message, over all attempts, before it stops trying at every frame.
const maxParseWork = 1 << 20

// isDueForParsing reports whether the message's first sections must be parsed again. Any frame may complete the sections of a stream, whose
// sender may then pause. After maxParseWork the buffer must double first, or tiny frames would cost quadratic time.
func (p *partialDelivery) isDueForParsing() bool {
	return p.parseWork < maxParseWork || len(p.buf) >= min(2*p.parsedLen, streamThreshold)
}

// beginPartial registers a delivery whose first frame is not its last.
func (in *inLink) beginPartial(p *partialDelivery) {
	in.partial = p
	in.sess.partials.Put(p.id, p)
}

// endPartial unregisters the link's partial delivery after its last frame or an abort.
func (in *inLink) endPartial() {
	in.sess.partials.Take(in.partial.id)
	in.partial = nil
}

// handlePartialFrame handles one frame of a delivery that has several: it forwards, buffers or discards the payload according to
// the state of p, or ends an aborted delivery. It lifts the session's window for a long message.
func (c *connReader) handlePartialFrame(in *inLink, p *partialDelivery, t *amqp.Transfer, payload []byte) {
	p.settled = p.settledEarly || t.Settled.V
	p.size += len(payload)
	if p.size > longMessageSize && !in.sess.unlimitedWindow {
		c.liftWindow(in.sess)
	}
	switch {
	case p.copies != nil:
		c.continueStream(in, p, t, payload)
	case p.discard:
		if !t.More || t.Aborted {
			in.endPartial()
			c.finishDiscard(in, p, t.Aborted)
		}
	case t.Aborted:
		in.endPartial()
		c.freePartial(p)
		c.b.refundAborted(in)
	case in.pair != nil && in.pair.toCoordinator && len(p.tag) <= amqp.MaxTag: // the router may have to hold or veto a commit
		if p.sizeLimit == 0 {
			p.sizeLimit, p.tag = queuelink.MaxRoutedRequest, bytes.Clone(p.tag)
		}
		c.bufferFrame(in, p, payload, t.More)
	case in.pair != nil:
		c.startRoutedStream(in, p, payload, t.More)
	default:
		c.bufferFrame(in, p, payload, t.More)
	}
}

// bufferFrame buffers one frame of a message. It adds a complete message to the batch, and starts to stream one that is long enough
// (RT F59). It refuses a message that exceeds the available memory or its bufferedSizeLimit. more is the frame's more flag.
func (c *connReader) bufferFrame(in *inLink, p *partialDelivery, payload []byte, more bool) {
	staysWhole := (in.prefersWhole || p.forQueues) && (len(p.buf) < streamThreshold || c.growLarge(p, len(payload)))
	if !c.appendPart(in, p, payload, more) {
		c.refusePartial(in, p, c.noMemoryOutcome(in, p, len(payload)), more)
		return
	}
	if !more {
		in.endPartial()
		m := c.b.addMessage()
		c.moveToMessage(p, m)
		c.parseMessage(m)
		if len(c.b.retained) > 0 && (c.partialBytes+pooledPartialSize > pooledPartialLimit || c.r.budget.Tight()) { // the next message needs a buffer
			c.routeBuffered()
			c.b.run()
			c.releaseRetained()
		}
		return
	}
	if p.sizeLimit > 0 {
		if len(p.buf) > p.sizeLimit {
			c.refusePartial(in, p, rejectTooLong(p.sizeLimit), true)
		}
		return
	}
	if staysWhole || p.awaitsBody(p.buf) || !p.isDueForParsing() {
		return
	}
	p.parsedLen = len(p.buf)
	p.parseWork += len(p.buf)
	m := &c.b.probe
	defer func() { *m = message{} }()
	*m = p.message(in)
	m.incomplete = true
	ready := c.parseSections(m, false)
	if ready && len(p.buf) < streamThreshold && !m.notes.Stream {
		p.parseWork = maxParseWork // no later frame can mark the message as a stream
		return                     // an invalid message is refused once it is complete (FC U02)
	}
	m.notes.Stream = m.notes.Stream || m.notes.StreamStripped // the message is streamed in any case, and its last router must not hold it
	switch {
	case !ready && len(p.buf) < maxMessageHeadSize:
		return
	case !ready:
		m.refusal = rejectLongHead
	case !in.anonymous && p.buf[0] != 0:
		m.refusal = nil // the payload has no sections; the router streams it as it is
	}
	m.lookUpForwarding()
	p.sizeLimit = m.bufferedSizeLimit()
	if p.sizeLimit > 0 {
		return
	}
	if x := m.fwd.exchange; x != nil && !p.forQueues && x.feedsQueue(c.r) {
		p.forQueues = true
		return
	}
	if x := m.fwd.exchange; x != nil && !new(exchangeWalk).readSubject(m) && len(p.buf) < maxMessageHeadSize {
		return
	}
	c.routeBuffered() // earlier messages of this link go first
	c.routePartial(p, m)
	c.b.run()
	c.freePartial(p)
}

// startRoutedStream buffers the frames of a message on a routed link until its header has arrived, and then starts to forward it
// (RT F59). It refuses a message that is malformed or whose delivery tag is too long.
func (c *connReader) startRoutedStream(in *inLink, p *partialDelivery, payload []byte, more bool) {
	if p.buf != nil {
		p.buf = append(p.buf, payload...)
		payload = p.buf
	}
	_, err := amqp.WalkMessage(payload, amqp.DepthHeader, !more)
	var refusal amqp.Raw
	switch {
	case len(p.tag) > amqp.MaxTag:
		refusal = rejectTag
	case err == amqp.ErrNeedMore && len(payload) < maxMessageHeadSize, err == nil && more && p.awaitsBody(payload):
		if p.buf == nil {
			p.buf, p.tag = append([]byte(nil), payload...), append([]byte{}, p.tag...)
		}
		return
	case err != nil && (!more || payload[0] == 0): // a payload with no sections is streamed as it is
		refusal = rejectInvalidMessage
	}
	c.routeBuffered() // earlier messages of this link go first
	m := p.message(in)
	m.payload, m.owned, m.incomplete, m.refusal = payload, p.buf != nil, more, refusal
	m.lookUpForwarding()
	c.routePartial(p, &m)
	p.buf, p.tag = nil, nil
}

// noMemoryOutcome returns the outcome for a message that has no space for n more bytes. If even an idle router would refuse the
// message, the outcome says so, because resending cannot help. Otherwise it counts a memory refusal.
func (c *connReader) noMemoryOutcome(in *inLink, p *partialDelivery, n int) amqp.Raw {
	outcome, size, limit := memoryRefusal(in), len(p.buf)+n, c.r.partialLimit(p)
	switch {
	case p.sizeLimit == 0 || !bytes.Equal(outcome, rejectNoMemory):
	case size > p.sizeLimit:
		return rejectTooLong(p.sizeLimit)
	case int64(size) > limit:
		return amqp.AppendRejected(nil, &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: fmt.Sprintf(
			"a message to this address is held until it is complete, and the router's messageMemory allows %d bytes for that", limit)})
	}
	c.r.countMemoryRefusal()
	return outcome
}

// bufferedSizeLimit returns the size limit of a message that must be complete before it is forwarded (RT F62), or 0 if it may be
// streamed.
func (m *message) bufferedSizeLimit() int {
	switch f := m.fwd; {
	case f.exchange != nil && f.exchange.needsWholeMessage():
		return maxBufferedMessageSize
	case m.in.control: // control messages have no streaming links
		return maxControlMessageSize
	case len(f.subs) > 0:
		return maxRequestSize
	case m.mustBeWhole():
		return maxBufferedMessageSize
	}
	return 0
}

var rejectLongHead = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{Condition: amqp.ErrCondDecodeError,
	Description: fmt.Sprintf("invalid message format: the sections that the router must read exceed %d bytes", maxMessageHeadSize)}))

// rejectTooLong returns the outcome for a message that exceeds its bufferedSizeLimit.
func rejectTooLong(limit int) amqp.Raw {
	return amqp.AppendRejected(nil, &amqp.Error{
		Condition:   amqp.ErrCondMessageSizeExceeded,
		Description: fmt.Sprintf("Message size exceeded: this address accepts at most %d bytes", limit)})
}

// refusePartial refuses a message that would take too much memory, and discards its remaining frames.
func (c *connReader) refusePartial(in *inLink, p *partialDelivery, outcome amqp.Raw, more bool) {
	c.routeBuffered() // earlier messages of this link go first
	m := p.message(in)
	m.incomplete, m.refusal = more, outcome
	m.lookUpForwarding()
	c.routePartial(p, &m)
	c.freePartial(p)
}

// routePartial registers a message of several frames, chooses its destinations, and sends them m, the part received so far. If it
// is refused or has no destination, its remaining frames are discarded and it is settled after the last.
func (c *connReader) routePartial(p *partialDelivery, m *message) {
	b, in := c.b, m.in
	c.checkCC(m)
	if c.tracing != nil {
		c.beginSpan(m)
	}
	s := c.lock()
	s.recordArrival(m, b)
	p.d, p.enlisted = m.d, m.enlisted
	in.noteZeroCredit(in.l.CreditOut(), b.now)
	s.unlock()
	if !m.incomplete {
		in.endPartial()
	}
	if c.messageLog != 0 {
		c.logMessage("Received", in.l.Name, in.source, string(in.targetAddress), m.payload, !m.incomplete)
	}
	legs := c.planLegs(m, nil)
	if m.span != nil {
		m.span.recordLegs(m, legs)
		defer m.span.unref()
	}
	p.kept = m.kept
	if m.held {
		p.copies, p.enlisted = []*stream{}, nil // it is not work of its transaction yet
		return
	}
	if m.state != nil {
		c.trackExternalWork(m, legs)
	}
	if len(legs) == 0 {
		c.countFailure(m)
		p.discard, p.failure = true, m.routingFailure()
		if !m.incomplete {
			c.finishDiscard(in, p, false)
		}
		return
	}
	if m.viaExchange && m.d != nil { // the sender gets the outcome after the last frame
		c.lock()
		m.d.deferSettlement(amqp.RoleReceiver, amqp.StateAccepted)
		c.unlock()
	}
	in.sess.streams.noteStart()
	c.sendCopies(m, legs, p)
}

// newStream creates the stream for one destination and adds it to p.copies. A stream to another router gets a dedicated link if
// possible, which replaces l.out, so that it blocks no other message (RT F60).
func (c *connReader) newStream(l *leg, p *partialDelivery) *stream {
	if l.out.needsStreamLink(l.a) {
		if own := l.out.conn.acquireStreamLink(l.out.neighbour); own != nil {
			l.out = own
		}
	}
	s := &stream{out: l.out, source: l.m.in.sess, multicast: l.a != nil && l.a.dist == Multicast, settled: l.m.settled, marked: l.m.notes.Stream}
	p.copies = append(p.copies, s)
	return s
}

// needsStreamLink reports whether a stream to address a gets a dedicated link instead of out (IR 1.8).
func (out *outLink) needsStreamLink(a *addressEntry) bool {
	offered := out.conn.remote.Load().offersStreamLinks
	if out.neighbour != nil {
		return offered || a.dist != Balanced
	}
	return offered && a != nil && out.conn.o.Role == RoleEdge
}

// continueStream forwards one more frame to each copy, or aborts the copies if t is aborted. The last frame ends the partial
// delivery and applies any deferred settlement.
func (c *connReader) continueStream(in *inLink, p *partialDelivery, t *amqp.Transfer, payload []byte) {
	b := c.b
	if t.Aborted {
		in.endPartial()
		c.abortStream(p)
		c.withdrawTransfer(p)
		if p.kept != nil {
			c.lock().abortKept(p, b)
			c.unlock()
		}
		c.forgetAborted(in, p)
		return
	}
	in.sess.streams.noteLength(p.size)
	if p.kept != nil {
		c.lock().keepFrame(p.kept, payload, !t.More)
		c.unlock()
	}
	for _, s := range p.copies {
		o := b.addTransfer(s.out.conn)
		*o = outTransfer{kind: transferChunk, out: s.out, stream: s, last: !t.More}
		o.parts[0] = payload
	}
	if !t.More {
		in.endPartial()
		c.applyDeferredSettlement(p) // before the receivers can see the end and answer
	}
}

// abortStream adds to the batch an abort for each copy of p.
func (c *connReader) abortStream(p *partialDelivery) {
	for _, s := range p.copies {
		o := c.b.addTransfer(s.out.conn)
		*o = outTransfer{kind: transferChunk, out: s.out, stream: s, aborted: true}
	}
}

// forgetAborted unregisters an aborted delivery and returns its credit.
func (c *connReader) forgetAborted(in *inLink, p *partialDelivery) {
	if p.d == nil {
		if p.copies == nil {
			c.b.returnCredit(in, false)
		}
		return // a presettled stream's credit is returned by the link that queued it
	}
	c.lock().endExternalWork(in.sess, p.id, c.b)
	if in.sess.in.Get(p.id) == p.d {
		in.removeUnsettled(p.d, nil)
	}
	delete(in.deferred, p.d)
	c.unlock()
	c.b.returnCredit(in, false)
}

// applyDeferredSettlement acts on a settlement that occurred while the message was still arriving (RT F57, F67). The sender's
// settlement unregisters the delivery, returns its credit and is passed on to the receivers. A receiver's is passed on to the
// sender.
func (c *connReader) applyDeferredSettlement(p *partialDelivery) {
	d := p.d
	if d == nil {
		return
	}
	s := c.lock()
	was := d.takeDeferred()
	d.arriving = false
	senderEnd := (was.senderSettled || p.settled) && !s.isAwaited(d)
	if senderEnd && d.in.sess.in.Get(d.id) == d {
		s.endBySender(d, was.state, c.b)
		if p.settled { // a later frame made it presettled
			d.in.counts.countPresettled(true, c.b.second)
		}
	}
	kept := d.kept
	c.unlock()
	switch {
	case senderEnd && !kept:
		if !was.receiverSettled {
			c.b.forwardSenderDisposition(d, was.state, true)
		}
		c.b.scheduleFlush(c.Conn)
	case was.receiverSettled:
		c.b.addInDisposition(d, was.state, true, false)
	}
}

// finishDiscard settles a discarded message after its last frame, according to p.failure. An aborted one is only unregistered, and
// its credit returned.
func (c *connReader) finishDiscard(in *inLink, p *partialDelivery, aborted bool) {
	if aborted {
		c.forgetAborted(in, p)
		return
	}
	if p.d != nil {
		c.lock()
		p.d.takeDeferred()
		p.d.arriving = false
		c.unlock()
	}
	c.settleUnroutable(in, p.d, p.failure)
}
