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

// Options say what a broker is. Only Name is needed.
type Options struct {
	Name string // its container id
	// Router is the id of the router that joins the broker. With it, the broker serves the links that routers attach for
	// their clients (docs/spec/queues.md).
	Router string

	// Dir is where durable queues are kept. Without it nothing outlives the process.
	Dir string
	// Store, if not nil, is where durable queues are kept instead. It is closed with the broker. All messages to durable queues
	// are stored there, whatever they say of themselves, and so is that a consumer gets one.
	Store Store
	// Interval, if not 0, lets messages be accepted before they are on disk, at most that long.
	Interval time.Duration
	// Memory is how many octets of messages that are on disk stay in memory too; 0 = 64 MiB.
	Memory int64

	// LinkCapacity is how many unsettled deliveries a sender may have under way; 0 = 250.
	LinkCapacity uint32
	// MaxMessageSize in octets; 0 = what its queue takes.
	MaxMessageSize uint64
	// IdleTimeout ends connections of which nothing was heard for so long; 0 = never.
	IdleTimeout time.Duration
	// PeerMemory is the default of [Limits.Memory], in bytes; 0 = 512 MiB.
	PeerMemory int64
	// DefaultMemory, if not nil, returns a default that takes the place of PeerMemory and may change. It must not block.
	DefaultMemory func() int64

	// Dynamic is what nodes are that peers ask for without a name. Its Name goes before theirs; "" = "dynamic/".
	Dynamic queue.Definition

	// Fault and Free, if not nil, are those of [store.Options]: tests have disks with them that fail or are full.
	Fault func(store.Step) error
	Free  func(dir string) (int64, error)

	// Logf, if not nil, is told what an operator should know.
	Logf func(format string, args ...any)
	// Flow, if not nil, is told when a queue stops its senders, and when they may go on. It must not wait for anything,
	// nor call the broker.
	Flow func(queue string, stopped bool)
	// Moved, if not nil, is told when another site has a queue from now on that clients have used here, or the other way round.
	// It must not wait either.
	Moved func(queue string)
}

// A Store keeps what must survive, as [store.Store] does, whose methods say what each is for.
type Store interface {
	Apply(ops []queue.Op, done func(error))
	ApplyLazily(ops []queue.Op, done func(error))
	Load(apply func([]queue.Op) error) error
	Read(q queue.ID, seqs []queue.Seq, f func(queue.Seq, []byte)) error
	Full() bool
	Stats() store.Stats
	Close() error
}

// A Broker has queues and serves connections.
type Broker struct {
	opts      Options
	elsewhere func() (host string, port uint16, why error) // see Elsewhere

	mu   sync.Mutex
	core core // had by lock

	commits  commits
	progress progress
	more     chan struct{}  // holds a token when core.unfinished has something
	stop     chan struct{}  // closed by Close
	running  sync.WaitGroup // the broker's own goroutines
	serving  sync.WaitGroup // connections, and whoever writes for them
	closeOne sync.Once
}

// New starts a broker, with the queues that its directory has.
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

// Elsewhere returns what stands for a broker while its queues are elsewhere: it has none, and whoever wants something of it
// is told where they are: in words, and clients that connect by host and port too, "" when that is not known.
func Elsewhere(name string, where func() (host string, port uint16, why error)) *Broker {
	b := &Broker{opts: Options{Name: name, Logf: func(string, ...any) {}}, elsewhere: where}
	b.core.Broker, b.core.closed, b.core.nodes, b.core.conns = b, true, map[string]*node{}, map[*conn]struct{}{}
	b.core.fast, b.core.slow = &batch{}, &batch{}
	return b
}

// Where returns why the broker has no queues here, nil when it has them.
func (b *Broker) Where() error {
	if b.elsewhere == nil {
		return nil
	}
	_, _, why := b.elsewhere()
	return why
}

// refusal is what peers are told that come while the broker is closed.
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

// load takes in what a store has.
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

// Close ends all connections, with a word to the peers, and closes the store behind what they were promised.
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

// core is what the broker's lock guards. Who holds it works off what he has begun by unlock.
type core struct {
	*Broker
	state  queue.State
	store  Store // nil = memory only
	failed error // of the store: durable queues are dead
	full   bool  // senders to durable queues wait until there is room on the disk
	closed bool

	nodes     map[string]*node
	logs      []*node // queues with the events of others
	leaving   []*node // queues that are being given up for their copies
	recorder  replica.Recorder
	bridges   []*bridge
	uplink    *conn // to the router that the broker belongs to; nil = none
	templates queuelink.Templates[*Template]
	aliases   map[string]*node // by name without decoration, where that differs from the name
	clients   clients
	tags      uint64
	open      int    // transactions
	born      int64  // makes names differ from those of earlier processes
	run       uint32 // and events
	names     uint64 // given to dynamic nodes
	conns     map[*conn]struct{}
	quotas    quotas

	discardReads discardReads

	begun     time.Time
	now       int64   // milliseconds since 1970, when the lock was taken; clocks are set, so what messages say is all it is for
	elapsed   int64   // milliseconds since the broker began
	ticks     int64   // of tickEvery; none passes while the process is stopped
	work      int     // messages that were worked on since the lock was taken, about
	whole     bool    // what is being done is not to be interrupted: pause does nothing
	fast      *batch  // collected, to be applied at once
	slow      *batch  // collected, for the store
	gathering int     // transactions that are being put into slow: it stays here until they are whole
	busy      []*node // to be looked after before the lock is released
	aging     []*node // for which time may do something
	// unfinished are those that had more to do than there was time for.
	unfinished []*node
	batches    []*batch        // to be used again
	changed    []*queue.Sender // room for those whose credit has changed
	dirty      []*conn         // that may have something to write
}

// lock gives what the lock guards.
func (b *Broker) lock() *core {
	b.mu.Lock()
	b.core.clock()
	b.core.work = 0
	b.core.state.Refresh()
	return &b.core
}

// portion is how many messages are worked on, about, before others have their turn: a fraction of a millisecond.
const portion = 500

// due reports whether it is time for others to have their turn.
func (k *core) due() bool { return k.work >= portion && !k.whole }

// pause lets others have their turn when that is due. The caller finds anything changed then, and that what he had collected has
// taken effect.
func (k *core) pause() {
	if k.due() {
		k.unlock()
		k.Broker.lock()
	}
}

// again has the node attended to once others had their turn.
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

// goOn attends to nodes that were left unfinished.
func (b *Broker) goOn() {
	for {
		select {
		case <-b.stop:
			return
		case <-b.more:
		}
		k := b.lock()
		for range len(k.unfinished) { // each gets a whole portion, so that a busy one starves no other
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

// unlock lets what was collected take effect, as far as it can at once, and writes what came of it after the lock is
// released.
func (k *core) unlock() {
	var few [4]output
	for _, o := range k.release(few[:0]) {
		o.conn.write(o.octets)
	}
}

// release is unlock for who writes by himself: it appends what there is to write.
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

// output is what the holder of a connection's turn is to write.
type output struct {
	conn   *conn
	octets []byte
}

// tickEvery is how often the broker looks for what time has done.
const tickEvery = 250 * time.Millisecond

// tick does what has to happen though no peer says anything.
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

// age has nodes looked after for which it is time, and forgets those for which time does nothing.
func (k *core) age() {
	for i := 0; i < len(k.aging); {
		n := k.aging[i]
		if next := n.q.NextExpiry(); next != 0 && next <= k.now || n.leaves != 0 || n.budget.Waits() {
			n.touch(k)
		}
		if n.aging = n.ages(); n.aging {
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

// heedDisk has senders to durable queues wait while the disk has no room, and go on when it has.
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

// A Guard judges one peer. It is asked with the broker's lock held, and waits for nobody. Its errors are for the peer.
type Guard interface {
	Open(theirs *amqp.Open, ours *amqp.ConnConfig) *amqp.Error // an error ends the connection
	Leave()                                                    // the connection has ended, whatever Open said

	Attach(*amqp.Attach) *amqp.Error // an error refuses the link
	Detach(peers amqp.Role)          // a link that was not refused is gone

	MaxMessageSize() uint64                        // octets; 0 = any number
	Message(payload []byte, to string) *amqp.Error // to is where it says to go; "" = its link says that
}

// Serve runs a connection until it ends, which closes nc. The peer begins with the protocol header; one that wants SASL is
// let in as anonymous, since who it is was asked before or does not matter. What it may do is for guard to say; nil lets it do
// everything. When ctx ends, the peer is told so. The error is what ended the connection, nil when that was in good order.
func (b *Broker) Serve(ctx context.Context, nc net.Conn, guard Guard) error {
	return b.serve(ctx, nc, guard, false)
}

// Join is Serve for the connection to the router that the broker belongs to: it may do everything, and bridges reach other
// sites by it.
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
		return fmt.Errorf("before AMQP began: %w", err)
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
