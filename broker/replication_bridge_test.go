package broker_test

import (
	"bufio"
	"context"
	"encoding/binary"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	client "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

// fillEach sends durable messages with the ids first to last, one at a time, so that each is a separate event.
func fillEach(t *testing.T, addr, name string, first, last uint64) {
	t.Helper()
	p := open(t, addr)
	p.sender(0, name)
	for id := first; id <= last; id++ {
		if d := p.put(0, uint32(id-first), nil, body(id)); string(d.State) != string(amqp.StateAccepted) {
			t.Fatalf("message %d: %v", id, d.State)
		}
	}
	p.nc.Close()
}

func bridgeState(b *broker.Broker) broker.BridgeStats { return b.Bridges()[0].BridgeStats }

// A bridge settles events only once their effects are on disk, in ranges no longer than its Ack setting.
func TestEventsAreSettledWhenTheyAreStored(t *testing.T) {
	source, addr := start(t, broker.Options{}, logQueue(false), queue.Definition{Name: "queue-a", Events: queue.AllEvents})
	fillEach(t, addr, "queue-a", 1, 120)
	events, err := source.FirstMessages("replication-queue", 0, 1000)
	if err != nil || len(events) < 120 {
		t.Fatalf("%d events, %v", len(events), err)
	}

	var hold atomic.Pointer[chan struct{}]
	backup, _ := start(t, broker.Options{Dir: t.TempDir(), Fault: func(s store.Step) error {
		if h := hold.Load(); h != nil && s == store.StepSync {
			<-*h
		}
		return nil
	}}, bridgeQueue(true))
	nc, err := joinDialer(backup, t)()
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	nc.SetReadDeadline(time.Now().Add(2 * time.Minute))
	p := &peer{t: t, nc: nc, in: bufio.NewReader(nc)}
	nc.Write(amqp.HeaderAMQP[:])
	p.header(amqp.HeaderAMQP)
	p.send(&amqp.Open{ContainerID: "router"})
	want[*amqp.Open](p)
	want[*amqp.Begin](p)
	p.send(&amqp.Begin{RemoteChannel: amqp.Some[uint16](0), IncomingWindow: 1000, OutgoingWindow: 1000})
	for range 2 {
		a := want[*amqp.Attach](p)
		p.send(&amqp.Attach{Name: a.Name, Handle: a.Handle, Role: !a.Role, Source: a.Source, Target: a.Target, InitialDeliveryCount: amqp.Some[uint32](0)})
	}
	p.send(credit(1, 0, 10))
	asked := want[*amqp.Transfer](p) // the request for the queues' existing contents
	p.settle(asked, amqp.StateAccepted)

	held := make(chan struct{})
	release := sync.OnceFunc(func() { close(held) })
	defer release()
	hold.Store(&held)
	for i, e := range events {
		p.transfer(&amqp.Transfer{Handle: 0, DeliveryID: amqp.Some(uint32(i)), DeliveryTag: binary.BigEndian.AppendUint32(nil, uint32(i))}, e.Payload)
	}
	ask := credit(1, 1, 10)
	ask.Echo = true
	p.send(ask)
	for { // a disposition for the events would arrive before this response
		f, _, err := p.next()
		if err != nil {
			t.Fatal(err)
		}
		if d, ok := f.(*amqp.Disposition); ok {
			t.Fatalf("%+v arrived before anything was stored", d)
		}
		if f, ok := f.(*amqp.Flow); ok && f.Handle.V == 1 {
			break
		}
	}
	release()
	for settled := uint32(0); settled < uint32(len(events)); {
		d := want[*amqp.Disposition](p)
		n := max(d.Last.V, d.First) - d.First + 1
		if d.First != settled || n > 50 || !d.Settled || string(d.State) != string(amqp.StateAccepted) {
			t.Fatalf("%+v behind %d events", d, settled)
		}
		settled += n
	}
	if n := depth(backup, "queue-a"); n != 120 {
		t.Errorf("the copy has %d messages, want 120", n)
	}
}

// The old broker only warned about these uses of a replica. This one refuses them, with the reason.
func TestClientsOfAReplicaAreRefused(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		_, backup, addr, backupAddr, _ := twoSites(t, broker.Options{}, broker.Options{})
		fillEach(t, addr, "queue-a", 1, 1)
		until(t, "the copy", func() bool { return depth(backup, "queue-a") == 1 })
		refused := func(addr string, condition amqp.Symbol, a *amqp.Attach) {
			t.Helper()
			p := open(t, addr)
			a.Name = "x"
			p.send(a)
			want[*amqp.Attach](p)
			if d := want[*amqp.Detach](p); d.Error == nil || d.Error.Condition != condition {
				t.Errorf("%v, want %s", d.Error, condition)
			}
		}
		receiver := func(name string) *amqp.Attach {
			return &amqp.Attach{Role: amqp.RoleReceiver, Source: from(name), Target: &amqp.Target{}}
		}
		sender := func(name string) *amqp.Attach {
			return &amqp.Attach{Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some(name)}, InitialDeliveryCount: amqp.Some[uint32](0)}
		}
		refused(addr, amqp.ErrCondResourceLocked, receiver("replication-queue"))
		refused(backupAddr, amqp.ErrCondNotAllowed, sender("bridge"))
		refused(backupAddr, amqp.ErrCondNotAllowed, receiver("bridge"))
		refused(backupAddr, amqp.ErrCondNotAllowed, sender("queue-a"))
		refused(backupAddr, amqp.ErrCondNotAllowed, receiver("queue-a"))
		p := open(t, addr)
		p.sender(0, "replication-queue")
		if d := p.put(0, 0, nil, body(1)); string(d.State) == string(amqp.StateAccepted) {
			t.Error("the log takes a message")
		}
		p = open(t, backupAddr)
		p.sender(0, "") // anonymous
		if d := p.put(0, 0, nil, (&amqp.Message{Properties: &amqp.Properties{To: amqp.Some("queue-a")}, Body: "x"}).Append(nil)); string(d.State) == string(amqp.StateAccepted) {
			t.Error("the copy takes a message")
		}
		look := from("queue-a")
		look.DistributionMode = "copy"
		p.receiver(1, look)
		p.send(credit(1, 0, 1))
		want[*amqp.Transfer](p)

		if _, err := backup.Promote("bridge", false); err != nil {
			t.Fatal(err)
		}
		until(t, "the copy to be live", func() bool {
			q, _ := backup.Queue("queue-a")
			return q.Definition.Role == queue.Live
		})
		refused(addr, amqp.ErrCondNotAllowed, sender("queue-a"))
		p = open(t, backupAddr)
		p.receiver(0, from("queue-a"))
		p.send(credit(0, 0, 1))
		tr, payload := wantPayload[*amqp.Transfer](p)
		p.settle(tr, amqp.StateAccepted)
		if got, _ := text(t, payload); binary.BigEndian.Uint64(got.([]byte)) != 1 {
			t.Errorf("the promoted queue gives %v", got)
		}
		fillEach(t, backupAddr, "queue-a", 2, 3)
	})
}

// When events are missing, the bridge follows its gap policy and reports the gap. Once it resumes, the replica is correct again.
func TestGaps(t *testing.T) {
	t.Parallel()
	for _, on := range []queue.OnGap{queue.GapStops, queue.GapPassed, queue.GapResynced} {
		t.Run([]string{"stop", "continue", "resync"}[on], func(t *testing.T) {
			t.Parallel()
			source, backup, addr, _, l := twoSites(t, broker.Options{}, broker.Options{})
			d := bridgeQueue(false)
			d.Bridge.OnGap = on
			if err := backup.UpdateFor("", d); err != nil {
				t.Fatal(err)
			}
			fillEach(t, addr, "queue-a", 1, 10)
			caughtUp(t, source, backup)
			disconnectBridge(t, source, l)
			fillEach(t, addr, "queue-a", 11, 20)
			if _, err := source.Purge("replication-queue", 5); err != nil {
				t.Fatal(err)
			}
			l.hold(false)
			if on == queue.GapStops {
				until(t, "the gap", func() bool { return bridgeState(backup).State == broker.BridgeGap })
				fillEach(t, addr, "queue-a", 21, 30)
				if n := depth(backup, "queue-a"); n != 10 {
					t.Errorf("the copy has %d messages behind a gap", n)
				}
				if err := backup.ResumeBridge("bridge"); err != nil {
					t.Fatal(err)
				}
			}
			if on == queue.GapPassed {
				until(t, "the rest", func() bool { return depth(backup, "queue-a") == 15 })
			} else {
				equal(t, source, backup, "queue-a")
			}
			if s := bridgeState(backup); s.Gaps == 0 {
				t.Errorf("the bridge has %+v", s)
			}
		})
	}
}

// The backlog for an unreachable site is bounded: either senders are paused, or the oldest events are dropped and the replica is
// resynced.
func TestBacklogs(t *testing.T) {
	t.Parallel()
	for _, drop := range []bool{false, true} {
		t.Run(map[bool]string{false: "block", true: "drop"}[drop], func(t *testing.T) {
			t.Parallel()
			const most = 256 << 10
			source, backup, addr, _, l := twoSites(t, broker.Options{Dir: t.TempDir()}, broker.Options{Dir: t.TempDir()})
			d := logQueue(true)
			d.MaxSize, d.Ring = most, drop
			if !drop {
				d.FlowStopSize, d.FlowResumeSize = most*8/10, most*7/10
			}
			if err := source.UpdateFor("", d); err != nil {
				t.Fatal(err)
			}
			b := bridgeQueue(true)
			b.Bridge.OnGap = queue.GapResynced
			if err := backup.UpdateFor("", b); err != nil {
				t.Fatal(err)
			}
			l.hold(true)
			idle := open(t, addr) // it gets the same flow frames as all senders
			idle.sender(0, "queue-a")
			idle.flow(func(f *amqp.Flow) bool { return f.LinkCredit.V > 0 })
			ctx, session := dial(t, addr)
			ctx, stop := context.WithCancel(ctx)
			defer stop()
			snd, err := session.NewSender(ctx, "queue-a", nil)
			if err != nil {
				t.Fatal(err)
			}
			var accepted atomic.Int64
			done := make(chan struct{})
			go func() {
				defer close(done)
				for {
					m := client.NewMessage(make([]byte, 8<<10))
					if snd.Send(ctx, m, nil) != nil {
						return
					}
					accepted.Add(1)
				}
			}()
			log := func() broker.QueueInfo { q, _ := source.Queue("replication-queue"); return q }
			if drop {
				for i := range uint64(scale(100, 36_000)) { // one hour at ten messages a second
					until(t, "events to go", func() bool { return log().Dequeued[queue.Displaced] > i })
					if n := log().Size; n > most {
						t.Fatalf("the event backlog is %d bytes, want at most %d", n, most)
					}
				}
			} else {
				idle.flow(func(f *amqp.Flow) bool { return f.LinkCredit.V == 0 && log().FlowStopped })
			}
			if n := log().Size; n > most {
				t.Errorf("the event backlog is %d bytes, want at most %d", n, most)
			}
			before := accepted.Load()
			l.hold(false)
			until(t, "more messages", func() bool { return accepted.Load() > before+10 })
			stop()
			<-done
			equal(t, source, backup, "queue-a")
		})
	}
}

// A sync runs while a message's dequeue is pending, and the dequeue event comes first. The sync must not restore the message.
func TestResyncDoesNotRestoreADequeuedMessage(t *testing.T) {
	var held atomic.Bool
	commits := make(chan struct{})
	source, backup, addr, _, _ := twoSites(t, broker.Options{Dir: t.TempDir(), Fault: func(s store.Step) error {
		if s == store.StepSync && held.Load() {
			<-commits
		}
		return nil
	}}, broker.Options{})
	fillEach(t, addr, "queue-a", 1, 5)
	p, asks := open(t, addr), open(t, addr)
	p.receiver(0, from("queue-a"))
	p.send(credit(0, 0, 1))
	tr := want[*amqp.Transfer](p)
	asks.sender(0, "replication-queue")
	until(t, "the copy", func() bool { return depth(backup, "queue-a") == 5 && depth(source, "replication-queue") == 0 })
	if err := source.Declare(queue.Definition{Name: "behind all that", Durable: true}); err != nil { // the next commit is that of the outcome
		t.Fatal(err)
	}
	held.Store(true)
	goOn := sync.OnceFunc(func() {
		held.Store(false)
		close(commits)
	})
	defer goOn()
	p.settle(tr, amqp.StateAccepted)
	until(t, "the event of that", func() bool { return depth(source, "replication-queue") == 1 })
	asks.transfer(&amqp.Transfer{DeliveryID: amqp.Some[uint32](0), DeliveryTag: []byte{0}}, (&amqp.Message{Body: []byte(`{"sync":true}`)}).Append(nil))
	until(t, "what the queue has", func() bool { return depth(source, "replication-queue") > 2 })
	select {
	case commits <- struct{}{}:
	case <-time.After(time.Minute):
		t.Fatal("timed out waiting for the commit")
	}
	until(t, "the message to go", func() bool { return depth(backup, "queue-a") == 4 })
	goOn()
	want[*amqp.Disposition](asks)
	until(t, "the log to be empty", func() bool { return depth(source, "replication-queue") == 0 })
	equal(t, source, backup, "queue-a")
}

// The replica's host crashes after it has stored an event and before the source has its outcome. The redelivered event is dropped.
func TestACrashBetweenCommitAndAccept(t *testing.T) {
	source, addr := start(t, broker.Options{}, logQueue(false), queue.Definition{Name: "queue-a", Events: queue.AllEvents})
	dir, after := t.TempDir(), t.TempDir()
	var crashed atomic.Bool
	var arm atomic.Bool
	released := make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	defer release()
	backup, _ := start(t, broker.Options{Dir: dir, Fault: func(s store.Step) error {
		if s == store.StepDone && arm.Load() && crashed.CompareAndSwap(false, true) {
			<-released
		}
		return nil
	}}, bridgeQueue(true))
	to := func() (net.Conn, error) { return connectTo(addr) }
	first := &bridgePath{t: t, from: joinDialer(backup, t), to: to}
	first.run()
	fillEach(t, addr, "queue-a", 1, 10)
	caughtUp(t, source, backup) // the next commit is that of an event
	arm.Store(true)
	fillEach(t, addr, "queue-a", 11, 20)
	until(t, "the crash", crashed.Load)
	for _, name := range []string{"queues.db", "journal.0", "journal.1"} { // a snapshot of the disk at that moment
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err == nil {
			err = os.WriteFile(filepath.Join(after, name), b, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	first.hold(true)
	release()
	again, _ := start(t, broker.Options{Dir: after})
	second := &bridgePath{t: t, from: joinDialer(again, t), to: to}
	second.run()
	caughtUp(t, source, again) // the replica may be equal before any event is redelivered
	equal(t, source, again, "queue-a")
	if s := bridgeState(again); s.Duplicates == 0 || s.Gaps > 0 || s.Unknown > 0 {
		t.Errorf("the bridge has %+v, want duplicates and nothing else", s)
	}
}

// While the replica's disk is full, events wait at the source, and the bridge reports why.
func TestFullDiskPausesABridge(t *testing.T) {
	t.Parallel()
	var full atomic.Bool
	full.Store(true)
	source, backup, addr, _, _ := twoSites(t, broker.Options{}, broker.Options{Dir: t.TempDir(), Free: func(string) (int64, error) {
		if full.Load() {
			return 0, nil
		}
		return 1 << 40, nil
	}})
	fillEach(t, addr, "queue-a", 1, 10)
	until(t, "the bridge to wait", func() bool {
		s := bridgeState(backup)
		return s.State == broker.BridgeWaiting && s.Why == "the disk of the broker is full"
	})
	if n := depth(source, "replication-queue"); n < 10 {
		t.Errorf("%d events wait, want all", n)
	}
	full.Store(false)
	equal(t, source, backup, "queue-a")
}

// A durable replica has all its messages after a restart, including those that its source keeps only in memory.
func TestReplicaStoresTransientMessages(t *testing.T) {
	dir := t.TempDir()
	source, backup, addr, _, l := twoSites(t, broker.Options{}, broker.Options{Dir: dir})
	p := open(t, addr)
	p.sender(0, "queue-a")
	p.put(0, 0, nil, message("m"))
	equal(t, source, backup, "queue-a")
	l.hold(true)
	backup.Close()
	if again, _ := start(t, broker.Options{Dir: dir}); depth(again, "queue-a") != 1 {
		t.Errorf("the copy has %d messages, want 1", depth(again, "queue-a"))
	}
}
