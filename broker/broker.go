package broker

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/broker/replica"
	"qdrouter/broker/store"
	"qdrouter/internal/brokerconn"
	"qdrouter/internal/queuelink"
)

// Options configure a broker. Only Name is required.
type Options struct {
	Name string // AMQP container id
	// Router is the id of the router that hosts the broker. If it is set, the broker serves the links that routers attach on behalf
	// of their clients (docs/spec/queues.md).
	Router string

	// Dir is the data directory for durable queues. Without it, all queues are lost when the process exits.
	Dir string
	// Store, if not nil, replaces the store in Dir, and is closed with the broker. It receives every message sent to a durable
	// queue, even one that is not marked durable, and records each delivery before the consumer gets it.
	Store Store
	// Interval, if not 0, lets the broker accept messages before they are synced to disk, and bounds the delay of the sync.
	Interval time.Duration
	// Memory is how many bytes of stored messages are also cached in memory; 0 = 64 MiB.
	Memory int64

	// LinkCapacity is how many unsettled deliveries a sender may have in flight; 0 = 250.
	LinkCapacity uint32
	// MaxMessageSize is the largest message in bytes; 0 = only the queue's limits apply.
	MaxMessageSize uint64
	// IdleTimeout closes a connection that has received no frame for this long; 0 = never.
	IdleTimeout time.Duration
	// PeerMemory is the default of [Limits.Memory], in bytes; 0 = 512 MiB.
	PeerMemory int64
	// DefaultMemory, if not nil, replaces PeerMemory by a default that may change over time. It must not block.
	DefaultMemory func() int64

	// Dynamic is the definition of dynamic queues. Its Name is the prefix of their generated names; "" = "dynamic/".
	Dynamic queue.Definition

	// Fault and Free are passed to [store.Options]. Tests use them to simulate a failing or full disk.
	Fault func(store.Step) error
	Free  func(dir string) (int64, error)

	// Logf, if not nil, receives log lines for the operator.
	Logf func(format string, args ...any)
	// Flow, if not nil, is called when flow control stops or resumes a queue's senders. It must not block or call the broker.
	Flow func(queue string, stopped bool)
	// Moved, if not nil, is called when a queue's replication role may have changed, as when it is handed over to another site or
	// promoted here. It must not block or call the broker.
	Moved func(queue string)
}

// A Store persists the operations on durable queues. [store.Store] documents the methods.
type Store interface {
	Apply(ops []queue.Op, done func(error))
	ApplyLazily(ops []queue.Op, done func(error))
	Load(apply func([]queue.Op) error) error
	Read(q queue.ID, seqs []queue.Seq, f func(queue.Seq, []byte)) error
	Full() bool
	Stats() store.Stats
	Close() error
}

// A Broker hosts queues and serves AMQP connections.
type Broker struct {
	opts      Options
	elsewhere func() (host string, port uint16, why error) // see Elsewhere

	mu   sync.Mutex
	core core // access it through lock

	commits  commits
	progress progress
	more     chan struct{}  // signals that core.deferredNodes is not empty
	stop     chan struct{}  // closed by Close
	running  sync.WaitGroup // the broker's own goroutines
	serving  sync.WaitGroup // connections and their writers
	closeOne sync.Once
}

// New starts a broker and recovers the queues in its store.
func New(o Options) (*Broker, error) {
	if o.Name == "" {
		return nil, errors.New("a broker needs a name")
	}
	if o.LinkCapacity == 0 {
		o.LinkCapacity = 250
	}
	if o.Memory == 0 {
		o.Memory = 64 << 20
	}
	if o.PeerMemory == 0 {
		o.PeerMemory = 512 << 20
	}
	if o.Dynamic.Name == "" {
		o.Dynamic.Name = "dynamic/"
	}
	if o.Logf == nil {
		o.Logf = func(string, ...any) {}
	}
	if o.Flow == nil {
		o.Flow = func(string, bool) {}
	}
	if o.Moved == nil {
		o.Moved = func(string) {}
	}
	b := &Broker{opts: o, stop: make(chan struct{}), more: make(chan struct{}, 1)}
	k := &b.core
	k.Broker, k.nodes, k.conns = b, map[string]*node{}, map[*conn]struct{}{}
	k.aliases, k.clients.byKey = map[string]*node{}, map[string]*client{}
	k.fast, k.slow = &batch{}, &batch{}
	k.begun = time.Now()
	k.state.Patience, k.state.Offers = portion, o.Store != nil
	k.clock()
	k.quotas = quotas{Limits: initialLimits, users: map[string]*userUsage{}, templates: map[string]int{}}
	k.updateMemoryLimit()
	k.born, k.run = k.now, rand.Uint32()
	s := o.Store
	if s == nil && o.Dir != "" {
		own, err := store.Open(o.Dir, store.Options{
			Interval: o.Interval, Memory: o.Memory, Logf: o.Logf, Fault: o.Fault, Free: o.Free})
		if err != nil {
			return nil, err
		}
		s = own
	}
	if s != nil {
		if err := b.load(s); err != nil {
			return nil, err
		}
	}
	b.running.Go(b.tick)
	b.running.Go(b.goOn)
	return b, nil
}

// Elsewhere returns a placeholder for a broker whose queues are hosted by another cluster member. It has no queues, and refuses
// every request with the error that where returns. A client that connects is redirected to host and port, unless host is "".
func Elsewhere(name string, where func() (host string, port uint16, why error)) *Broker {
	b := &Broker{opts: Options{Name: name, Logf: func(string, ...any) {}}, elsewhere: where}
	b.core.Broker, b.core.closed, b.core.nodes, b.core.conns = b, true, map[string]*node{}, map[*conn]struct{}{}
	b.core.fast, b.core.slow = &batch{}, &batch{}
	return b
}

// Where returns an error that says where the queues are hosted, or nil if this broker hosts them.
func (b *Broker) Where() error {
	if b.elsewhere == nil {
		return nil
	}
	_, _, why := b.elsewhere()
	return why
}

// closedError returns the error for a peer that connects to a closed broker or a placeholder.
func (b *Broker) refusal() *amqp.Error {
	if b.elsewhere == nil {
		return errStopped
	}
	host, port, why := b.elsewhere()
	if host == "" {
		return &amqp.Error{Condition: amqp.ErrCondNotFound, Description: why.Error()}
	}
	return &amqp.Error{Condition: amqp.ErrCondConnectionRedirect, Description: why.Error(), Info: amqp.AppendValue(nil, amqp.Map{
		{Key: amqp.Symbol("hostname"), Value: host}, {Key: amqp.Symbol("network-host"), Value: host}, {Key: amqp.Symbol("port"), Value: port}})}
}

// recoverFrom loads the queues of a store and starts to use it. It closes the store if loading fails.
func (b *Broker) load(s Store) error {
	k := b.lock()
	k.state.Memory = b.opts.Memory
	k.updateMemoryLimit()
	err := s.Load(func(ops []queue.Op) error {
		k.state.Apply(ops)
		return nil
	})
	if err != nil {
		k.unlock()
		return errors.Join(err, s.Close())
	}
	k.store, k.full = s, s.Full()
	b.commits.wake = make(chan struct{}, 1)
	b.running.Go(b.applyCommitted)
	for _, q := range k.state.All() {
		n := k.addNode(q)
		n.stopped = q.Stopped()
		k.operate(n, q.Definition.Durable, q.Flow)
	}
	k.unlock()
	return nil
}

// Close sends a close frame on every connection and waits for the connections to end. It then closes the store, which first commits
// its pending batches.
func (b *Broker) Close() (err error) {
	b.closeOne.Do(func() {
		k := b.lock()
		k.closed = true
		for c := range k.conns {
			k.closeConn(c, errStopped)
		}
		for _, n := range k.nodes {
			n.tellGone()
		}
		k.unlock()
		b.serving.Wait()
		if b.core.store != nil {
			err = b.core.store.Close()
		}
		close(b.stop)
		b.running.Wait()
	})
	return err
}

var errStopped = &amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: "the broker is stopped"}

// core is the state that the broker's lock guards. Work that the lock holder schedules in it is completed by unlock.
type core struct {
	*Broker
	state  queue.State
	store  Store // nil = memory only
	failed error // the store's first error; once it is set, durable queues are unusable
	full   bool  // senders to durable queues get no credit until the disk has space
	closed bool

	nodes     map[string]*node
	logs      []*node // the queues of replicationSources
	leaving   []*node // queues that are being handed over to their replicas
	recorder  replica.Recorder
	bridges   []*bridge
	uplink    *conn // the connection to the hosting router; nil = none
	templates queuelink.Templates[*Template]
	aliases   map[string]*node // queues by address.Plain(name), where that differs from the name
	clients   clients
	tags      uint64 // the last delivery tag used
	open      int
	born      int64  // Unix milliseconds; makes generated names differ from those of earlier processes
	run       uint32 // random; distinguishes this process's replication events from those of earlier ones
	names     uint64 // counter for the names of dynamic queues and bridge links
	conns     map[*conn]struct{}
	quotas    quotas

	discardReads discardReads

	begun     time.Time
	now       int64   // Unix milliseconds when the lock was taken; can jump, so it is used only for timestamps and expiry
	elapsed   int64   // monotonic milliseconds since startTime, when the lock was taken
	ticks     int64   // ticker runs so far; does not advance while the process is suspended
	work      int     // roughly how many messages were processed since the lock was taken
	whole     bool    // the current operation must not be interrupted, so maybeYield does nothing
	fast      *batch  // collects operations that are applied without waiting for the store
	slow      *batch  // collects operations that are applied once the store has committed them
	gathering int     // transactions that are still being added to storeBatch, which is not submitted meanwhile
	busy      []*node // nodes to service before the lock is released
	aging     []*node // nodes that the ticker checks; see node.needsTicks
	// deferredNodes have work left over from an earlier turn; see runDeferred.
	unfinished []*node
	batches    []*batch        // empty batches for reuse
	changed    []*queue.Sender // reusable buffer for the result of Budget.Balance
	dirty      []*conn         // connections that may have output to write
}

// lock takes the broker's lock, reads the clock and resets the work counters.
func (b *Broker) lock() *core {
	b.mu.Lock()
	b.core.clock()
	b.core.work = 0
	b.core.state.Refresh()
	return &b.core
}

// workQuantum is roughly how many messages are processed before the lock is yielded. That takes a fraction of a millisecond.
const portion = 500

// shouldYield reports whether the lock holder has used up its work quantum and may be interrupted.
func (k *core) due() bool { return k.work >= portion && !k.whole }

// maybeYield releases and retakes the lock if the work quantum is used up. After a yield, the batches collected so far have been
// submitted, and any state may have changed.
func (k *core) pause() {
	if k.due() {
		k.unlock()
		k.Broker.lock()
	}
}

// deferService has the node serviced again after other goroutines have had a chance to take the lock.
func (n *node) again(k *core) {
	if n.unfinished {
		return
	}
	n.unfinished = true
	k.unfinished = append(k.unfinished, n)
	select {
	case k.more <- struct{}{}:
	default:
	}
}

// runDeferred services the deferred nodes until the broker closes.
func (b *Broker) goOn() {
	for {
		select {
		case <-b.stop:
			return
		case <-b.more:
		}
		k := b.lock()
		for range len(k.unfinished) { // each node gets a whole work quantum, so a busy one cannot starve the rest
			n := k.unfinished[0]
			k.unfinished[0], k.unfinished = nil, k.unfinished[1:]
			n.unfinished = false
			n.touch(k)
			k.unlock()
			b.lock()
		}
		k.unlock()
	}
}

func (k *core) clock() {
	now := time.Now()
	k.now, k.elapsed = now.UnixMilli(), now.Sub(k.begun).Milliseconds()
}

// unlock submits the collected batches, services the scheduled nodes, releases the lock, and then writes the resulting output.
func (k *core) unlock() {
	var few [4]output
	for _, o := range k.release(few[:0]) {
		o.conn.write(o.octets)
	}
}

// unlockAndTakeOutput is unlock for a caller that does the writing itself. It appends the pending writes to outputs.
func (k *core) release(outputs []output) []output {
	k.whole = true
	for k.submit() || len(k.busy) > 0 {
		busy := k.busy
		k.busy = nil
		for _, n := range busy {
			n.busy = false
			n.attend(k)
		}
		if k.busy == nil {
			k.busy = busy[:0]
		}
	}
	k.whole = false
	for i, c := range k.dirty {
		c.dirty = false
		if out, ok := c.take(); ok {
			outputs = append(outputs, output{c, out})
		}
		k.dirty[i] = nil
	}
	k.dirty = k.dirty[:0]
	k.mu.Unlock()
	return outputs
}

// A pendingWrite is output that was taken from a connection. Its holder is the connection's only writer and must write it.
type output struct {
	conn   *conn
	octets []byte
}

// tickInterval is the period of the broker's timer checks.
const tickEvery = 250 * time.Millisecond

// runTicker does the periodic work until the broker closes: heartbeats, timeouts, expiry and disk space checks.
func (b *Broker) tick() {
	t := time.NewTicker(tickEvery)
	defer t.Stop()
	for {
		select {
		case <-b.stop:
			return
		case <-t.C:
		}
		k := b.lock()
		k.ticks++
		k.noteProgress()
		for c := range k.conns {
			k.keepAlive(c)
		}
		k.updateMemoryLimit()
		k.classifyQueues()
		k.heedDisk()
		k.age()
		k.expireTransactions()
		for _, b := range k.bridges {
			b.tend(k)
		}
		k.unlock()
	}
}

// checkTimedNodes schedules the nodes that have an expired message, a handover in progress or credit to rebalance. It drops the
// nodes that no longer need ticks from the list.
func (k *core) age() {
	for i := 0; i < len(k.aging); {
		n := k.aging[i]
		if next := n.q.NextExpiry(); (next != 0 && next <= k.now) || n.leaves != 0 || n.budget.Waits() {
			n.touch(k)
		}
		n.aging = n.ages()
		if n.aging {
			i++
		} else {
			last := len(k.aging) - 1
			k.aging[i], k.aging[last] = k.aging[last], nil
			k.aging = k.aging[:last]
		}
		k.work++
		k.pause()
	}
}

// checkDiskSpace pauses or resumes the senders to durable queues when the disk becomes full or has space again.
func (k *core) heedDisk() {
	if k.store == nil || k.store.Full() == k.full {
		return
	}
	k.full = !k.full
	for _, n := range k.nodes {
		if n.q.Definition.Durable {
			n.touch(k)
		}
		k.work++
		k.pause()
	}
}

// A Guard enforces policy for one peer. It is called with the broker's lock held and must not block. Its errors are sent to the
// peer.
type Guard interface {
	Open(theirs *amqp.Open, ours *amqp.ConnConfig) *amqp.Error // an error ends the connection
	Leave()                                                    // the connection has ended; called even if Open refused it

	Attach(*amqp.Attach) *amqp.Error // an error refuses the link
	Detach(peers amqp.Role)          // a link that Attach admitted has ended; the role is the peer's

	MaxMessageSize() uint64                        // bytes; 0 = no limit
	Message(payload []byte, to string) *amqp.Error // to is the message's address on an anonymous link, and "" otherwise
}

// Serve runs a connection until it ends, and closes nc. The peer must start with a protocol header. A peer that asks for SASL is
// admitted as anonymous, so the caller must authenticate it beforehand if that matters. guard decides what the peer may do; nil
// allows everything. When ctx ends, the broker sends a close frame. Serve returns the error that ended the connection, or nil after
// an orderly close.
func (b *Broker) Serve(ctx context.Context, nc net.Conn, guard Guard) error {
	return b.serve(ctx, nc, guard, false)
}

// Join is Serve for the connection to the hosting router. No policy applies to that connection, and bridges use it to reach other
// sites.
func (b *Broker) Join(ctx context.Context, nc net.Conn) error {
	b.storeJournal()
	return b.serve(ctx, nc, nil, true)
}

func (b *Broker) serve(ctx context.Context, nc net.Conn, guard Guard, uplink bool) error {
	defer nc.Close()
	k := b.lock()
	if k.closed && b.elsewhere == nil {
		k.unlock()
		return net.ErrClosed
	}
	b.serving.Add(1)
	defer b.serving.Done()
	k.unlock()
	stop := context.AfterFunc(ctx, func() { nc.SetDeadline(time.Now()) })
	if _, supervised := guard.(brokerconn.Supervisor); !supervised { // a listener has its own handshake timeout
		nc.SetDeadline(time.Now().Add(handshakeLimit))
	}
	err := greet(nc)
	if !stop() {
		return ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("AMQP handshake failed: %w", err)
	}
	c := newConn(b, nc, guard)
	c.uplink = uplink
	k = b.lock()
	k.conns[c] = struct{}{}
	c.heard = k.ticks
	if k.closed {
		k.closeConn(c, b.refusal())
	}
	k.unlock()
	defer context.AfterFunc(ctx, func() {
		k := b.lock()
		k.closeConn(c, errStopped)
		k.unlock()
	})()
	return c.run()
}
