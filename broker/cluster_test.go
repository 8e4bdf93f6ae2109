package broker_test

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/cluster"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/testkit/smalldisk"
	"qdrouter/internal/testkit/testsize"
)

// A testCluster is an in-process cluster on a network that can be partitioned. Clients reach the leader's broker at one address.
type testCluster struct {
	t     *testing.T
	front net.Listener // accepts clients for the current leader
	peers []cluster.Peer
	known []cluster.Peer // the member list that start configures
	all   map[string]*testMember

	watchdog time.Duration // 0 = the default
	election time.Duration // 0 = the default
	queues   []queue.Definition
	wrapConn func(net.Conn) net.Conn // if not nil, wraps each connection between members

	misdirected sync.Map // by address: the address that it leads to instead

	mu      sync.Mutex
	cut     map[[2]string]bool
	conns   map[net.Conn][2]string
	leading map[string]*broker.Broker
	log     strings.Builder // of all members
}

func (f *testCluster) logf(format string, args ...any) {
	f.t.Logf(format, args...)
	f.mu.Lock()
	defer f.mu.Unlock()
	fmt.Fprintf(&f.log, format+"\n", args...)
}

func (f *testCluster) hasLogged(text string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return strings.Contains(f.log.String(), text)
}

// A testMember is one member of a testCluster.
type testMember struct {
	id, dir string
	full    atomic.Bool                            // its store sees no free disk space
	free    atomic.Int64                           // otherwise it sees this much; 0 = plenty
	fault   atomic.Pointer[func(store.Step) error] // injects faults into its store and, at stepLog, into its Raft log
	disk    *smalldisk.Disk                        // if not nil, the file system of dir
	*cluster.Member
}

// stepLog is a write to the log of a member.
const stepLog store.Step = "log"

// injectAt makes the member call do at a step, and fail the step with its error.
func (m *testMember) injectAt(step store.Step, do func() error) {
	fault := func(s store.Step) error {
		if s != step {
			return nil
		}
		return do()
	}
	m.fault.Store(&fault)
}

func (m *testMember) runFault(s store.Step) error {
	if fault := m.fault.Load(); fault != nil {
		return (*fault)(s)
	}
	return nil
}

// newTestCluster creates n members without starting them.
func newTestCluster(t *testing.T, n int) *testCluster {
	t.Helper()
	f := &testCluster{t: t, queues: []queue.Definition{{Name: "q", Durable: true, DuplicateWindow: 100}}, all: map[string]*testMember{}, cut: map[[2]string]bool{}, conns: map[net.Conn][2]string{}, leading: map[string]*broker.Broker{}}
	for i := range n {
		id := fmt.Sprintf("n%d", i+1)
		f.peers = append(f.peers, cluster.Peer{ID: id, Address: freeAddress(t)})
		f.all[id] = &testMember{id: id, dir: t.TempDir()}
	}
	f.known = f.peers
	var err error
	if f.front, err = listen(t); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		f.front.Close()
		for id := range f.all {
			f.stop(id)
		}
	})
	go func() {
		for {
			nc, err := f.front.Accept()
			if err != nil {
				return
			}
			if b := f.leader(); b != nil {
				go b.Serve(t.Context(), nc, nil)
			} else {
				nc.Close()
			}
		}
	}()
	return f
}

// leader returns the leader's broker. While a partitioned leader has not stepped down yet, it may return either one.
func (f *testCluster) leader() *broker.Broker {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, b := range f.leading {
		return b
	}
	return nil
}

// start starts the named members, or all if none is named.
func (f *testCluster) start(ids ...string) {
	f.t.Helper()
	if len(ids) == 0 {
		for _, p := range f.peers {
			ids = append(ids, p.ID)
		}
	}
	for _, id := range ids {
		m := f.all[id]
		var listener net.Listener
		until(f.t, "the port of "+id, func() (ok bool) {
			var err error
			listener, err = listenOn(f.t, f.address(id))
			return err == nil
		})
		var err error
		m.Member, err = cluster.New(cluster.Options{
			Name: "c1", Member: id, Members: f.known, Dir: m.dir, Listener: listener, Logf: f.logf,
			Dial: func(_ context.Context, address string) (net.Conn, error) { return f.dial(id, address) },
			Lead: func(ctx context.Context, s *cluster.Term) { f.runBroker(ctx, id, s) },
			Store: store.Options{Fault: m.runFault, Free: func(string) (int64, error) {
				if m.disk != nil {
					return m.disk.Free(), nil
				}
				if m.full.Load() {
					return 0, nil
				}
				return cmp.Or(m.free.Load(), 1<<40), nil
			}},
			ElectionTimeout: f.election,
			Watchdog:        f.watchdog,
			Compare:         300 * time.Millisecond,
			Fault:           func() error { return m.runFault(stepLog) },
		})
		if err != nil {
			f.t.Fatal(err)
		}
	}
}

func (f *testCluster) address(id string) string {
	for _, p := range f.known {
		if p.ID == id {
			return p.Address
		}
	}
	return ""
}

func (f *testCluster) runBroker(ctx context.Context, id string, s *cluster.Term) {
	b, err := broker.New(broker.Options{Name: "b1", Store: s, Logf: f.t.Logf, Memory: 1 << 10})
	if err != nil {
		f.t.Logf("%s cannot open the broker: %v", id, err)
		return
	}
	if len(b.Queues()) == 0 {
		b.Declare(f.queues...) // this fails if leadership was lost meanwhile
	}
	f.mu.Lock()
	f.leading[id] = b
	f.mu.Unlock()
	<-ctx.Done()
	f.mu.Lock()
	delete(f.leading, id)
	f.mu.Unlock()
	b.Close()
}

func (f *testCluster) stop(id string) {
	m := f.all[id]
	if m.Member == nil {
		return
	}
	closed := make(chan error, 1)
	go func(m *cluster.Member) { closed <- m.Close() }(m.Member)
	select {
	case err := <-closed:
		if err != nil {
			f.t.Errorf("%s: %v", id, err)
		}
	case <-time.After(time.Minute):
		f.t.Errorf("%s cannot be closed: %+v", id, m.Status())
	}
	m.Member = nil
}

func (f *testCluster) dial(from, address string) (net.Conn, error) {
	if other, ok := f.misdirected.Load(address); ok {
		address = other.(string)
	}
	to := ""
	for _, p := range f.peers {
		if p.Address == address {
			to = p.ID
		}
	}
	c, err := connectTo(address)
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.cut[[2]string{from, to}] {
		c.Close()
		return nil, errors.New("the network is cut")
	}
	f.conns[c] = [2]string{from, to}
	if f.wrapConn != nil {
		c = f.wrapConn(c)
	}
	return c, nil
}

// partition splits the network into groups. Unlisted members are in the first group; without arguments it heals the network.
func (f *testCluster) partition(groups ...[]string) {
	group := map[string]int{}
	for i, g := range groups {
		for _, id := range g {
			group[id] = i
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.cut)
	for a := range f.all {
		for b := range f.all {
			f.cut[[2]string{a, b}] = group[a] != group[b]
		}
	}
	for c, ends := range f.conns {
		if f.cut[ends] {
			c.Close()
			delete(f.conns, c)
		}
	}
}

// awaitState waits until a member reports one of the states.
func (f *testCluster) awaitState(id string, states ...string) {
	f.t.Helper()
	until(f.t, fmt.Sprint(id, " being ", states), func() bool {
		s := f.all[id].Status()
		return slices.Contains(states, s.State)
	})
}

// awaitHealthy waits until one member is the leader and all others are READY, and returns the leader's id.
func (f *testCluster) awaitHealthy() (leader string) {
	f.t.Helper()
	until(f.t, "a leader and followers", func() bool {
		n := 0
		leader = ""
		for id, m := range f.all {
			switch m.Status().State {
			case cluster.Active:
				leader = id
				n++
			case cluster.Ready:
				n++
			}
		}
		return leader != "" && n == len(f.all) && f.leader() != nil
	})
	return leader
}

// attach attaches a link to the leader's broker, and returns nil if that fails.
func (f *testCluster) attach(role amqp.Role) *peer {
	nc, err := connectTo(f.front.Addr().String())
	if err != nil {
		return nil
	}
	return attach(f.t, nc, role)
}

// attach attaches a link to or from the queue q on a new connection, and returns nil if that fails.
func attach(t *testing.T, nc net.Conn, role amqp.Role) *peer {
	nc.SetDeadline(time.Now().Add(time.Minute))
	p := &peer{t: t, nc: nc, in: bufio.NewReader(nc)}
	a := &amqp.Attach{Name: "q", Role: role, Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some("q")}, InitialDeliveryCount: amqp.Some[uint32](0)}
	if role == amqp.RoleReceiver {
		a = &amqp.Attach{Name: "q", Role: role, Source: from("q"), Target: &amqp.Target{}}
	}
	b := append([]byte{}, amqp.HeaderAMQP[:]...)
	for _, x := range []amqp.Performative{&amqp.Open{ContainerID: "peer"}, &amqp.Begin{IncomingWindow: 1 << 30, OutgoingWindow: 1000}, a} {
		b = amqp.AppendFrame(b, amqp.FrameAMQP, 0, x)
	}
	nc.Write(b)
	var header amqp.ProtocolHeader
	if _, err := p.in.Read(header[:]); err == nil {
		for {
			x, _, err := p.next()
			if err != nil {
				break
			}
			if _, refused := x.(*amqp.Detach); refused {
				break
			}
			if a, ok := x.(*amqp.Attach); ok && (a.Target != nil && a.Source != nil) {
				if role == amqp.RoleReceiver {
					p.nc.Write(amqp.AppendFrame(nil, amqp.FrameAMQP, 0, credit(0, 0, 100)))
				}
				return p
			}
		}
	}
	nc.Close()
	return nil
}

func (f *testCluster) startLoad(l *ledger, producers, consumers int) (finish func()) {
	return startLoad(f.t, l, f.attach, producers, consumers, 100)
}

// startLoad starts producers, each with window messages in flight, and consumers. finish stops the producers, waits until every
// accepted message is consumed, and reports the ledger's violations.
func startLoad(t *testing.T, l *ledger, attach func(amqp.Role) *peer, producers, consumers, window int) (finish func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var sending, receiving sync.WaitGroup
	work := func(ctx context.Context, role amqp.Role, do func(p *peer)) {
		for ctx.Err() == nil {
			p := attach(role)
			if p == nil {
				time.Sleep(10 * time.Millisecond)
				continue
			}
			release := context.AfterFunc(ctx, func() { p.nc.Close() })
			do(p)
			release()
			p.nc.Close()
		}
	}
	done, stop := context.WithCancel(t.Context())
	for range producers {
		sending.Go(func() { work(ctx, amqp.RoleSender, func(p *peer) { produce(p, l, window) }) })
	}
	for range consumers {
		receiving.Go(func() {
			work(done, amqp.RoleReceiver, func(p *peer) { consume(p, l, func() bool { return done.Err() != nil }) })
		})
	}
	return func() {
		t.Helper()
		cancel()
		sending.Wait()
		until(t, "everything accepted", func() bool { return l.open() == 0 })
		stop()
		receiving.Wait()
		for _, w := range l.wrong[:min(10, len(l.wrong))] {
			t.Error(w)
		}
		t.Logf("%d messages accepted", l.accepted)
	}
}

// The queue fails over when the leader stops, and no message is lost or redelivered after its settlement.
func TestClusterFailsOver(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	f := newTestCluster(t, 3)
	f.start()
	l := newLedger()
	l.counts = map[uint64]uint32{}
	finish := f.startLoad(l, 2, 2)
	for range scale(3, 50) {
		leader := f.awaitHealthy()
		time.Sleep(rand.N(200 * time.Millisecond)) // stop it at a random point of its work
		f.stop(leader)
		gone := time.Now()
		until(t, "another leader", func() bool { return f.leader() != nil })
		t.Logf("a new leader after %v", time.Since(gone).Round(time.Millisecond))
		f.start(leader)
	}
	f.awaitHealthy()
	finish()
}

// sendOne sends a message and records it in the ledger, retrying until it is accepted.
func (f *testCluster) sendOne(l *ledger, size int) {
	f.t.Helper()
	id := l.id()
	once := &amqp.Properties{MessageID: rand.Uint64()} // it is sent again when the leader changes
	f.put(&amqp.Message{Properties: once, Body: append(binary.BigEndian.AppendUint64(nil, id), bytes.Repeat([]byte{'x'}, size)...)})
	l.accept(id)
}

// storeEverywhere sends messages of a size, and waits until the members have equal stores.
func (f *testCluster) storeEverywhere(l *ledger, count, size int) {
	f.t.Helper()
	for range count {
		f.sendOne(l, size)
	}
	f.awaitEqualDigests()
}

// put sends a message until it is accepted.
func (f *testCluster) put(m *amqp.Message) {
	f.t.Helper()
	until(f.t, "an accepted message", func() bool {
		p := f.attach(amqp.RoleSender)
		if p == nil {
			return false
		}
		defer p.nc.Close()
		b := m.Append(nil)
		for i := 0; i < len(b); i += 60_000 {
			t := &amqp.Transfer{DeliveryID: amqp.Some[uint32](0), DeliveryTag: []byte{1}, More: i+60_000 < len(b)}
			if _, err := p.nc.Write(amqp.AppendTransferFrame(nil, 0, t, b[i:min(len(b), i+60_000)])); err != nil {
				return false
			}
		}
		for {
			x, _, err := p.next()
			if _, detached := x.(*amqp.Detach); detached || err != nil { // it has sent without credit
				return false
			}
			if d, ok := x.(*amqp.Disposition); ok {
				return string(d.State) == string(amqp.StateAccepted)
			}
		}
	})
}

// depth returns the number of messages in the queue, once there is a leader.
func (f *testCluster) depth() (n int64) {
	f.t.Helper()
	until(f.t, "a leader with the queue", func() bool {
		b := f.leader()
		if b == nil {
			return false
		}
		q, ok := b.Queue("q")
		n = q.Count
		return ok
	})
	return n
}

// A partitioned leader becomes STALLED and the majority continues. Without any majority all members stall until the network heals.
func TestMinorityIsStalled(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	f := newTestCluster(t, 3)
	f.start()
	l := newLedger()
	l.counts = map[uint64]uint32{}
	finish := f.startLoad(l, 2, 2)
	for i := range scale(2, 30) {
		leader := f.awaitHealthy()
		until(t, "messages", func() bool { return l.count() > 1000*i })
		var others []string
		for id := range f.all {
			if id != leader {
				others = append(others, id)
			}
		}
		f.partition([]string{leader}, others)
		f.awaitState(leader, cluster.Stalled)
		until(t, "another leader", func() bool {
			return f.all[others[0]].Status().State == cluster.Active || f.all[others[1]].Status().State == cluster.Active
		})
		f.awaitProgress(l)
		f.partition([]string{leader}, others[:1], others[1:])
		for id := range f.all {
			f.awaitState(id, cluster.Stalled)
		}
		until(t, "no leader", func() bool { return f.leader() == nil })
		f.partition()
	}
	f.awaitHealthy()
	finish()
	f.awaitEqualDigests()
}

// A partitioned leader accepts no message sent after the partition, and no earlier one later than a second after its lease has
// expired. It closes its client connections.
func TestCutOffLeaderAcceptsNothing(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.election = time.Second // the client connections need a stable leader
		f.start()
		leader := f.awaitHealthy()
		busy, late := f.attach(amqp.RoleSender), f.attach(amqp.RoleSender)
		if busy == nil || late == nil {
			t.Fatal("the leader takes no senders")
		}
		defer busy.nc.Close()
		defer late.nc.Close()
		before, after := newLedger(), newLedger()
		var sending sync.WaitGroup
		sending.Go(func() { produce(busy, before, 10) })
		f.awaitProgress(before)
		f.partition(nil, []string{leader})
		sending.Go(func() { produce(late, after, 10) })
		time.Sleep(f.election/2 + time.Second)
		inTime := before.count()
		f.awaitState(leader, cluster.Stalled)
		sending.Wait()
		if n := before.count() - inTime; n > 0 || after.count() > 0 {
			t.Errorf("%d messages were accepted too late, and %d that were sent after the cut", n, after.count())
		}
	})
}

// The short, in-process form of TestClusterUnderRandomFaults: the network is partitioned at random while a member is down, or its
// disk hangs or is full. QDROUTER_SEED repeats a schedule.
func TestRandomSchedules(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	seed := chosenSeed()
	t.Logf("QDROUTER_SEED=%d", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	f := newTestCluster(t, 3)
	f.start()
	f.awaitEqualDigests() // every member has received the initial snapshot
	l := newLedger()
	l.counts = map[uint64]uint32{}
	finish := f.startLightLoad(l)
	for i := range scale(3, 90) {
		f.awaitProgress(l)
		groups := make([][]string, 3)
		for _, p := range f.peers {
			g := r.IntN(len(groups))
			groups[g] = append(groups[g], p.ID)
		}
		f.partition(groups...)
		m := f.all[f.peers[r.IntN(len(f.peers))].ID]
		lasts, cancel := context.WithTimeout(t.Context(), time.Duration(r.IntN(1500))*time.Millisecond)
		switch i % 3 {
		case 0:
			f.stop(m.id)
		case 1:
			m.injectAt(stepLog, func() error { <-lasts.Done(); return nil })
		case 2:
			m.full.Store(true)
		}
		<-lasts.Done()
		cancel()
		m.full.Store(false)
		if m.Member == nil {
			f.start(m.id)
		}
		f.partition()
	}
	f.awaitProgress(l)
	finish()
	f.awaitEqualDigests()
}

// After all members were shut down, the cluster restarts without an operator and has every accepted message.
func TestClusterSurvivesAFullRestart(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.start()
		l := newLedger()
		f.awaitHealthy()
		for _, size := range []int{0, 100, 3 << 20, 10} { // one takes several entries of the log
			f.sendOne(l, size)
		}
		for range 2 {
			for id := range f.all {
				f.stop(id)
			}
			f.start()
			f.awaitHealthy()
		}
		if n := f.depth(); n != 4 {
			t.Errorf("%d messages are left of 4", n)
		}
	})
}

// Stopping a cluster under load leaves identical stores, and the cluster resumes from them.
func TestAllStopLeavesEqualStores(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.election = time.Second // the leader must stay
		f.start()
		f.awaitEqualDigests()
		l := newLedger()
		finish := f.startLightLoad(l)
		f.awaitProgress(l)
		if err := f.all[f.otherMember(f.awaitHealthy())].As("").StopAll(); err != nil {
			t.Fatal(err)
		}
		found := map[string]bool{}
		for id, m := range f.all {
			f.awaitState(id, cluster.Stopped)
			alone := t.TempDir() // with empty journals and no log
			data, err := os.ReadFile(filepath.Join(m.dir, "queues.db"))
			if err := errors.Join(err, os.WriteFile(filepath.Join(alone, "queues.db"), data, 0o600)); err != nil {
				t.Fatal(err)
			}
			for _, journal := range []string{"journal.0", "journal.1"} {
				if err := os.WriteFile(filepath.Join(alone, journal), nil, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			s, err := store.Open(alone, store.Options{})
			if err != nil {
				t.Fatal(err)
			}
			digest, err := s.Digest()
			found[fmt.Sprintf("%x at %x", digest, s.Mark())] = true
			if err := errors.Join(err, s.Close()); err != nil {
				t.Fatal(err)
			}
			f.stop(id)
		}
		if len(found) != 1 {
			t.Errorf("the stores differ: %v", found)
		}
		requireCleanEqualStores(t, f.all["n1"].dir, f.all["n2"].dir, f.all["n3"].dir)
		f.election = 0
		f.start()
		f.awaitProgress(l)
		finish()
	})
}

// A failed transfer reports the leader's error, not a follower's "is not the leader".
func TestTransferIsAnsweredByTheLeader(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.election = time.Second // the leader must stay
		f.start()
		m := f.all["n1"]
		until(t, "n1 leading", func() bool { m.Transfer("n1"); return f.awaitHealthy() == "n1" })
		if err := m.Transfer("n1"); err != nil {
			t.Errorf("transfer to the leader: %v", err)
		}
		f.stop("n2")
		if err := m.Transfer("n2"); err == nil || strings.Contains(err.Error(), "is not the leader") {
			t.Errorf("transfer to a stopped member: %v", err)
		}
	})
}

// A member whose disk was replaced catches up from the leader, and only then votes.
func TestNewMemberCatchesUp(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	f := newTestCluster(t, 3)
	f.start()
	l := newLedger()
	f.awaitHealthy()
	finish := f.startLoad(l, 2, 0)
	until(t, "a backlog", func() bool { return f.depth() > int64(scale(3000, 400_000)) })
	f.stop("n2")
	f.all["n2"].dir = t.TempDir()
	began := time.Now()
	f.start("n2")
	f.awaitHealthy()
	t.Logf("it is ready after %v, with %d messages", time.Since(began).Round(time.Millisecond), f.depth())
	f.stop("n1") // the quorum now depends on n2
	f.sendOne(l, 1)
	f.start("n1")
	f.awaitHealthy()
	stop := f.startLoad(l, 0, 2)
	finish()
	stop()
	if n := l.refused.Load(); n > 0 {
		t.Errorf("%d messages were refused", n)
	}
}

// The store of a standalone broker bootstraps a cluster with all its messages.
func TestOneStoreBecomesACluster(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		b, addr := start(t, broker.Options{Dir: f.all["n2"].dir}, queue.Definition{Name: "q", Durable: true})
		p := open(t, addr)
		p.sender(0, "q")
		for i := range uint32(5) {
			p.put(0, i, nil, durableMessage("m"))
		}
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
		f.start()
		f.stop(f.awaitHealthy())
		until(t, "the messages at another member", func() bool { return f.depth() == 5 })
	})
}

// A member with the store of another cluster is refused, and reports why.
func TestStoresOfTwoClustersDoNotMix(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f, other := newTestCluster(t, 3), newTestCluster(t, 3)
		for _, x := range []*testCluster{f, other} {
			x.start()
			x.awaitHealthy()
			for id := range x.all {
				x.stop(id)
			}
		}
		f.all["n3"].dir = other.all["n3"].dir
		f.start()
		f.awaitState("n1", cluster.Active, cluster.Ready)
		until(t, "the reason", func() bool {
			s := f.all["n3"].Status()
			return s.State == cluster.Stalled && strings.Contains(s.Why, "another cluster")
		})
	})
}

// After the majority is lost, Recover makes the survivor a cluster of one, which other members can join.
func TestLostMajorityIsRecovered(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.start()
		l := newLedger()
		f.awaitHealthy()
		f.storeEverywhere(l, 5, 1)
		f.stop("n1")
		f.stop("n2")
		f.awaitState("n3", cluster.Stalled)
		until(t, "advice to recover", func() bool { return strings.Contains(f.all["n3"].Status().Why, "qdcluster --recover") })
		index, err := f.all["n3"].Recover()
		if err != nil || index == 0 {
			t.Fatal(index, err)
		}
		f.awaitState("n3", cluster.Active)
		until(t, "the messages", func() bool { return f.depth() == 5 })
		f.start("n1") // with its old data
		until(t, "the reason", func() bool { return strings.Contains(f.all["n1"].Status().Why, "another cluster") })
		if _, err := f.all["n1"].Recover(); err == nil {
			t.Error("a second one is recovered")
		}
		if err := f.all["n3"].As("").Add("n1", ""); err != nil {
			t.Fatal(err)
		}
		f.all["n2"].dir = t.TempDir()
		f.start("n2")
		f.awaitHealthy()
		f.stop("n3")
		until(t, "the messages elsewhere", func() bool { return f.depth() == 5 })
		if _, err := f.all["n1"].Recover(); err == nil {
			t.Error("a cluster with a majority is recovered")
		}
	})
}

// otherMember returns the id of a member other than id.
func (f *testCluster) otherMember(id string) string {
	if id == "n1" {
		return "n2"
	}
	return "n1"
}

// startLightLoad is startLoad at a low rate, which leaves CPU time for parallel tests.
func (f *testCluster) startLightLoad(l *ledger) (finish func()) {
	return startLoad(f.t, l, func(role amqp.Role) *peer {
		nc, err := connectTo(f.front.Addr().String())
		if err != nil {
			return nil
		}
		return attach(f.t, slowConn{nc}, role)
	}, 1, 1, 10)
}

// awaitProgress waits until more messages were accepted.
func (f *testCluster) awaitProgress(l *ledger) {
	f.t.Helper()
	before := l.count()
	until(f.t, "more messages", func() bool { return l.count() > before+20 })
}

// awaitEqualDigests waits until all members report the same digest at an index after the current commit index. No member may have
// resynced to get there.
func (f *testCluster) awaitEqualDigests() {
	f.t.Helper()
	done := f.all[f.awaitHealthy()].Status().Committed
	until(f.t, "equal digests", func() bool {
		count := map[[2]uint64]int{}
		for _, m := range f.all {
			for _, n := range m.Status().Notes {
				key := [2]uint64{n.Index, n.Digest}
				if count[key]++; count[key] == len(f.all) && n.Index > done {
					return true
				}
			}
		}
		return false
	})
	for id, m := range f.all {
		if _, err := os.Stat(filepath.Join(m.dir, "_cluster.bak.0001")); err == nil {
			f.t.Errorf("%s diverged and has resynced", id)
		}
	}
}

// A leader whose disk hangs is replaced.
func TestLeaderWithHangingDiskIsReplaced(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.watchdog = 500 * time.Millisecond
		f.start()
		l := newLedger()
		finish := f.startLightLoad(l)
		for _, step := range []store.Step{stepLog, store.StepWrite, store.StepCarry} {
			leader := f.awaitHealthy()
			hangs, heal := context.WithCancel(t.Context())
			f.all[leader].injectAt(step, func() error { <-hangs.Done(); return nil })
			until(t, fmt.Sprint("another leader while a disk hangs at ", step), func() bool {
				next := f.all[f.otherMember(leader)].Status().Leader
				return next != "" && next != leader
			})
			heal()
			f.awaitProgress(l)
		}
		finish()
		f.awaitEqualDigests()
	})
}

// A member fails at its first disk error and reports it. The cluster continues without loss, and the member rejoins after a
// restart.
func TestFailingDiskEndsItsMember(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	f := newTestCluster(t, 3)
	f.start()
	l := newLedger()
	finish := f.startLightLoad(l)
	for _, tt := range []struct {
		step  store.Step
		leads bool
	}{
		{stepLog, true}, {store.StepSync, true}, {stepLog, false}, {store.StepSync, false},
		{store.StepWrite, true}, {store.StepCarry, true}, {store.StepWrite, false}, {store.StepCarry, false},
	}[:scale(3, 8)] {
		id := f.awaitHealthy()
		if !tt.leads {
			id = f.otherMember(id)
		}
		m := f.all[id]
		m.injectAt(tt.step, func() error {
			m.fault.Store(nil)
			return syscall.EIO
		})
		f.awaitState(id, cluster.Failed)
		f.awaitProgress(l)
		if s := m.Status(); s.State != cluster.Failed || !strings.Contains(s.Why, syscall.EIO.Error()) {
			t.Errorf("%+v: the member is %s: %s", tt, s.State, s.Why)
		}
		if err := m.Close(); err != nil && !errors.Is(err, syscall.EIO) {
			t.Errorf("%+v: %v", tt, err)
		}
		f.start(id)
	}
	finish()
	f.awaitEqualDigests()
}

// A member that cannot store its term fails without crashing the process.
func TestElectionOnAFullDisk(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 1)
		f.all["n1"].injectAt(stepLog, func() error { return syscall.ENOSPC })
		f.start()
		f.awaitState("n1", cluster.Failed)
		f.stop("n1")
		f.all["n1"].fault.Store(nil)
		f.start()
		f.sendOne(newLedger(), 1)
	})
}

// A new leader has the queue's state: its flow stop between the thresholds, and the delivery counts and TTLs of its messages. The
// work of an open transaction is rolled back.
func TestNextLeaderHasTheQueueAsItWas(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.election = time.Second // the client connection needs a stable leader
		f.queues = []queue.Definition{{Name: "q", Durable: true, FlowStopCount: 3, FlowResumeCount: 2}, {Name: "brief", Durable: true}}
		f.start()
		leader := f.awaitHealthy()
		p := open(t, f.front.Addr().String())
		p.coordinator(0)
		txn := p.declare(0, 0)
		p.sender(1, "q")
		p.put(1, 1, txnState(txn, nil), message("never committed"))
		for i, body := range []string{"taken", "failed", "taken in the transaction", "waits"} {
			p.put(1, 2+uint32(i), nil, message(body))
		}
		p.receiver(2, from("q"))
		p.send(credit(2, 0, 3))
		for range 3 {
			want[*amqp.Transfer](p)
		}
		for i, outcome := range []amqp.Raw{amqp.StateAccepted, amqp.AppendModified(nil, true, false, nil), txnState(txn, amqp.StateAccepted)} {
			p.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: uint32(i), Settled: true, State: outcome})
		}
		p.sender(3, "brief")
		for i, ttl := range []uint32{3_600_000, 900} { // once these are accepted, the earlier work is committed too
			p.put(3, 6+uint32(i), nil, (&amqp.Message{Header: &amqp.Header{TTL: amqp.Some(ttl)}, Body: "m"}).Append(nil))
		}
		old := f.leader()
		f.partition(nil, []string{leader})
		var b *broker.Broker
		until(t, "another leader", func() bool { b = f.leader(); return b != nil && b != old })
		if q, _ := b.Queue("q"); !q.FlowStopped || q.FlowStoppedCount != 1 {
			t.Errorf("the queue has %+v, want it stopped for the first time", q.Stats)
		}
		list, err := b.FirstMessages("q", 0, 10)
		got := ""
		for _, m := range list {
			body, _ := text(t, m.Payload)
			got += fmt.Sprintf("%v %d; ", body, m.DeliveryCount)
		}
		if want := "failed 1; taken in the transaction 1; waits 0; "; got != want || err != nil {
			t.Errorf("the queue has %q, %v, want %q", got, err, want)
		}
		until(t, "a message to expire", func() bool { return depth(b, "brief") == 1 })
		if list, err = b.FirstMessages("brief", 0, 10); len(list) != 1 || list[0].Expires != list[0].Arrived+3_600_000 {
			t.Errorf("the message with a TTL of an hour is %+v, %v", list, err)
		}
	})
}

// Each failover counts a failed delivery for the messages that consumers had not settled (AMQP 1.0 part 3 §3.2.1). Messages that
// were released, skipped by a selector, browsed or beyond the credit keep their count.
func TestFailoverCountsWhatWasUnsettled(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.election = time.Second // the client connections need a stable leader
		f.queues = []queue.Definition{{Name: "q", Durable: true, Priorities: 10}}
		f.start()
		f.awaitHealthy()
		consumer := func(s *amqp.Source, n uint32) *peer {
			p := open(t, f.front.Addr().String())
			p.receiver(0, s)
			p.send(credit(0, 0, n))
			return p
		}
		failover := func(want string) {
			t.Helper()
			leader, old := f.awaitHealthy(), f.leader()
			f.partition(nil, []string{leader})
			f.awaitState(leader, cluster.Stalled)
			var b *broker.Broker
			until(t, "another leader", func() bool { b = f.leader(); return b != nil && b != old })
			list, err := b.FirstMessages("q", 0, 10)
			got := ""
			for _, m := range list {
				body, _ := text(t, m.Payload)
				got += fmt.Sprintf("%v %d; ", body, m.DeliveryCount)
			}
			if got != want || err != nil {
				t.Fatalf("the queue has %q, %v, want %q", got, err, want)
			}
			f.partition()
		}
		gets := func(p *peer, body string, count uint32) *amqp.Transfer {
			t.Helper()
			tr, payload := wantPayload[*amqp.Transfer](p)
			if got, n := text(t, payload); got != body || n != count {
				t.Fatalf("received %v with the count %d, want %s with %d", got, n, body, count)
			}
			return tr
		}
		early := consumer(from("q"), 1)
		for _, body := range []string{"awaited", "released", "passed", "selected", "last"} {
			f.put(&amqp.Message{ApplicationProperties: amqp.Map{{Key: "name", Value: body}}, Body: body})
		}
		gets(early, "awaited", 0)
		f.put(&amqp.Message{Header: &amqp.Header{Priority: amqp.Some[uint8](9)}, Body: "urgent"})
		p := consumer(from("q"), 2)
		gets(p, "urgent", 0)
		p.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: gets(p, "released", 0).DeliveryID.V, State: amqp.StateReleased})
		want[*amqp.Disposition](p)
		selects, browses := from("q"), from("q")
		selects.Filter = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("selector"),
			Value: amqp.Described{Descriptor: amqp.Symbol("apache.org:selector-filter:string"), Value: "name = 'selected'"}}})
		browses.DistributionMode = "copy"
		gets(consumer(selects, 10), "selected", 0)
		gets(consumer(browses, 10), "released", 0)
		failover("awaited 1; released 0; passed 0; selected 1; last 0; urgent 1; ")

		f.awaitHealthy()
		p = consumer(from("q"), 0)
		drain := credit(0, 0, 1)
		drain.Drain = true
		p.send(drain)
		gets(p, "urgent", 1)
		failover("awaited 1; released 0; passed 0; selected 1; last 0; urgent 2; ")
	})
}

// A message that is resent to the new leader after a failover is detected as a duplicate.
func TestNextLeaderDetectsDuplicates(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.start()
		f.awaitHealthy()
		m := &amqp.Message{Properties: &amqp.Properties{MessageID: "once"}, Body: []byte("12345678")}
		f.put(m)
		f.stop(f.awaitHealthy())
		f.put(m)
		if n := f.depth(); n != 1 {
			t.Errorf("the queue has %d messages, want 1", n)
		}
	})
}

// A leader whose disk is full transfers leadership to a member with free space.
func TestLeaderWithFullDiskStepsDown(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.start()
		l := newLedger()
		leader := f.awaitHealthy()
		f.all[leader].full.Store(true)
		until(t, "another leader", func() bool {
			f.sendOne(l, 1)
			s := f.all[leader].Status()
			return s.State == cluster.Ready && strings.Contains(s.Why, "nearly full")
		})
		f.awaitHealthy()
		f.sendOne(l, 1)
		f.startLoad(l, 0, 1)()
	})
}

// A message that is damaged on one member's disk is served from another replica, and that member resyncs.
func TestFlippedBitCostsNothing(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.start()
		l := newLedger()
		f.awaitHealthy()
		f.storeEverywhere(l, 20, 2000)
		const id = "n2"
		f.stop(id)
		path := filepath.Join(f.all[id].dir, "queues.db")
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		payload := bytes.Repeat([]byte{'x'}, 2000)
		if !bytes.Contains(data, payload) {
			t.Fatal("no message found")
		}
		if err := os.WriteFile(path, bytes.ReplaceAll(data, payload, append(payload[:1999:1999], 'y')), 0o600); err != nil {
			t.Fatal(err)
		}
		for range 2 { // Inspect changes nothing
			if r, err := cluster.Inspect(f.all[id].dir); err != nil || r.Damaged == 0 {
				t.Errorf("the store is said to be\n%v%v", r, err)
			}
		}
		f.start(id)
		until(t, id+" leading", func() bool { return f.awaitHealthy() == id || f.all[id].Transfer(id) != nil })
		f.startLoad(l, 0, 1)()
		until(t, "the damaged data to be quarantined", func() bool {
			_, err := os.Stat(filepath.Join(f.all[id].dir, "_cluster.bak.0001"))
			return err == nil
		})
		f.awaitHealthy()
	})
}

// A member whose store has diverged detects that from the digests, and resyncs.
func TestDivergedMemberResyncs(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.start()
		l := newLedger()
		f.awaitHealthy()
		for range 3 {
			f.sendOne(l, 10)
		}
		sent := f.all[f.awaitHealthy()].Status().Committed
		until(t, "n2 having them", func() bool {
			notes := f.all["n2"].Status().Notes // digests, of which one must follow the messages
			return len(notes) > 0 && notes[len(notes)-1].Index > sent
		})
		f.stop("n2")
		dir := f.all["n2"].dir
		s, err := store.Open(dir, store.Options{})
		if err != nil {
			t.Fatal(err)
		}
		lost := make(chan error, 1)
		s.Apply([]queue.Op{{Kind: queue.Dequeue, Queue: 1, Seq: 2}}, func(err error) { lost <- err })
		if err := errors.Join(<-lost, s.Close()); err != nil {
			t.Fatal(err)
		}
		f.start("n2")
		until(t, "its data to be quarantined", func() bool {
			_, err := os.Stat(filepath.Join(dir, "_cluster.bak.0001"))
			return err == nil
		})
		f.awaitHealthy()
		for _, id := range []string{"n1", "n3"} {
			if _, err := os.Stat(filepath.Join(f.all[id].dir, "_cluster.bak.0001")); err == nil {
				t.Errorf("%s has resynced too", id)
			}
		}
		until(t, "n2 leading", func() bool { return f.awaitHealthy() == "n2" || f.all["n2"].Transfer("n2") != nil })
		until(t, "all messages there", func() bool { return f.depth() == 3 })
	})
}
