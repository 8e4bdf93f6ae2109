package router

import (
	"errors"
	"slices"

	"qdrouter/amqp"
	"qdrouter/router/internal/clientid"
	"qdrouter/router/internal/deflate"
	"qdrouter/router/internal/outbox"
)

// connReader holds the state that only the connection's reader goroutine may use.
//
// Messages that arrive together are forwarded together, because locking and writing to a destination for each message would cost
// more than everything else. Input runs the engine over all bytes read, while Transfer only collects the messages. routeBuffered
// then registers them and chooses their destinations, and runBatch visits each destination once. Follow does this early where
// routed links require it to preserve order.
type connReader struct {
	*Conn
	b            *batch
	failed       *amqp.Error
	closed       bool   // a close frame was received or sent
	ended        bool   // Done was called
	partialBytes int    // bytes held for incomplete messages
	more         bool   // the last transfer frame had the more flag
	round        uint32 // counts the calls of routeBuffered that had messages

	slot         readSlot
	borrowed     *[readBufferSize]byte // between BorrowBuffer and ReturnBuffer
	coalesce     bool                  // the shard was busy at BorrowBuffer
	joining      inPlaceMessage
	sparePartial *partialDelivery
	inflater     *deflate.Reader // nil until the peer sends a compressed block

	lastTurn       *attachTurn
	congestedBytes int // added to congested connections since the last wait

	tracing     *Tracing        // snapshot for the current read; nil = tracing is off
	disallowed  *Disallowed     // policy has ended the connection
	leavePolicy func()          // removes the connection from the policy's counts
	clientID    *clientid.Claim // set while the connection has a unique client id
}

// Begin prepares the connection for a burst of Input calls: it records the time of the read and applies changed trace settings. End
// must follow when the socket has no more data for now. Between the two, the reader holds buffers that an idle connection does not
// need.
func (c *Conn) Begin() {
	if c.in.b == nil {
		c.in.b = c.r.newBatch()
	} else {
		c.in.b.setTime(c.r.now())
	}
	c.lastRead.Store(c.in.b.now)
	c.in.tracing = c.r.tracing.Load()
	if want := c.trace.Load(); want != (c.out.eng.Trace != nil) {
		s := c.lock()
		s.eng.Trace = nil
		if want {
			s.eng.Trace = c.traceFrame
		}
		s.unlock()
	}
}

// End releases the buffers that Begin acquired.
func (c *Conn) End() {
	if c.in.b != nil {
		c.in.b.release()
		c.in.b = nil
	}
}

// Unfinished reports whether the most recent message is incomplete. Only the reader goroutine may call it.
func (c *Conn) Unfinished() bool { return c.in.more }

// ErrClosed is returned by Input after the peer's close frame.
var ErrClosed = errors.New("connection closed")

// emptyFrameSize is the size of a heartbeat frame, in bytes.
const emptyFrameSize = 8

// Input processes the complete frames at the start of buf, forwards their messages, and returns their total size. It does not
// retain buf. The error is ErrClosed or an *amqp.Error. After an error the caller must stop reading; the router sends any close
// frame and then cuts the socket.
func (c *Conn) Input(buf []byte) (n int, err error) {
	if !c.o.Role.OfRouters() {
		return c.inputFrames(buf)
	}
	n, err = c.inputFromRouter(buf)
	c.unmetered.Add(int64(n))
	return n, err
}

// inputFrames is Input for bytes that are not compressed.
func (c *Conn) inputFrames(buf []byte) (n int, err error) {
	c.in.b.writes = c.in.writePolicy()
	c.parsing.Store(true)
	n, err = c.out.eng.Input(buf)
	c.in.leaveReadBuffer()
	if n > emptyFrameSize {
		c.lastNonEmptyRead.Store(c.in.b.now)
	}
	c.in.notePartialFrame(len(buf)-n, n > 0)
	c.in.routeBuffered()
	c.parsing.Store(false)
	c.in.runBatch()
	c.in.releaseRetained()
	if len(c.in.b.links) > 0 {
		c.in.renewWindows()
	}
	c.in.awaitCongested()
	c.in.b.writes = writeAtOnce
	c.in.b.arena = c.in.b.arena[:0] // the rewritten annotations have been sent or copied
	if err != nil {
		e, ok := err.(*amqp.Error)
		if !ok {
			e = &amqp.Error{Condition: amqp.ErrCondInternalError, Description: err.Error()}
		}
		if c.out.eng.Beyond {
			c.in.noteSessionDenied(e)
		}
		c.in.fail(e)
		return n, e
	}
	if c.in.closed {
		return n, ErrClosed
	}
	return n, nil
}

// runBatch performs the work and the core events that this read has caused. Events go first, so that the core's replies share the
// same writes. It loops because running the batch can add events, which the core must see only after that work.
func (c *connReader) runBatch() {
	if slices.ContainsFunc(c.b.events, c.mayDetachProxy) && c.b.hasWork() {
		c.b.run()
	}
	for {
		if len(c.b.events) > 0 {
			inTurns := c.b.hasLostManyLinks()
			if c.b.detachPending || inTurns { // the reader is about to wait for the core
				c.shard.gate.yield(&c.slot)
			}
			c.paceAttaches()
			c.b.writes = writeAtOnce // the core may have output for other routers
			if inTurns {
				c.r.submitInTurns(c.b)
			} else {
				c.r.submitEvents(c.b)
			}
		}
		c.b.run()
		if len(c.b.events) == 0 {
			return
		}
	}
}

// mayDetachProxy reports whether ev ends a consumer at an edge router. The outcomes of its deliveries must then precede the event, which
// may detach the proxy link that they came from (EDGE 3.10).
func (c *connReader) mayDetachProxy(ev event) bool {
	return c.r.opts.Mode == Edge && (ev.kind == eventDetach || ev.kind == eventLost) && ev.link.out != nil && c.o.Role != RoleEdge
}

// notePartialFrame records when the incomplete frame at the end of the input started. rest is its size so far. first reports that
// complete frames preceded it, so it started in this read.
func (c *connReader) notePartialFrame(rest int, first bool) {
	since := c.partialFrameSince.Load()
	switch {
	case rest == 0 && since != 0:
		c.partialFrameSince.Store(0)
	case rest > 0 && (first || since == 0):
		c.partialFrameSince.Store(c.b.now)
	}
}

// Fail closes the connection and sends the peer an error from the layer below the AMQP engine. Only the reader goroutine may call
// it.
func (c *Conn) Fail(e *amqp.Error) {
	c.Begin()
	c.in.fail(e)
	c.End()
}

// fail records e, sends it to the peer in a close frame, and has the socket cut once that is written.
func (c *connReader) fail(e *amqp.Error) {
	c.failed = e
	s := c.lock()
	s.eng.Close(e)
	s.cutAfterFlush = true
	s.flushAndUnlock(c.b)
	c.b.run()
}

// frameHandler implements the callbacks through which the AMQP engine passes frames to the router.
type frameHandler struct{ *Conn }

func (e frameHandler) Lock()   { e.mu.Lock() }
func (e frameHandler) Unlock() { e.mu.Unlock() }

// Flush routes the messages read so far. It does not write if only replies are pending.
func (e frameHandler) Flush() {
	e.in.routeBuffered()
	if e.in.b.hasWork() {
		e.in.b.run()
	}
}

// Follow makes the next frame follow everything that preceded it on routed links: buffered complete messages, and detaches, which
// the core forwards.
func (e frameHandler) Follow(*amqp.Session) {
	b := e.in.b
	if b.hasRoutedMessages {
		e.in.routeBuffered()
	}
	if b.detachPending {
		b.run() // work from before the detach goes first
		if len(b.events) > 0 {
			e.in.runBatch()
		}
		b.detachPending = false
	}
}

// maxBatchMessages limits the messages that are parsed before they are routed.
const maxBatchMessages = 1024

// Transfer handles one transfer frame. It adds a single-frame message to the batch for routeBuffered, passes other frames to
// handlePartialFrame, and refuses a message that exceeds the link's size limit. It returns an error only if the link is not
// attached. It runs on the reader goroutine, without the lock.
func (e frameHandler) Transfer(l *amqp.Link, t *amqp.Transfer, payload []byte) *amqp.Error {
	c := e.Conn
	in, ok := l.Owner.(*inLink)
	if !ok {
		return &amqp.Error{Condition: amqp.ErrCondIllegalState, Description: "transfer on a link that is not attached"}
	}
	c.in.more = t.More
	in.sess.frameSize += (len(payload) - in.sess.frameSize) >> 3
	if p := in.partial; len(payload) > in.sizeLimit || (p != nil && p.size+len(payload) > in.sizeLimit) {
		c.in.refuseOversized(in, t)
		return nil
	}
	if !in.listed {
		in.listed = true
		c.in.b.links = append(c.in.b.links, in)
	}
	p := in.partial
	tag := t.DeliveryTag
	if in.pair == nil && (!in.keepsTags || len(tag) > amqp.MaxTag) {
		tag = nil
	} else if in.pair != nil && tag == nil {
		tag = []byte{} // forward the sender's tag even if it is empty (RT F86)
	}
	if in.pair != nil {
		if c.in.b.detachPending || p != nil || t.More {
			e.Follow(l.Session)
		}
		c.in.b.hasRoutedMessages = true
	}
	if p == nil {
		state, _ := relayedState(t.State) // RT F72, F73
		if in.fromRouter {
			in.owedCredit++
		} else if in.toQueues {
			in.tag = append(in.tag[:0], t.DeliveryTag[:min(len(t.DeliveryTag), amqp.MaxTag)]...)
		}
		if t.Aborted {
			c.in.b.refundAborted(in)
			return nil
		}
		if !t.More {
			m := c.in.b.addMessage()
			m.in, m.id, m.settled = in, amqp.Serial(t.DeliveryID.V), t.Settled.V
			m.format, m.state, m.payload, m.tag = t.MessageFormat.V, state, payload, tag
			c.in.parseMessage(m)
			if in.routingError != nil {
				c.in.failAnonymous(in, t)
			}
			return nil
		}
		if in.keepsTags {
			tag = slices.Clone(tag)
		}
		p = c.in.newPartial()
		*p = partialDelivery{in: in, startedAt: c.in.b.now, id: amqp.Serial(t.DeliveryID.V), format: t.MessageFormat.V, state: state, tag: tag}
		in.beginPartial(p)
	}
	c.in.handlePartialFrame(in, p, t, payload)
	if in.routingError != nil && in.partial == nil {
		c.in.failAnonymous(in, t)
	}
	return nil
}

// routeBuffered routes the messages collected so far. It first registers all unsettled ones under one lock, so that no disposition
// can arrive for an unregistered delivery.
func (c *connReader) routeBuffered() {
	b := c.b
	if len(b.messages) == 0 {
		return
	}
	s, direct := c.lock(), false
	for i := range b.messages {
		m := &b.messages[i]
		m.lookUpForwarding()
		m.in.inRead++
		m.in.window.bytesInRead += int32(len(m.payload))
		s.recordArrival(m, b)
		if m.via != nil {
			m.via.inBatch++
			direct = true
		}
	}
	for i := 0; direct && i < len(b.messages); i++ {
		if x := b.messages[i].via; x != nil {
			x.inBatch = 0
		}
	}
	c.round++
	for _, in := range b.links {
		s.noteArrivals(in, b)
		in.noteZeroCredit(in.l.CreditOut(), b.now)
		if in.direct != nil && in.l.Overdrawn() { // a peer that mistakes revoked credit for unlimited credit needs a flow
			s.updateCredit(in)
			b.scheduleFlush(c.Conn)
		}
	}
	s.unlock()
	for i := range b.messages {
		m := &b.messages[i]
		c.routeMessage(m)
		if m.span != nil {
			m.span.unref()
		}
	}
	for _, in := range b.links {
		in.inRead = 0
		in.runLeft, in.balanced = 0, 0
		in.runTo, in.runAddr, in.runInFlight = nil, nil, nil
	}
	b.flushDrained()
	clear(b.messages)
	clear(b.legs)
	b.messages, b.legs, b.hasRoutedMessages = b.messages[:0], b.legs[:0], false
}

// recordArrival counts a message that has arrived or started to arrive, and assigns its broker link if it needs one. For an
// unsettled message it sets m.d and registers that delivery in its session and link, which must happen before any copy is sent.
func (c *lockedConn) recordArrival(m *message, b *batch) {
	in := m.in
	c.counts.LastDelivery = b.now
	in.counts.Deliveries++
	if m.ccRefusal != nil && m.mayReachCCBroker() {
		m.refusal, m.fwd = m.ccRefusal, noForwarding
	}
	var buffer *outbox.Buffer
	if in.direct != nil || m.route != nil || m.state != nil {
		buffer = c.assignBrokerLink(m, b)
	}
	if m.state != nil && c.transactions != nil {
		c.admitExternalWork(m)
	}
	if m.settled {
		in.counts.countPresettled(m.hasConsumer(), b.second)
	} else {
		c.registerDelivery(m, b)
	}
	if buffer != nil {
		c.keep(buffer, m, b)
	}
}

func (c *lockedConn) newDelivery(m *message, b *batch) (d *delivery) {
	if n := len(c.freeDeliveries); n > 0 {
		d = c.freeDeliveries[n-1]
		c.freeDeliveries = c.freeDeliveries[:n-1]
	} else {
		d = new(delivery)
	}
	d.in, d.id, d.arrivedAt = m.in, m.id, b.second
	d.arriving = m.incomplete
	return d
}

func (c *lockedConn) registerDelivery(m *message, b *batch) {
	in, d := m.in, c.newDelivery(m, b)
	d.prev = in.last
	if d.prev == nil {
		in.first = d
	} else {
		d.prev.next = d
	}
	in.last, m.d = d, d
	if m.span != nil {
		c.attachSpan(d, m.span)
	}
	in.counts.Unsettled++
	in.sess.inDispositionCache.invalidate(d.id)
	in.sess.in.Put(d.id, d)
}
