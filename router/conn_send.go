package router

import (
	"fmt"
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/router/internal/deflate"
	"qdrouter/router/internal/external"
	"qdrouter/router/internal/gate"
	"qdrouter/router/internal/heads"
	"qdrouter/router/internal/meter"
	"qdrouter/router/internal/outbox"
)

// lockedConn holds the state that the connection's lock guards. Conn.lock returns it.
//
// A goroutine that has output for the peer sends it directly, so no other goroutine needs to be
// woken. It calls lock, then ensureOutputBuffer, encodes with transmit or a similar method, and
// ends with flushAndUnlock. A goroutine that ends with unlock instead must call batch.scheduleFlush
// if it has produced output.
type lockedConn struct {
	*Conn
	eng               *amqp.Conn // the AMQP engine
	counts            ConnectionCounts
	spare             []byte                     // the output buffer not in use
	boxes             []*[]byte                  // spare slice pointers, so that returning a buffer to the pool allocates nothing
	writing           bool                       // a goroutine is writing a buffer taken from eng.Out
	flushDue          bool                       // the connection is queued for a delayed, combined write
	writingBytes      int                        // size of the buffer being written
	pendingSeen       int                        // the bytes of eng.Pending() that noteCongestion has counted, or that had a fair turn
	output            settledOutput              // the messages in the buffers that nobody would send again
	outputCharged     int                        // bytes of output charged to the account
	queuedBytes       int64                      // bytes in the queues of all outgoing links
	dead              bool                       // the socket accepts no more output
	cutAfterFlush     bool                       // close the socket once all output is written
	hasConsumed       bool                       // the client has had a message whose acknowledgement a broker confirms
	deliveredAt       int64                      // when the router last sent the peer a message; 0 = never
	trackedCount      int                        // the presettled messages that the peer router has yet to settle
	lastTag           uint64                     // the last delivery tag generated
	boundary          *external.Boundary         // filters states for an external broker; nil unless the role is route-container
	heldAcks          *external.HeldAcks[sendID] // transactional acknowledgements held until the commit; nil unless the peer is Artemis
	pausedReleases    []inDisposition            // the releases of a shared autolink's messages that wait for returnPause
	freeDeliveries    []*delivery
	spans             map[*delivery]*Span // trace spans of unsettled incoming deliveries
	blockedLinks      []*outLink          // links whose queue waits for output space or session window
	blockedSpare      []*outLink          // an empty slice, swapped with blockedLinks to avoid allocation
	routes            routedOutput
	enlisted          map[enlistmentKey]*enlistment // queued transactional deliveries that a commit must not overtake
	lostWork          map[*Conn]*lostWork           // transactions whose deliveries were dropped here, by client connection
	readyCommits      []*outLink                    // links to coordinators whose commit no longer has to wait
	sessionsOfClasses *ownSessions                  // nil until lockedConn.ownSessions is called
	streams           streamLinks                   // the pool of streaming links to another router
	peerLinks         gate.Links                    // the peer's links that count towards its limits
	leaving           bool                          // the router has started to close the connection gracefully
	creditStopped     bool                          // the peer's senders get no more credit
	peerStopped       bool                          // the peer is a router, and has closed the connection because it shuts down
	rejectsDrain      bool                          // the peer ended a session when asked to drain a link
	slow              slowWatch
	cause             clientrule.Cause // why the links end: CutOff once another connection took this live client's id
	// edgeSettlesFirst is set if the peer is an edge router that settles deliveries before it
	// closes the link on which it receives for an address's consumers (EDGE 3.10).
	edgeSettlesFirst bool
	writeDone        chan struct{} // closed when the current write ends; nil if no goroutine waits

	interceptors interceptors
	deflater     *deflate.Writer // compresses output; nil without compression; used by the goroutine that is writing
	shortener    *heads.Encoder  // shortens output; nil unless the peer has agreed; used by the goroutine that is writing
	omitted      int             // the bytes that shortener has taken off the buffer that is being written

	// Fair queueing, round-trip timing and usage metering. All are nil unless the peer is a router.
	fair  *fairOutput
	probe *tripProbe
	meter *meter.Meter[meteredUser]

	brokerSessions map[*session]*session // the sessions of broker links, by the client session that each serves
	backlogs       map[string]*backlog   // the memory queued on senders' broker links, by tenant or user
	outboxes       outbox.Client
	transactions   *connTransactions // the peer's open transactions; nil until the peer uses a transaction
}

// lock locks the connection and returns the guarded state. A goroutine holds at most one
// connection's lock at a time.
func (c *Conn) lock() *lockedConn {
	c.mu.Lock()
	return &c.locked
}

func (c *Conn) unlock() { c.mu.Unlock() }

// flushAndUnlock writes the output, unless another goroutine is already writing, and unlocks. A new
// goroutine writes what the socket does not accept at once. Freed space is filled from the link
// queues; the work that this causes on other connections is added to b. A write error or too much
// unread output closes the socket.
func (lc *lockedConn) flushAndUnlock(b *batch) {
	if lc.writing || lc.dead {
		cut := lc.writing && !lc.checkOutputLimit()
		lc.noteCongestion(b)
		lc.unlock()
		if cut {
			lc.wire.Cut()
		}
		return
	}
	for {
		lc.eng.Prepare()
		out, urgent := lc.eng.Out, len(lc.eng.Urgent) > 0
		if urgent { // urgent frames were added during the previous write
			out = lc.eng.Urgent
			lc.eng.Urgent = nil
		}
		if len(out) == 0 {
			cut := lc.cutAfterFlush
			if out != nil {
				lc.eng.Out = nil
				lc.putBuffer(out)
			}
			if lc.spare != nil {
				lc.putBuffer(lc.spare)
				lc.spare = nil
			}
			lc.unlock()
			if cut {
				lc.wire.Cut()
			}
			return
		}
		if !urgent {
			lc.eng.Out = lc.spare
			lc.spare = nil
			lc.eng.OutTaken()
			lc.output.taken = lc.output.encoded
			lc.pendingSeen = 0
			if lc.fair != nil {
				lc.fair.owed = 0
			}
		}
		lc.writing = true
		lc.writingBytes = len(out)
		sink := lc.nextSink(b.now)
		lc.unlock()
		if !urgent {
			out = lc.shorten(out)
		}
		size := len(out)
		out, n, err := lc.tryWrite(sink, out)
		if err == nil && n < len(out) {
			lc.r.writers.Add(1)
			go lc.writeBlocking(sink, out, n, lc.opts.Role.OfRouters() && !urgent)
			return
		}
		lc.lastWrite.Store(b.now)
		lc.lock()
		lc.endWrite()
		if err != nil {
			lc.dead = true
			lc.unlock()
			lc.wire.Cut()
			return
		}
		if !urgent {
			lc.eng.OutWritten()
		}
		lc.reuseBuffer(out)
		lc.refill(size, 0, b)
	}
}

// An exchanger is a Wire that may take a whole buffer, in exchange for an empty one.
type exchanger interface {
	TryExchange(p []byte) (empty []byte, ok bool)
}

// tryWrite writes as much of p as possible without blocking. The caller continues with buf[n:]. buf is
// p, or an empty buffer if the pipe to an embedded broker has taken p itself.
func (c *Conn) tryWrite(sink deflate.Sink, p []byte) (buf []byte, n int, err error) {
	if c.opts.Broker != "" {
		if x, can := sink.(exchanger); can {
			if empty, ok := x.TryExchange(p); ok {
				return empty, 0, nil
			}
		}
	}
	n, err = sink.TryWrite(p)
	return p, n, err
}

// refill encodes waiting transfers into the output space that a write has freed. written is the
// size of the write, and waited is how long it blocked.
func (lc *lockedConn) refill(written int, waited time.Duration, b *batch) {
	lc.output.written, lc.writingBytes = lc.output.taken, 0
	if lc.fair != nil {
		written = lc.wireSize(written)
		lc.fair.batch.Wrote(written+lc.omitted, waited) // the batch limits the frames before they are shortened
		lc.omitted = 0
		lc.meterBytes(written, b.now)
		lc.fair.batch.Age(b.now)
		lc.slow.writtenAt = b.now
	}
	if len(lc.blockedLinks)+len(lc.readyCommits)+len(lc.routes.lanes) > 0 {
		lc.resumeBlockedLinks(b)
	}
	if lc.fair != nil {
		lc.giveFairTurns(b)
	}
}

// reuseBuffer keeps a fully written buffer for later output.
func (lc *lockedConn) reuseBuffer(out []byte) {
	switch {
	case lc.eng.Out == nil:
		lc.eng.Out = out[:0]
	case lc.spare == nil:
		lc.spare = out[:0]
	default:
		lc.putBuffer(out)
	}
}

// writeBlocking is the writer goroutine. It writes out[n:], which the socket did not accept at
// once, and then flushes later output. If pieces is set, urgent frames are interleaved with out. A
// write error closes the socket.
func (c *Conn) writeBlocking(sink deflate.Sink, out []byte, n int, pieces bool) {
	defer c.r.writers.Done()
	var err error
	began := c.r.now()
	if pieces {
		err = c.writePieces(sink, out, n)
	} else {
		_, err = sink.Write(out[n:])
	}
	b := c.r.newBatch()
	c.lastWrite.Store(b.now)
	lc := c.lock()
	if err != nil {
		lc.endWrite()
		lc.dead = true
		lc.unlock()
		c.wire.Cut()
	} else {
		lc.reuseBuffer(out)
		if pieces {
			lc.eng.OutWritten()
		}
		lc.refill(len(out), time.Duration(b.now-began), b) // writing is still set, so urgent frames go first
		if pieces {
			lc.eng.PrepareUrgent()
		}
		lc.endWrite()
		lc.flushAndUnlock(b)
	}
	b.finish()
}

// writePieceSize is the number of bytes written between two checks for urgent frames.
const writePieceSize = 16 << 10

// writePieces writes out[n:] and inserts urgent frames at frame boundaries. Another router declares
// a neighbour lost if it does not hear from it in time, however slow the network is.
func (c *Conn) writePieces(sink deflate.Sink, out []byte, n int) error {
	c.loss.fitUnsent()
	end := 0 // always the end of a frame or block in out
	for n < len(out) {
		for end < len(out) && end < n+writePieceSize {
			end += heads.Size(out[end:])
		}
		if _, err := sink.Write(out[n:end]); err != nil {
			return err
		}
		n = end
		c.lastWrite.Store(c.r.now())
		lc := c.lock()
		lc.slow.writtenAt = c.lastWrite.Load()
		lc.eng.PrepareUrgent()
		urgent := lc.eng.Urgent
		lc.eng.Urgent = nil
		lc.unlock()
		if len(urgent) > 0 {
			if _, err := sink.Write(urgent); err != nil {
				return err
			}
		}
	}
	return nil
}

// beginOvertake lets routing protocol messages and heartbeats bypass the output being written. If
// it returns true, the caller must call eng.EndOvertake.
func (lc *lockedConn) beginOvertake(out *outLink) bool {
	// Transfers of one session must keep their order, so a transfer on another link of the
	// heartbeats' session keeps later heartbeats from overtaking.
	urgent := out.isUrgent()
	return (urgent || out.sess.carriesHeartbeats) && lc.eng.Overtake(out.sess.s, urgent && lc.writing)
}

// maxOutputBytes limits the output buffered for a peer that provokes replies but does not read.
// Transfers stop at outputHighWater, and dispositions are bounded by the session window, which is
// not renewed until a flow can be written. But attaches and ends must be answered. Beyond the limit
// the socket is closed. A connection to an embedded broker is exempt: the clients that fill it are
// slowed instead.
const maxOutputBytes = 32 << 20

// normalOutput is the unwritten output, in bytes, that transfers to a healthy peer can cause: two
// buffers and a large frame.
const normalOutput = 4 * outputHighWater

// chargeOutput charges the peer's account for unread output that exceeds the normal backlog of
// transfers. It returns the change in the charge.
func (lc *lockedConn) chargeOutput() (more int) {
	kept := lc.writingBytes + lc.eng.Pending()
	if kept <= normalOutput || lc.dead {
		kept = 0
	}
	more = kept - lc.outputCharged
	lc.outputCharged = kept
	lc.account.Charge(more)
	return more
}

// checkOutputLimit charges the unread output to the peer's account, and reports whether it is
// within its limits. If not, it records the error and the caller must cut the connection.
func (lc *lockedConn) checkOutputLimit() bool {
	if lc.eng.Pending() <= outputHighWater && lc.outputCharged == 0 {
		return true
	}
	more := lc.chargeOutput()
	if lc.Embedded() {
		return true
	}
	withinLimits := lc.eng.Pending() <= maxOutputBytes && (more <= 0 || lc.account.Fits(0) || lc.isTrusted())
	if withinLimits {
		return true
	}
	lc.abortReason.CompareAndSwap(nil, &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded,
		Description: fmt.Sprintf("the peer does not read: %d bytes are waiting to be written", lc.outputCharged)})
	return false
}

// endOfWrite returns a channel that is closed when the write in progress ends.
func (lc *lockedConn) endOfWrite() <-chan struct{} {
	if lc.writeDone == nil {
		lc.writeDone = make(chan struct{})
	}
	return lc.writeDone
}

// endWrite marks the end of a write, updates the charge for unread output, and wakes the goroutines
// that wait for it.
func (lc *lockedConn) endWrite() {
	lc.writing = false
	lc.writingBytes = 0
	if lc.outputCharged != 0 {
		lc.chargeOutput()
	}
	if lc.writeDone != nil {
		close(lc.writeDone)
		lc.writeDone = nil
	}
}

// outputBuffers pools output buffers, so that idle connections hold none. A connection keeps the
// emptied *[]byte in boxes, so that getting and putting a buffer allocates nothing.
var outputBuffers = sync.Pool{}

// maxPooledBuffer keeps rare large buffers out of the pool.
const maxPooledBuffer = 1 << 20

// putBuffer returns an output buffer to the pool.
func (lc *lockedConn) putBuffer(b []byte) {
	if cap(b) < 4096 || cap(b) > maxPooledBuffer {
		return
	}
	var box *[]byte
	if n := len(lc.boxes); n > 0 {
		box = lc.boxes[n-1]
		lc.boxes = lc.boxes[:n-1]
	} else {
		box = new([]byte)
	}
	*box = b[:0]
	outputBuffers.Put(box)
}

// ensureOutputBuffer gives the engine a buffer to encode into.
func (lc *lockedConn) ensureOutputBuffer() {
	if lc.eng.Out != nil {
		return
	}
	if lc.spare != nil {
		lc.eng.Out = lc.spare
		lc.spare = nil
	} else if box, _ := outputBuffers.Get().(*[]byte); box != nil {
		lc.eng.Out = *box
		*box = nil
		if len(lc.boxes) < 2 {
			lc.boxes = append(lc.boxes, box)
		}
	} else {
		lc.eng.Out = make([]byte, 0, 16384)
	}
}

// resumeBlockedLinks sends the deliveries that were waiting for output space or session window, and
// then the frames of routed links that waited behind them.
func (lc *lockedConn) resumeBlockedLinks(b *batch) {
	list := lc.blockedLinks
	lc.blockedLinks = lc.blockedSpare
	lc.blockedSpare = nil
	for _, out := range list {
		out.waitingToSend = false
		competesForWindow := out.fair != nil && len(list) > 1
		if competesForWindow && !out.closed && out.queue.n > 0 { // queue for a fair share, or the first link would use the whole window
			lc.awaitOutput(out)
		}
	}
	for _, out := range list {
		if !out.closed {
			lc.sendQueued(out, b)
		}
	}
	clear(list)
	lc.blockedSpare = list[:0]
	lc.advanceLanes(b)
}
