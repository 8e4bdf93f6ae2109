package router

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// With many active connections, each read yields only a message or two for each destination, and
// system calls take most of the time. A busy shard therefore leaves small outputs to its flusher,
// which writes them after the other ready connections have been read. A shard that is not busy
// writes at once, so latency at low rates is not affected.

const (
	// A shard is busy once it has read busyConnections different connections with no pause longer
	// than burstGap.
	busyConnections = 12
	burstGap        = int64(5 * time.Microsecond)

	// coalesceBelow is the size from which output is worth a write of its own.
	coalesceBelow = 32 << 10
)

// A loadMeter tells whether a group of connections is read so continuously that small writes should
// be delayed and combined. The lock of its readGate guards it.
type loadMeter struct {
	reading     int   // readers that have a buffer or wait for one
	lastEnd     int64 // when a reader last finished, in nanoseconds
	burst       uint64
	connections int // the number of different connections read in this burst
}

// begin counts the start of a read by s, and reports whether its group of connections is busy
// enough for small writes to be combined. now is in nanoseconds. flushing says that the flusher is
// at work, which does not count as a pause.
func (m *loadMeter) begin(s *readSlot, now int64, flushing bool) (busy bool) {
	if m.reading == 0 && !flushing && now-m.lastEnd > burstGap {
		m.burst++
		m.connections = 0
	}
	m.reading++
	if s.burst != m.burst {
		s.burst = m.burst
		m.connections++
	}
	return m.connections > busyConnections
}

// end notes that a read has finished at now, in nanoseconds.
func (m *loadMeter) end(now int64) {
	m.reading--
	m.lastEnd = now
}

// A flusher is the goroutine that writes the delayed small outputs of a busy group of connections,
// so that one write carries the results of many reads.
type flusher struct {
	pending       atomic.Bool // the flusher has been woken and has not finished; changed under mu
	wake          chan struct{}
	quit, stopped chan struct{}

	mu    sync.Mutex
	conns []*Conn
}

func (f *flusher) start(r *Router) {
	f.wake, f.quit, f.stopped = make(chan struct{}, 1), make(chan struct{}), make(chan struct{})
	go f.run(r)
}

// stop ends the flusher's goroutine and waits for it. Call it when the router has no connections
// left.
func (f *flusher) stop() {
	close(f.quit)
	<-f.stopped
}

// add queues c for a write, and wakes the flusher if it is idle.
func (f *flusher) add(c *Conn) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.conns = append(f.conns, c)
	if !f.pending.Swap(true) {
		f.wake <- struct{}{}
	}
}

// run is the flusher's goroutine. It writes the output of the queued connections until stop is
// called.
func (f *flusher) run(r *Router) {
	defer close(f.stopped)
	var conns []*Conn
	for {
		select {
		case <-f.quit:
			return
		case <-f.wake:
		}
		for {
			runtime.Gosched() // the readers that are ready add to the outputs first
			conns = f.take(conns)
			if len(conns) == 0 {
				break
			}
			b := r.newBatch()
			for _, c := range conns {
				lc := c.lock()
				lc.flushDue = false
				lc.ensureOutputBuffer()
				lc.flushAndUnlock(b)
			}
			b.finish()
			clear(conns)
		}
	}
}

// take removes and returns the queued connections, and reuses spare as the new queue. If there are
// none, it marks the flusher as idle.
func (f *flusher) take(spare []*Conn) (conns []*Conn) {
	f.mu.Lock()
	defer f.mu.Unlock()
	conns = f.conns
	f.conns = spare[:0]
	f.pending.Store(len(conns) > 0)
	return conns
}

// A writePolicy says which of a batch's socket writes may be delayed, to be combined with later
// output.
type writePolicy uint8

const (
	writeAtOnce     writePolicy = iota
	coalesceClients             // only writes to clients wait, because a router's input may include control traffic
	coalesceAll
)

// writePolicy returns the policy for the writes that the connection's current read causes.
func (cr *connReader) writePolicy() writePolicy {
	switch {
	case !cr.coalesce:
		return writeAtOnce
	case cr.opts.Role.OfRouters():
		return coalesceClients
	}
	return coalesceAll
}

// flushSoonAndUnlock unlocks the connection, and either writes its output now or, if the batch
// allows that, leaves it to the flusher goroutine, which combines small writes.
func (lc *lockedConn) flushSoonAndUnlock(b *batch) {
	mayWait := b.writes == coalesceAll || (b.writes == coalesceClients && !lc.opts.Role.OfRouters())
	if !mayWait || lc.bypassesFlusher() {
		lc.flushAndUnlock(b)
		return
	}
	if len(lc.eng.Out) == 0 { // dispositions and flows are encoded at the write, and need no buffer until then
		lc.putBuffer(lc.eng.Out)
		lc.eng.Out = nil
	}
	listed := lc.flushDue
	lc.flushDue = true
	lc.unlock()
	if !listed {
		lc.shard.flusher.add(lc.Conn)
	}
}

// bypassesFlusher reports whether the connection's output must not be left to the flusher: a write
// is in progress, the connection is ending, or the output is large or urgent.
func (lc *lockedConn) bypassesFlusher() bool {
	return lc.writing || lc.dead || lc.cutAfterFlush || len(lc.eng.Out) >= coalesceBelow || len(lc.eng.Urgent) > 0 || lc.eng.CloseSent()
}
