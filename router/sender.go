package router

import (
	"encoding/binary"
	"fmt"
	"sync"

	"qdrouter/amqp"
)

// sender is what anybody may touch who holds the connection's lock, and what is done with it.
//
// Whoever has something for the peer sends it himself, from his own goroutine: no other has to be woken. He gets a
// sender from lock, readies the output with readyOut, has transmit and the like encode into it, and ends with
// flushAndUnlock, which writes. Who only changes something ends with unlock, and has a batch touch the connection if
// there is something to write.
type sender struct {
	*Conn
	eng        *amqp.Conn
	counts     ConnectionCounts
	spare      []byte // the output buffer not in use
	boxes      []*[]byte
	writing    bool // somebody writes what was taken from eng.Out
	flushDue   bool // the connection is in its flusher's list
	inWrite    int  // octets of that
	outKept    int  // octets of output charged to the account
	dead       bool // the socket takes nothing any more
	cutWhenOut bool // cut the socket once all output is written
	tags       uint64
	free       []*delivery
	spans      map[*delivery]*Span        // of unsettled deliveries that came
	waiting    []*outLink                 // with a queue that waits for output room or session window
	waited     []*outLink                 // room for those to come, empty
	lanes      []*session                 // with something in their lanes
	committing []*outLink                 // to coordinators, with nothing to wait for any more
	own        [sessionClasses][]*session // those not ended, and maybe some that are
	lone       []*session                 // of links in a session of their own
	streams    streamLinks                // to another router
	places     [2]int                     // links of the peer: those on which it sends, and on which it receives
	leaving    bool                       // its senders get no more credit
	undrained  bool                       // the peer ended a session when it was told to drain a link
	watched    []*outLink                 // of which to see whether they have stalled
	heeded     []*outLink                 // and whether they are silent
	untaken    int                        // octets that the peer's system had not taken when they were looked at last
	tookAt     int64                      // when that was last seen to change
	orderly    bool                       // the links that are closing now were closed by the peer, without an error
	writerGone chan struct{}              // closed at the end of a write; made by Done

	brokerSessions map[*session]*session // by the client session that each is for
	transactions   *transactions         // nil until the peer uses one
}

// lock gives what the connection's lock guards. At most one connection's is held at a time.
func (c *Conn) lock() *sender {
	c.mu.Lock()
	return &c.out
}

func (c *Conn) unlock() { c.mu.Unlock() }

// flushAndUnlock writes the output, unless somebody is writing already; it unlocks. What the
// freed room lets go, and what that owes, goes into b.
func (c *sender) flushAndUnlock(b *batch) {
	if c.writing || c.dead {
		cut := c.writing && !c.keepsOutput()
		c.unlock()
		if cut {
			c.wire.Cut()
		}
		return
	}
	for {
		c.eng.Prepare()
		out, urgent := c.eng.Out, len(c.eng.Urgent) > 0
		if urgent { // came during the last write
			out, c.eng.Urgent = c.eng.Urgent, nil
		}
		if len(out) == 0 {
			cut := c.cutWhenOut
			if out != nil {
				c.eng.Out = nil
				c.putBuffer(out)
			}
			if c.spare != nil {
				c.putBuffer(c.spare)
				c.spare = nil
			}
			c.unlock()
			if cut {
				c.wire.Cut()
			}
			return
		}
		if !urgent {
			c.eng.Out, c.spare = c.spare, nil
			c.eng.OutTaken()
		}
		c.writing, c.inWrite = true, len(out)
		c.unlock()
		n, err := c.wire.TryWrite(out)
		if err == nil && n < len(out) {
			c.r.writers.Add(1)
			go c.write(out, n, c.o.Role.OfRouters() && !urgent)
			return
		}
		c.lastWrite.Store(b.now)
		c.lock()
		c.notWriting()
		if err != nil {
			c.dead = true
			c.unlock()
			c.wire.Cut()
			return
		}
		if !urgent {
			c.eng.OutWritten()
		}
		c.takeBack(out)
		if len(c.waiting)+len(c.committing)+len(c.lanes) > 0 {
			c.drainWaiting(b)
		}
	}
}

// takeBack keeps a written buffer for what comes next.
func (c *sender) takeBack(out []byte) {
	switch {
	case c.eng.Out == nil:
		c.eng.Out = out[:0]
	case c.spare == nil:
		c.spare = out[:0]
	default:
		c.putBuffer(out)
	}
}

// write is the writer goroutine: it lives until what the socket did not take at once, and what
// came since, is written. With pieces, what is urgent goes between them.
func (c *Conn) write(out []byte, n int, pieces bool) {
	defer c.r.writers.Done()
	var err error
	if pieces {
		err = c.writePieces(out, n)
	} else {
		_, err = c.wire.Write(out[n:])
	}
	b := c.r.newBatch()
	c.lastWrite.Store(b.now)
	s := c.lock()
	if err != nil {
		s.notWriting()
		s.dead = true
		s.unlock()
		c.wire.Cut()
	} else {
		s.takeBack(out)
		if pieces {
			s.eng.OutWritten()
		}
		s.drainWaiting(b) // as long as it counts as writing, so that what is urgent goes first
		if pieces {
			s.eng.PrepareUrgent()
		}
		s.notWriting()
		s.flushAndUnlock(b)
	}
	b.run()
	b.done()
}

// pieceOctets is after how much what is urgent has its turn.
const pieceOctets = 16 << 10

// writePieces writes the rest of out, from n on, and between frames of it what is urgent: another
// router takes a neighbour for lost that it does not hear in time, however slow the line.
func (c *Conn) writePieces(out []byte, n int) error {
	end := 0 // of a frame
	for n < len(out) {
		for end < len(out) && end < n+pieceOctets {
			end += int(binary.BigEndian.Uint32(out[end:]))
		}
		if _, err := c.wire.Write(out[n:end]); err != nil {
			return err
		}
		n = end
		c.lastWrite.Store(c.r.now())
		s := c.lock()
		s.eng.PrepareUrgent()
		urgent := s.eng.Urgent
		s.eng.Urgent = nil
		s.unlock()
		if len(urgent) > 0 {
			if _, err := c.wire.Write(urgent); err != nil {
				return err
			}
		}
	}
	return nil
}

// overtake lets messages of the router protocol, and heartbeats, pass what is being written; the caller ends it.
func (c *sender) overtake(out *outLink) bool {
	// Transfers of one session must keep their order, so the other links of the heartbeats' session hold these back.
	urgent := out.kind == linkControl || out.beats
	return (urgent || out.sess.beats) && c.eng.Overtake(out.sess.s, urgent && c.writing)
}

// outputMax bounds what waits for a peer that does not read while it makes us answer: transfers
// stop at outputRoom and outcomes with the session window, which is not renewed before it can be
// told, but attaches and ends have to be answered. Beyond it the peer is cut off.
const outputMax = 32 << 20

// chargeOutput charges the peer with output that it does not read, beyond what transfers may take,
// and returns how much more that is than before.
func (c *sender) chargeOutput() (more int) {
	kept := c.inWrite + len(c.eng.Out)
	if kept <= 4*outputRoom {
		kept = 0
	}
	more = kept - c.outKept
	c.outKept = kept
	c.account.keep(more)
	return more
}

// keepsOutput reports whether a peer that does not read may go on to make us answer.
func (c *sender) keepsOutput() bool {
	if len(c.eng.Out) <= outputRoom && c.outKept == 0 {
		return true
	}
	if more := c.chargeOutput(); len(c.eng.Out) <= outputMax && (more <= 0 || c.account.takes(0)) {
		return true
	}
	c.expired.CompareAndSwap(nil, &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded,
		Description: fmt.Sprintf("the peer does not read: %d octets wait to be written", c.outKept)})
	return false
}

// notWriting ends a write, and tells Done when that waits for it.
func (c *sender) notWriting() {
	c.writing, c.inWrite = false, 0
	if c.outKept != 0 {
		c.chargeOutput()
	}
	if c.writerGone != nil {
		close(c.writerGone)
		c.writerGone = nil
	}
}

// buffers are output buffers not in use: idle connections have none. The boxes they come in
// stay with the connection meanwhile, so that taking and giving back allocates nothing.
var buffers = sync.Pool{}

// bufferMax keeps a rare large buffer from staying in the pool.
const bufferMax = 1 << 20

// putBuffer gives a buffer back.
func (c *sender) putBuffer(b []byte) {
	if cap(b) < 4096 || cap(b) > bufferMax {
		return
	}
	var box *[]byte
	if n := len(c.boxes); n > 0 {
		box = c.boxes[n-1]
		c.boxes = c.boxes[:n-1]
	} else {
		box = new([]byte)
	}
	*box = b[:0]
	buffers.Put(box)
}

// readyOut gives the engine a buffer to encode into.
func (c *sender) readyOut() {
	if c.eng.Out != nil {
		return
	}
	if c.spare != nil {
		c.eng.Out, c.spare = c.spare, nil
	} else if box, _ := buffers.Get().(*[]byte); box != nil {
		c.eng.Out = *box
		*box = nil
		if len(c.boxes) < 2 {
			c.boxes = append(c.boxes, box)
		}
	} else {
		c.eng.Out = make([]byte, 0, 16384)
	}
}

// drainWaiting sends what waited for room in the output or in a session window.
func (c *sender) drainWaiting(b *batch) {
	list := c.waiting
	c.waiting, c.waited = c.waited, nil
	for _, out := range list {
		out.waiting = false
	}
	for _, out := range list {
		if !out.closed {
			c.drain(out, b)
		}
	}
	clear(list)
	c.waited = list[:0]
	c.advance(b)
}

// advance does what has its turn in the sessions of the connection.
func (c *sender) advance(b *batch) {
	for len(c.committing) > 0 {
		list := c.committing
		c.committing = nil
		for _, out := range list {
			if !out.closed {
				c.drain(out, b)
			}
		}
	}
	if len(c.lanes) == 0 {
		return
	}
	lanes := c.lanes
	c.lanes = nil
	c.laneDue.Store(0)
	for _, s := range lanes {
		l := &s.lane
		l.moving = true
		n := 0
		for n < len(l.turns) && (l.stuck == 0 && !s.s.AbortWaits() || c.dead || s.s.Ended()) {
			t := l.turns[n]
			l.turns[n] = nil
			if n++; t.passes {
				l.passes--
			}
			if t.do != nil {
				t.do(b)
			}
		}
		l.moving = false
		if n > 0 || l.stuck == 0 {
			l.open, l.since = false, b.now
		}
		if l.turns = l.turns[n:]; len(l.turns) == 0 && !l.open {
			l.turns, l.listed = nil, false
			continue
		}
		c.lanes = append(c.lanes, s)
		if due := c.laneDue.Load(); !l.open && (due == 0 || l.since+laneWait < due) {
			c.laneDue.Store(l.since + laneWait)
		}
	}
}
