package router

import (
	"errors"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/base/bufpool"
	"qdrouter/internal/tap"
	"qdrouter/router/internal/clientid"
	"qdrouter/router/internal/deflate"
	"qdrouter/router/internal/heads"
	"qdrouter/router/internal/outbox"
)

// connReader holds the state that only the connection's reader goroutine may use.
//
// Messages that arrive together are forwarded together, because locking and writing to a
// destination for each message would cost more than everything else. Input runs the engine over all
// bytes read, while Transfer only collects the messages. routeBuffered then registers them and
// chooses their destinations, and runBatch visits each destination once. Where routed links need
// the order of frames preserved, Follow takes these steps before the end of the read.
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
	borrowed     *[readBufferSize]byte // the read buffer, between BorrowBuffer and ReturnBuffer
	small        *bufpool.Buffer       // replaces borrowed while the reader reads little at a time
	coalesce     bool                  // many connections were active at BorrowBuffer, so small writes may be combined
	joining      inPlaceMessage
	sparePartial *partialDelivery
	inflater     *deflate.Reader // decompresses the input; nil until the peer sends a compressed block
	expander     *heads.Decoder  // restores shortened frames; nil unless the peer shortens them

	lastAttachTurn *attachTurn
	congestedBytes int       // output that this reader has added to congested connections since it last waited
	withoutUplink  linkDrops // presettled messages that were dropped for lack of an uplink, and are not yet reported

	tracing     *Tracing        // the tracing settings for the current read; nil = tracing is off
	taps        []*tap.Tap      // the taps that are open during the current read
	disallowed  *Disallowed     // why policy has ended the connection, or nil
	leavePolicy func()          // removes the connection from the policy's counts
	clientID    *clientid.Claim // reserves the connection's unique client id; nil if it has none
}

// Begin prepares the connection for a burst of Input calls: it records the time of the read and
// applies changed trace settings. End must follow when the socket has no more data for now. Between
// the two, the reader holds buffers that an idle connection does not need.
func (c *Conn) Begin() {
	if c.reader.b == nil {
		c.reader.b = c.r.newBatch()
	} else {
		c.reader.b.setTime(c.r.now())
	}
	c.lastRead.Store(c.reader.b.now)
	c.reader.tracing, c.reader.taps = c.r.tracing.Load(), c.r.taps.All()
	if want := c.trace.Load(); want != (c.locked.eng.Trace != nil) {
		lc := c.lock()
		lc.eng.Trace = nil
		if want {
			lc.eng.Trace = c.traceFrame
		}
		lc.unlock()
	}
}

// End releases the buffers that Begin acquired.
func (c *Conn) End() {
	if c.reader.b != nil {
		c.reader.b.release()
		c.reader.b = nil
	}
}

// Unfinished reports whether the most recent message is incomplete. Only the reader goroutine may
// call it.
func (c *Conn) Unfinished() bool { return c.reader.more }

// ErrClosed is returned by Input after the peer's close frame.
var ErrClosed = errors.New("connection closed")

// emptyFrameSize is the size of a heartbeat frame, in bytes.
const emptyFrameSize = 8

// Input processes the complete frames at the start of buf, forwards their messages, and returns
// their total size. It does not retain buf. The error is ErrClosed or an *amqp.Error. After an
// error the caller must stop reading; the router sends any close frame and then closes the socket.
func (c *Conn) Input(buf []byte) (n int, err error) {
	if !c.opts.Role.OfRouters() {
		return c.inputFrames(buf)
	}
	n, err = c.inputFromRouter(buf)
	c.unmetered.Add(int64(n))
	return n, err
}

// inputFrames processes the complete, uncompressed frames at the start of buf, and returns their
// total size. Its errors are those of Input.
func (c *Conn) inputFrames(buf []byte) (n int, err error) {
	c.reader.b.writes = c.reader.writePolicy()
	c.reader.b.nonce = 0
	c.parsing.Store(true)
	n, err = c.locked.eng.Input(buf)
	c.reader.leaveReadBuffer()
	if n > emptyFrameSize {
		c.lastNonEmptyRead.Store(c.reader.b.now)
	}
	c.reader.notePartialFrame(len(buf)-n, n > 0)
	c.reader.routeBuffered()
	c.parsing.Store(false)
	c.reader.runBatch()
	c.reader.releaseRetained()
	if len(c.reader.b.links) > 0 {
		c.reader.renewWindows()
	}
	c.reader.awaitCongested()
	c.reader.b.writes = writeAtOnce
	c.reader.b.arena = c.reader.b.arena[:0] // the rewritten annotations have been sent or copied
	if err != nil {
		e, ok := err.(*amqp.Error)
		if !ok {
			e = &amqp.Error{Condition: amqp.ErrCondInternalError, Description: err.Error()}
		}
		if c.locked.eng.Beyond {
			c.reader.noteSessionDenied(e)
		}
		c.reader.fail(e)
		return n, e
	}
	if c.reader.closed {
		return n, ErrClosed
	}
	return n, nil
}

// runBatch performs the work and the core events that this read has caused. Events go first, so
// that the core's replies share the same writes. It loops because running the batch can add events,
// which the core must see only after that work.
func (cr *connReader) runBatch() {
	if cr.withoutUplink.count > 0 {
		cr.reportWithoutUplink()
	}
	cr.awaitMemory()
	if slices.ContainsFunc(cr.b.events, cr.mayDetachProxy) && cr.b.hasWork() {
		cr.b.run()
	}
	for {
		if len(cr.b.events) > 0 {
			inTurns := cr.b.hasLostManyLinks()
			if cr.b.detachPending || inTurns { // the reader is about to wait for the core
				cr.shard.gate.yield(&cr.slot)
			}
			cr.paceAttaches()
			cr.b.writes = writeAtOnce // the core may have output for other routers
			if inTurns {
				cr.r.submitInPortions(cr.b)
			} else {
				cr.r.submitEvents(cr.b)
			}
		}
		cr.b.run()
		if len(cr.b.events) == 0 {
			return
		}
	}
}

// mayDetachProxy reports whether ev ends a consumer at an edge router. The outcomes of its
// deliveries must then precede the event, which may detach the link on which they arrived from the
// interior router (EDGE 3.10).
func (cr *connReader) mayDetachProxy(ev event) bool {
	return cr.r.opts.Mode == Edge && ev.endsOutLink() && cr.opts.Role != RoleEdge
}

// endsOutLink reports whether the event is the detach or loss of an outgoing link.
func (ev *event) endsOutLink() bool {
	return (ev.kind == eventDetach || ev.kind == eventLost) && ev.link.out != nil
}

// notePartialFrame records when the incomplete frame at the end of the input started. rest is its
// size so far. first reports that complete frames preceded it, so it started in this read.
func (cr *connReader) notePartialFrame(rest int, first bool) {
	since := cr.partialFrameSince.Load()
	switch {
	case rest == 0 && since != 0:
		cr.partialFrameSince.Store(0)
	case rest > 0 && (first || since == 0):
		cr.partialFrameSince.Store(cr.b.now)
	}
}

// Fail closes the connection and sends the peer an error from the layer below the AMQP engine. Only
// the reader goroutine may call it.
func (c *Conn) Fail(e *amqp.Error) {
	c.Begin()
	c.reader.fail(e)
	c.End()
}

// fail records e, sends it to the peer in a close frame, and closes the socket once the frame is
// written.
func (cr *connReader) fail(e *amqp.Error) {
	cr.failed = e
	lc := cr.lock()
	lc.eng.Close(e)
	lc.cutAfterFlush = true
	lc.flushAndUnlock(cr.b)
	cr.b.run()
}

// frameHandler implements the callbacks through which the AMQP engine passes frames to the router.
type frameHandler struct{ *Conn }

func (fh frameHandler) Lock()   { fh.mu.Lock() }
func (fh frameHandler) Unlock() { fh.mu.Unlock() }

// Flush routes the messages read so far. It does not write if only replies are pending.
func (fh frameHandler) Flush() {
	fh.reader.routeBuffered()
	if fh.reader.b.hasWork() {
		fh.reader.deliver()
	}
}

// Follow preserves the order of frames on routed links. Before the next frame is handled, it routes
// the buffered messages of routed links and lets the core forward any pending detach.
func (fh frameHandler) Follow(*amqp.Session) {
	b := fh.reader.b
	if b.hasRoutedMessages {
		fh.reader.routeBuffered()
	}
	if b.detachPending {
		fh.reader.deliver() // work from before the detach goes first
		if len(b.events) > 0 {
			fh.reader.runBatch()
		}
		b.detachPending = false
	}
}

// maxBatchMessages limits the messages that are parsed before they are routed.
const maxBatchMessages = 1024

// Transfer handles one transfer frame. It adds a single-frame message to the batch for
// routeBuffered, passes other frames to handlePartialFrame, and refuses a message that exceeds the
// link's size limit. It returns an error only if the link is not attached. It runs on the reader
// goroutine, without the lock.
func (fh frameHandler) Transfer(l *amqp.Link, t *amqp.Transfer, payload []byte) *amqp.Error {
	c := fh.Conn
	in, ok := l.Owner.(*inLink)
	if !ok {
		return &amqp.Error{Condition: amqp.ErrCondIllegalState, Description: "transfer on a link that is not attached"}
	}
	c.reader.more = t.More
	in.sess.frameSize += (len(payload) - in.sess.frameSize) >> 3
	if p := in.partial; len(payload) > in.sizeLimit || (p != nil && p.size+len(payload) > in.sizeLimit) {
		c.reader.refuseOversized(in, t)
		return nil
	}
	if !in.listed {
		in.listed = true
		c.reader.b.links = append(c.reader.b.links, in)
	}
	p := in.partial
	tag := t.DeliveryTag
	if !in.isRouted() && (!in.keepsTags || len(tag) > amqp.MaxTag) {
		tag = nil
	} else if in.isRouted() && tag == nil {
		tag = []byte{} // forward the sender's tag even if it is empty (RT F86)
	}
	if in.isRouted() {
		if c.reader.b.detachPending || p != nil || t.More {
			fh.Follow(l.Session)
		}
		c.reader.b.hasRoutedMessages = true
	}
	if p == nil {
		state, _ := relayedState(t.State) // the transfer's state is forwarded with the message (RT F72, F73)
		if in.fromRouter {
			in.owedCredit++
		} else if in.toQueues {
			in.tag = append(in.tag[:0], t.DeliveryTag[:min(len(t.DeliveryTag), amqp.MaxTag)]...)
		}
		tracked := in.isTracked(t)
		if t.Aborted {
			c.reader.b.refundAborted(in)
			if tracked {
				c.reader.b.settleTracked(in, amqp.Serial(t.DeliveryID.V))
			}
			return nil
		}
		if !t.More {
			m := c.reader.b.addMessage()
			m.in = in
			m.id = amqp.Serial(t.DeliveryID.V)
			m.settled = t.Settled.V || tracked
			m.tracked = tracked
			m.relayedSender = in.senderInTag(t)
			m.format = t.MessageFormat.V
			m.state = state
			m.payload = payload
			m.tag = tag
			c.reader.parseMessage(m)
			if in.routingError != nil {
				c.reader.failAnonymous(in, t)
			}
			return nil
		}
		if in.keepsTags {
			tag = slices.Clone(tag)
		}
		p = c.reader.newPartial()
		*p = partialDelivery{in: in, startedAt: c.reader.b.now, id: amqp.Serial(t.DeliveryID.V), format: t.MessageFormat.V, state: state, tag: tag, tracked: tracked}
		p.relayedSender = in.senderInTag(t)
		in.beginPartial(p)
	}
	c.reader.handlePartialFrame(in, p, t, payload)
	if in.routingError != nil && in.partial == nil {
		c.reader.failAnonymous(in, t)
	}
	return nil
}

// routeBuffered routes the messages collected so far. It first registers all unsettled ones under
// one lock, so that no disposition can arrive for an unregistered delivery.
func (cr *connReader) routeBuffered() {
	b := cr.b
	if len(b.messages) == 0 {
		return
	}
	if cr.mayWaitForMemory() {
		cr.awaitOutbox(b.messages...)
	}
	lc, usesQueues := cr.lock(), false
	for i := range b.messages {
		m := &b.messages[i]
		m.lookUpForwarding()
		m.in.inRead++
		m.in.window.bytesInRead += int32(len(m.payload))
		lc.recordArrival(m, b)
		if m.via != nil {
			m.via.inBatch++
			usesQueues = true
		}
	}
	for i := 0; usesQueues && i < len(b.messages); i++ {
		if bl := b.messages[i].via; bl != nil {
			bl.inBatch = 0
		}
	}
	cr.round++
	for _, in := range b.links {
		lc.noteArrivals(in, b)
		in.noteZeroCredit(in.amqp.CreditOut(), b.now)
		if in.usesQueue() && in.amqp.Overdrawn() { // a peer that mistakes revoked credit for unlimited credit needs a flow
			lc.updateCredit(in)
			b.scheduleFlush(cr.Conn)
		}
	}
	lc.unlock()
	for i := range b.messages {
		m := &b.messages[i]
		cr.routeMessage(m)
		b.endTracking(m)
		if m.span != nil {
			m.span.unref()
		}
	}
	for _, in := range b.links {
		cr.beginFlight(in)
		in.inRead = 0
		in.runLeft = 0
		in.balanced = 0
		in.runTo = nil
		in.runAddr = nil
		in.runInFlight = nil
	}
	b.flushDrained()
	clear(b.messages)
	clear(b.legs)
	b.messages = b.messages[:0]
	b.legs = b.legs[:0]
	b.hasRoutedMessages = false
}

// recordArrival counts a message that has arrived or started to arrive, and chooses the link to its
// queue's broker if it needs one. For an unsettled message it sets m.d and registers that delivery
// in its session and link, which must happen before any copy is sent.
func (lc *lockedConn) recordArrival(m *message, b *batch) {
	in := m.in
	lc.counts.LastDelivery = b.now
	in.counts.Deliveries++
	if m.ccRefusal != nil && m.mayReachCCBroker() {
		m.refusal = m.ccRefusal
		m.fwd = noForwarding
	}
	var buffer *outbox.Buffer
	if in.usesQueue() || m.route != nil || m.state != nil {
		buffer = lc.assignBrokerLink(m, b)
	}
	if m.state != nil && lc.transactions != nil {
		lc.admitExternalWork(m)
	}
	if m.settled {
		in.counts.countPresettled(m.hasConsumer(), b.second)
	} else {
		lc.registerDelivery(m, b)
	}
	if buffer != nil {
		lc.keep(buffer, m, b)
	}
}

// newDelivery returns an unregistered delivery for m, from the free list if possible.
func (lc *lockedConn) newDelivery(m *message, b *batch) (d *delivery) {
	if n := len(lc.freeDeliveries); n > 0 {
		d = lc.freeDeliveries[n-1]
		lc.freeDeliveries = lc.freeDeliveries[:n-1]
	} else {
		d = new(delivery)
	}
	d.in = m.in
	d.id = m.id
	d.arrivedAt = b.second
	d.arriving = m.incomplete
	return d
}

// registerDelivery sets m.d to a new delivery, and adds it to the unsettled deliveries of its link
// and session.
func (lc *lockedConn) registerDelivery(m *message, b *batch) {
	in, d := m.in, lc.newDelivery(m, b)
	d.prev = in.last
	if d.prev == nil {
		in.first = d
	} else {
		d.prev.next = d
	}
	in.last = d
	m.d = d
	if m.span != nil {
		lc.attachSpan(d, m.span)
	}
	in.counts.Unsettled++
	in.sess.inDispositionCache.invalidate(d.id)
	in.sess.in.Put(d.id, d)
}
