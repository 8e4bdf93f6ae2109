package broker_test

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	client "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/testkit/testsize"
)

// A bridgePath connects a broker that has a bridge to another broker, as a link route does, by copying bytes in both directions. It
// can be cut, and then reconnects.
type bridgePath struct {
	t    *testing.T
	from func() (net.Conn, error) // dials the broker with the bridge, as its router does
	to   func() (net.Conn, error) // dials the broker with the replicationSource

	mu    sync.Mutex
	conns []net.Conn
	down  bool
}

func joinDialer(b *broker.Broker, t *testing.T) func() (net.Conn, error) {
	return func() (net.Conn, error) {
		l, err := listen(t)
		if err != nil {
			return nil, err
		}
		defer l.Close()
		ours, err := connectTo(l.Addr().String())
		if err != nil {
			return nil, err
		}
		theirs, err := l.Accept()
		if err != nil {
			return nil, err
		}
		go b.Join(t.Context(), theirs)
		return ours, nil
	}
}

// run keeps the path connected until the test ends.
func (l *bridgePath) run() {
	var running sync.WaitGroup
	running.Go(func() {
		for l.t.Context().Err() == nil {
			l.relayOnce()
		}
	})
	l.t.Cleanup(func() {
		l.hold(true)
		running.Wait()
	})
}

// relayOnce connects the two brokers until one side closes.
func (l *bridgePath) relayOnce() {
	l.mu.Lock()
	down := l.down
	l.mu.Unlock()
	if down {
		time.Sleep(time.Millisecond)
		return
	}
	var ends [2]net.Conn
	var readers [2]*bufio.Reader
	for i, connect := range []func() (net.Conn, error){l.from, l.to} {
		nc, err := connect()
		if err != nil {
			return
		}
		defer nc.Close()
		ends[i], readers[i] = nc, bufio.NewReader(nc)
		l.mu.Lock()
		down := l.down // it may have changed since the last check
		l.conns = append(l.conns, nc)
		l.mu.Unlock()
		if down {
			return
		}
		open := amqp.AppendFrame(amqp.HeaderAMQP[:], amqp.FrameAMQP, 0, &amqp.Open{ContainerID: "line", MaxFrameSize: amqp.Some[uint32](64 << 10)})
		nc.Write(open)
		head := make([]byte, 12)
		if _, err := io.ReadFull(readers[i], head); err != nil {
			return
		}
		if _, err := io.CopyN(io.Discard, readers[i], int64(head[10])<<8+int64(head[11])-4); err != nil {
			return
		}
	}
	var copying sync.WaitGroup
	for i := range ends {
		copying.Go(func() {
			io.Copy(ends[1-i], readers[i])
			ends[0].Close()
			ends[1].Close()
		})
	}
	copying.Wait()
	l.mu.Lock()
	l.conns = nil
	l.mu.Unlock()
}

// cut drops the current connection.
func (l *bridgePath) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, nc := range l.conns {
		nc.Close()
	}
}

// hold takes the path down and keeps it down, or lets it reconnect.
func (l *bridgePath) hold(down bool) {
	l.mu.Lock()
	l.down = down
	l.mu.Unlock()
	if down {
		l.cut()
	}
}

// twoSites starts a source broker that replicates queue-a and queue-b, and a backup broker with a bridge to it.
func twoSites(t *testing.T, here, there broker.Options) (source, backup *broker.Broker, sourceAddr, backupAddr string, l *bridgePath) {
	t.Helper()
	return twoSitesWith(t, here, there,
		queue.Definition{Name: "queue-a", Durable: here.Dir != "", Events: queue.AllEvents},
		queue.Definition{Name: "queue-b", Durable: here.Dir != "", Events: queue.Enqueues})
}

// twoSitesWith starts a source broker with these queues, and a backup broker with a bridge to it.
func twoSitesWith(t *testing.T, here, there broker.Options, queues ...queue.Definition) (source, backup *broker.Broker, sourceAddr, backupAddr string, l *bridgePath) {
	t.Helper()
	source, sourceAddr = start(t, here, append([]queue.Definition{logQueue(here.Dir != "")}, queues...)...)
	backup, backupAddr = start(t, there, bridgeQueue(there.Dir != ""))
	return source, backup, sourceAddr, backupAddr, bridgePathTo(t, backup, sourceAddr)
}

func logQueue(durable bool) queue.Definition {
	return queue.Definition{Name: "replication-queue", Durable: durable, Role: queue.Log, Feed: queue.Feed{Origin: fmt.Sprint("origin-", durable)}}
}

func bridgeQueue(durable bool) queue.Definition {
	return queue.Definition{Name: "bridge", Durable: durable, Role: queue.Bridging,
		Bridge: queue.Bridge{Source: "replication-queue", Ack: 50, Sync: true}}
}

// depth returns the number of messages in a queue, or -1 if the queue does not exist.
func depth(b *broker.Broker, name string) int64 {
	q, ok := b.Queue(name)
	if !ok {
		return -1
	}
	return q.Count
}

// A replica mirrors every change at the source. A queue that receives only enqueues keeps its messages.
func TestReplicaFollowsItsQueue(t *testing.T) {
	for name, dirs := range map[string][2]string{"memory": {}, "stores": {t.TempDir(), t.TempDir()}} {
		t.Run(name, func(t *testing.T) {
			_, backup, addr, _, _ := twoSites(t, broker.Options{Dir: dirs[0]}, broker.Options{Dir: dirs[1]})
			p := open(t, addr)
			p.sender(0, "queue-a")
			p.sender(1, "queue-b")
			for i := range uint32(10) {
				p.put(i%2, i, nil, body(uint64(i)))
			}
			until(t, "the copies", func() bool { return depth(backup, "queue-a") == 5 && depth(backup, "queue-b") == 5 })
			for handle, name := range []string{"queue-a", "queue-b"} {
				p.receiver(uint32(handle)+2, from(name))
				p.send(credit(uint32(handle)+2, 0, 3))
				for range 3 {
					tr := want[*amqp.Transfer](p)
					p.settle(tr, amqp.StateAccepted)
				}
			}
			until(t, "the messages to go", func() bool { return depth(backup, "queue-a") == 2 })
			if n := depth(backup, "queue-b"); n != 5 {
				t.Errorf("queue-b has %d messages at the backup, want all 5", n)
			}
		})
	}
}

// equal waits until two queues have the same messages with the same sequence numbers, and reports any difference.
func equal(t *testing.T, a, b *broker.Broker, name string) {
	t.Helper()
	differ := ""
	for end := time.Now().Add(60 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		if differ = difference(t, a, b, name); differ == "" {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%s: %s; the bridge is %+v", name, differ, b.Bridges())
		}
	}
}

func difference(t *testing.T, a, b *broker.Broker, name string) string {
	if x, y := depth(a, name), depth(b, name); x != y {
		return fmt.Sprintf("%d messages, and %d at the backup", x, y)
	}
	for at := queue.Seq(0); ; {
		x, err := a.FirstMessages(name, at, 1000)
		if err != nil {
			t.Fatal(err)
		}
		y, err := b.FirstMessages(name, at, 1000)
		if err != nil {
			t.Fatal(err)
		}
		if len(x) != len(y) {
			return fmt.Sprintf("from %d on %d messages wait, and %d at the backup", at, len(x), len(y))
		}
		for i := range x {
			if x[i].Seq != y[i].Seq || !bytes.Equal(x[i].Payload, y[i].Payload) {
				return fmt.Sprintf("message %d is %d at the backup, or has another body", x[i].Seq, y[i].Seq)
			}
		}
		if len(x) == 0 {
			return ""
		}
		at = x[len(x)-1].Seq + 1
	}
}

// pausingConn is a connection whose writes wait while it is paused.
type pausingConn struct {
	net.Conn
	paused *atomic.Bool
}

func (c pausingConn) Write(b []byte) (int, error) {
	for c.paused.Load() {
		time.Sleep(time.Millisecond)
	}
	return c.Conn.Write(b)
}

// The connection between the sites is cut repeatedly under load. In the end, the replica equals its queue, and the enqueue-only
// queue has each message once, in order.
func TestCutLines(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	cuts, events := scale(8, 200), uint64(scale(40_000, 1_000_000))
	source, backup, addr, _, l := twoSites(t, broker.Options{Dir: t.TempDir()}, broker.Options{Dir: t.TempDir()})
	caughtUp(t, source, backup) // a message that is consumed during the first sync may count as unknown
	ledgers := map[string]*ledger{"queue-a": newLedger(), "queue-b": newLedger()}
	var clients sync.WaitGroup
	var ends []*peer
	var paused atomic.Bool
	defer paused.Store(false)
	for name, book := range ledgers {
		in, out := open(t, addr), open(t, addr)
		in.nc.SetDeadline(time.Time{})
		out.nc.SetDeadline(time.Time{})
		in.sender(0, name)
		in.nc = pausingConn{in.nc, &paused}
		out.receiver(0, from(name))
		out.send(credit(0, 0, 100))
		clients.Go(func() { produce(in, book, 100) })
		clients.Go(func() { consume(out, book, func() bool { return false }) })
		ends = append(ends, in, out)
	}
	count := func() (n uint64) {
		for _, name := range []string{"queue-a", "queue-b"} {
			q, _ := source.Queue(name)
			n += q.Enqueued
			if name == "queue-a" {
				n += q.Dequeued[queue.Taken]
			}
		}
		return n
	}
	for i := range uint64(cuts) {
		at := (events*i + rand.N(events)) / uint64(cuts)
		until(t, "more events", func() bool { return count() >= at })
		applied := bridgeState(backup).Applied // a path that is already down cannot be cut
		until(t, "events on the line", func() bool {
			s := bridgeState(backup)
			paused.Store(s.State != broker.BridgeRunning) // otherwise millions more messages are sent meanwhile
			return s.State == broker.BridgeRunning && s.Applied > applied
		})
		l.cut()
	}
	until(t, "the last events", func() bool { return count() >= events })
	for _, p := range ends {
		p.nc.Close()
	}
	clients.Wait()
	until(t, "the source to have read all", func() bool { return unused(source, "queue-a") && unused(source, "queue-b") })
	until(t, "the log to be empty", func() bool { return depth(source, "replication-queue") == 0 })
	equal(t, source, backup, "queue-a")
	a, _ := source.Queue("queue-b")
	b, _ := backup.Queue("queue-b")
	if a.Enqueued != b.Enqueued {
		t.Errorf("queue-b got %d messages at the source, and %d at the backup", a.Enqueued, b.Enqueued)
	}
	last := uint64(0)
	for at := queue.Seq(0); ; {
		list, err := backup.FirstMessages("queue-b", at, 1000)
		if err != nil {
			t.Fatal(err)
		}
		if len(list) == 0 {
			break
		}
		for _, m := range list {
			text, _ := text(t, m.Payload)
			if id := binary.BigEndian.Uint64(text.([]byte)); id <= last {
				t.Fatalf("message %d of queue-b arrived after %d", id, last)
			} else {
				last = id
			}
		}
		at = list[len(list)-1].Seq + 1
	}
	s := backup.Bridges()[0]
	if s.Gaps != 0 || s.Unknown != 0 {
		t.Errorf("the bridge has %+v, want no gaps and nothing unknown", s.BridgeStats)
	}
	if cuts >= 200 && s.Duplicates == 0 { // with few cuts, none may cause a redelivery
		t.Error("no cut has hit an event that was stored and not settled")
	}
	t.Logf("%d events with %d cuts; %d events were sent again and were dropped", count(), cuts, s.Duplicates)
}

// The first sync copies a queue's existing short and long messages, most of which are only on disk, while traffic continues.
func TestFirstSyncCopiesExistingMessages(t *testing.T) {
	t.Parallel()
	source, addr := start(t, broker.Options{Dir: t.TempDir(), Memory: 10_000}, queue.Definition{Name: "queue-a", Durable: true})
	ctx, s := dial(t, addr)
	snd, err := s.NewSender(ctx, "queue-a", nil)
	if err != nil {
		t.Fatal(err)
	}
	put := func(n, size int) {
		t.Helper()
		for range n {
			m := client.NewMessage(make([]byte, size))
			m.Header = &client.MessageHeader{Durable: true}
			if err := snd.Send(ctx, m, nil); err != nil {
				t.Fatal(err)
			}
		}
	}
	put(300, 1000)
	put(2, 3<<20)
	put(100, 1000)
	rcv, err := s.NewReceiver(ctx, "queue-a", &client.ReceiverOptions{Credit: 5})
	if err != nil {
		t.Fatal(err)
	}
	take := func(n int) {
		t.Helper()
		for range n {
			m, err := rcv.Receive(ctx, nil)
			if err == nil {
				err = rcv.AcceptMessage(ctx, m)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	take(10)
	if err := source.Declare(logQueue(true)); err != nil {
		t.Fatal(err)
	}
	if err := source.UpdateFor("", queue.Definition{Name: "queue-a", Durable: true, Events: queue.AllEvents}); err != nil {
		t.Fatal(err)
	}
	backup, _ := start(t, broker.Options{Dir: t.TempDir(), Memory: 10_000}, bridgeQueue(true))
	l := &bridgePath{t: t, from: joinDialer(backup, t), to: func() (net.Conn, error) { return connectTo(addr) }}
	l.run()
	for range 20 {
		put(3, 100)
		take(2)
	}
	rcv.Close(ctx)
	equal(t, source, backup, "queue-a")
	awaitRole(t, backup, "queue-a", queue.Copy)
	if n := depth(backup, "queue-a"); n != 412 {
		t.Errorf("the copy has %d messages, want 412", n)
	}
}
