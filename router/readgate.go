package router

import (
	"runtime"
	"sync"
	"time"

	"qdrouter/internal/base/bufpool"
)

// Readers are divided into shards, one for every few CPUs, so that no lock or counter is shared by
// all of them. Each shard bounds its read buffers (this file) and coalesces writes while it is busy
// (coalesce.go).
const (
	cpusPerShard  = 4
	readersPerCPU = 4
)

// readBufferSize is how much is read from a socket at once. A message that spans two reads is copied
// once more. One write must be able to pass on a whole read, and up to 64 KiB of a message that began
// in the read before.
const readBufferSize = outputHighWater - 64<<10

var readBuffers = sync.Pool{New: func() any { return new([readBufferSize]byte) }}

type shard struct {
	gate    readGate
	flusher flusher
	_       [64]byte // padding, so that adjacent shards share no cache line
}

// newShards creates one shard for every cpusPerShard CPUs, and starts their flushers.
func newShards(r *Router) []shard {
	cpus := runtime.GOMAXPROCS(0)
	shards := make([]shard, (cpus+cpusPerShard-1)/cpusPerShard)
	for i := range shards {
		shards[i].gate.limit = readersPerCPU * min(cpus, cpusPerShard)
		shards[i].flusher.start(r)
	}
	return shards
}

// BorrowBuffer returns the buffer to read the connection's socket into, and waits if too many are
// in use. The router may rearrange the part of it that Input consumes, and may delay the writes
// that Input causes until other ready connections have been read. ReturnBuffer must follow before
// the caller waits for the socket.
func (c *Conn) BorrowBuffer() []byte {
	// Routers and embedded brokers never wait: a router's HELLOs must be read in time, and one read
	// from a broker serves many clients. There are few such connections.
	urgent := c.opts.Role == RoleInterRouter || c.opts.Broker != ""
	now := c.r.now()
	c.reader.coalesce = c.shard.gate.enter(&c.reader.slot, urgent, now, c.shard.flusher.pending.Load())
	if c.reader.readsLittle(now) {
		c.reader.small = bufpool.Get(smallReadSize)
		return c.reader.small.B[:smallReadSize]
	}
	c.reader.borrowed = readBuffers.Get().(*[readBufferSize]byte)
	if c.r.budget.Share() < 4*readBufferSize { // several reads may pass before their clients can be paused
		return c.reader.borrowed[:128<<10]
	}
	return c.reader.borrowed[:]
}

// ReturnBuffer gives back the buffer of BorrowBuffer.
func (c *Conn) ReturnBuffer() {
	if c.reader.borrowed != nil {
		readBuffers.Put(c.reader.borrowed)
	}
	c.reader.small.Release()
	c.reader.borrowed, c.reader.small = nil, nil
	c.reader.coalesce = false
	c.shard.gate.leave(&c.reader.slot, c.r.now())
}

// BufferWanted reports whether another connection is waiting for a buffer, or this one needs a
// buffer of another size. A reader whose socket never runs dry then returns its buffer and borrows
// again, which puts it at the end of the queue.
func (c *Conn) BufferWanted() bool {
	if c.reader.readsLittle(c.r.now()) != (c.reader.small != nil) {
		return true
	}
	g := &c.shard.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.first != nil
}

// A readGate is a semaphore that limits how many connection readers hold a read buffer and a batch
// at a time. Without it, hundreds of readers wait for one connection's lock, each with both.
//
// A reader may block on something else, such as the core or a log. So that it cannot stop all
// reading, a slot that has been held for two periods of slotLease while others wait no longer
// counts.
type readGate struct {
	mu          sync.Mutex
	limit       int
	held        [2]int // slots taken in this period, and in the one before
	period      uint64
	first, last *readSlot // list of waiting readers, in order of arrival
	timer       *time.Timer
	timerArmed  bool

	load loadMeter
}

const slotLease = 10 * time.Millisecond

// A readSlot is one connection reader's place in a readGate, which limits how many readers hold a
// read buffer. The gate's lock guards it.
type readSlot struct {
	counted bool
	period  uint64
	next    *readSlot
	granted chan struct{}
	burst   uint64 // numbers the latest period of continuous reading in which this reader took part
}

// enter waits until the reader may take a read buffer, and reports whether its group of connections
// is being read without a pause, so that writes should be coalesced. An urgent reader neither waits
// nor counts. now and flushing are as for loadMeter.begin.
func (g *readGate) enter(s *readSlot, urgent bool, now int64, flushing bool) (busy bool) {
	g.mu.Lock()
	busy = g.load.begin(s, now, flushing)
	switch {
	case urgent:
	case g.first == nil && g.hasFreeSlot():
		g.take(s)
	default:
		g.enqueue(s)
		g.mu.Unlock()
		<-s.granted
		return busy
	}
	g.mu.Unlock()
	return busy
}

// leave ends the read that enter began, and releases its slot. now is in nanoseconds.
func (g *readGate) leave(s *readSlot, now int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.load.end(now)
	g.release(s)
}

// yield stops counting a reader towards the limit on read buffers, before a wait that may be long,
// so that another reader can start.
func (g *readGate) yield(s *readSlot) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.release(s)
}

func (g *readGate) hasFreeSlot() bool { return g.held[0]+g.held[1] < g.limit }

// take gives s a slot, the right to hold a read buffer, and counts it in the current lease period.
// The caller holds g.mu.
func (g *readGate) take(s *readSlot) {
	s.counted = true
	s.period = g.period
	g.held[0]++
}

// release frees the slot of s, if it still counts, and admits waiting readers. The caller holds
// g.mu.
func (g *readGate) release(s *readSlot) {
	if age := g.period - s.period; s.counted && age < 2 {
		g.held[age]--
	}
	s.counted = false
	g.admit()
}

// enqueue appends s to the waiting readers, and starts the lease timer unless it is running. The
// caller holds g.mu.
func (g *readGate) enqueue(s *readSlot) {
	if s.granted == nil {
		s.granted = make(chan struct{}, 1)
	}
	if g.first == nil {
		g.first = s
	} else {
		g.last.next = s
	}
	g.last = s
	if g.timerArmed {
		return
	}
	g.timerArmed = true
	if g.timer == nil {
		g.timer = time.AfterFunc(slotLease, g.nextPeriod)
	} else {
		g.timer.Reset(slotLease)
	}
}

// admit wakes waiting readers, in order, while the limit on read buffers allows.
func (g *readGate) admit() {
	for g.first != nil && g.hasFreeSlot() {
		s := g.first
		g.first = s.next
		s.next = nil
		if g.first == nil {
			g.last = nil
		}
		g.take(s)
		s.granted <- struct{}{}
	}
}

// nextPeriod starts a new lease period: it forgets the slots of the period before the last, and
// admits waiting readers. It rearms its timer while readers still wait.
func (g *readGate) nextPeriod() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.period++
	g.held = [2]int{0, g.held[0]}
	g.admit()
	g.timerArmed = g.first != nil
	if g.timerArmed {
		g.timer.Reset(slotLease)
	}
}
