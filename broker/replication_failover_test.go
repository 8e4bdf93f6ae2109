package broker_test

import (
	"bytes"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/broker/replica"
	"qdrouter/broker/store"
)

func mustSucceed(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// bridgePathTo connects the bridge of a broker to the replicationSource at an address.
func bridgePathTo(t *testing.T, b *broker.Broker, addr string) *bridgePath {
	l := &bridgePath{t: t, from: joinDialer(b, t), to: func() (net.Conn, error) { return connectTo(addr) }}
	l.run()
	return l
}

// caughtUp waits until the bridge is running and has applied all events.
func caughtUp(t *testing.T, source, backup *broker.Broker) {
	t.Helper()
	until(t, "the bridge to catch up", func() bool {
		return bridgeState(backup).State == broker.BridgeRunning && depth(source, "replication-queue") == 0
	})
}

func awaitGap(t *testing.T, backup *broker.Broker) {
	t.Helper()
	until(t, "the bridge to stop at a gap", func() bool { return bridgeState(backup).State == broker.BridgeGap })
}

// disconnectBridge takes the path down and waits until the source has noticed. Until then it sends events to the bridge, and those
// cannot be purged.
func disconnectBridge(t *testing.T, source *broker.Broker, l *bridgePath) {
	t.Helper()
	l.hold(true)
	until(t, "the bridge to detach", func() bool { return unused(source, "replication-queue") })
}

func unused(b *broker.Broker, name string) bool {
	q, _ := b.Queue(name)
	return q.Producers == 0 && q.Consumers == 0
}

var (
	queueA = queue.Definition{Name: "queue-a", Events: queue.AllEvents}
	queueB = queue.Definition{Name: "queue-b", Events: queue.Enqueues}
)

// otherLog returns a replication log whose origin differs from that of logQueue.
func otherLog() queue.Definition {
	d := logQueue(false)
	d.Feed.Origin = "other"
	return d
}

// mutualSites starts two sites that replicate to each other. Site a hosts queue-a, and site c hosts queue-c.
func mutualSites(t *testing.T) (a, c *broker.Broker, addrA, addrC string, toA, toC *bridgePath) {
	t.Helper()
	queueC := queueA
	queueC.Name = "queue-c"
	a, addrA = start(t, broker.Options{Dir: t.TempDir()}, logQueue(false), bridgeQueue(false), queueA)
	c, addrC = start(t, broker.Options{Dir: t.TempDir()}, otherLog(), bridgeQueue(false), queueC)
	return a, c, addrA, addrC, bridgePathTo(t, c, addrA), bridgePathTo(t, a, addrC)
}

func TestReplicaFollowsARecreatedQueue(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		dir := t.TempDir()
		source, backup, addr, backupAddr, l := twoSites(t, broker.Options{}, broker.Options{Dir: dir})
		fillEach(t, addr, "queue-a", 1, 5)
		caughtUp(t, source, backup)
		p, look := open(t, backupAddr), from("queue-a")
		look.DistributionMode = "copy"
		p.receiver(0, look)
		l.hold(true)
		mustSucceed(t, source.Delete("queue-a", false, false))
		mustSucceed(t, source.Declare(queueA))
		fillEach(t, addr, "queue-a", 6, 8)
		l.hold(false)
		equal(t, source, backup, "queue-a")
		want[*amqp.Detach](p)
		l.hold(true)
		backup.Close()
		again, _ := start(t, broker.Options{Dir: dir})
		equal(t, source, again, "queue-a")
	})
}

// Replacing a queue removes the entry of its owner, in the batch that has the event's own operations.
func TestEventThatReplacesAnOwnedQueueIsStoredWhole(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	owned := queue.Definition{Name: "acme/q", Durable: true, Events: queue.AllEvents}
	a, addrA := start(t, broker.Options{Dir: dir}, logQueue(true), bridgeQueue(true))
	c, addrC := start(t, broker.Options{Dir: t.TempDir()}, otherLog(), bridgeQueue(false))
	bridgePathTo(t, c, addrA)
	toC := bridgePathTo(t, a, addrC)
	mustSucceed(t, a.CreateFor("acme/", owned))
	caughtUp(t, a, c)
	awaitRole(t, c, owned.Name, queue.Copy)
	promote(t, c, owned.Name, false)
	awaitRole(t, c, owned.Name, queue.Live)
	awaitRole(t, a, owned.Name, queue.Copy)

	mustSucceed(t, c.Delete(owned.Name, false, false))
	mustSucceed(t, c.Declare(queueA, owned))
	fillEach(t, addrC, "queue-a", 1, 3)
	equal(t, c, a, "queue-a")
	caughtUp(t, c, a)
	mustSucceed(t, a.CheckInvariants())
	toC.hold(true)
	mustSucceed(t, a.Close())
	a, _ = start(t, broker.Options{Dir: dir})
	equal(t, c, a, "queue-a")
}

func TestReplicasFollowTransientQueuesAcrossARestart(t *testing.T) {
	t.Parallel()
	o := broker.Options{Dir: t.TempDir()}
	source, addr := start(t, o, logQueue(true), queueA, queueB)
	backup, _ := start(t, broker.Options{}, bridgeQueue(false))
	l := bridgePathTo(t, backup, addr)
	fillEach(t, addr, "queue-a", 1, 3)
	fillEach(t, addr, "queue-b", 1, 3)
	caughtUp(t, source, backup)
	l.hold(true)
	source.Close()
	source, addr = start(t, o, queueA, queueB)
	bridgePathTo(t, backup, addr)
	fillEach(t, addr, "queue-a", 4, 5)
	fillEach(t, addr, "queue-b", 4, 5)
	until(t, "all of queue-b", func() bool { return depth(backup, "queue-b") == 5 })
	equal(t, source, backup, "queue-a")
}

func awaitRole(t *testing.T, b *broker.Broker, name string, r queue.Role) {
	t.Helper()
	until(t, fmt.Sprint(name, " to have role ", r), func() bool {
		q, ok := b.Queue(name)
		return ok && q.Definition.Role == r && q.Definition.Until == 0
	})
}

func promote(t *testing.T, b *broker.Broker, name string, force bool) {
	t.Helper()
	_, err := b.Promote(name, force)
	mustSucceed(t, err)
}

// Each site fails in turn, with messages that the other has not received, and then recovers.
func TestSitesAreLostInTurn(t *testing.T) {
	t.Parallel()
	live, liveAddr := start(t, broker.Options{}, logQueue(false), bridgeQueue(false), queueA)
	spare, spareAddr := start(t, broker.Options{}, otherLog(), bridgeQueue(false))
	lines := []*bridgePath{bridgePathTo(t, spare, liveAddr), bridgePathTo(t, live, spareAddr)}
	caughtUp(t, live, spare)
	promote(t, spare, "bridge", false)
	for turn := range uint64(2) {
		live, liveAddr, spare, spareAddr = spare, spareAddr, live, liveAddr
		awaitRole(t, spare, "queue-a", queue.Copy)
		caughtUp(t, live, spare)
		for _, l := range lines {
			l.hold(true)
		}
		d := queueA
		d.MaxCount = int64(100 + turn)
		mustSucceed(t, live.UpdateFor("", d))
		fillEach(t, liveAddr, "queue-a", 4*turn+1, 4*turn+2)
		promote(t, spare, "bridge", true)
		fillEach(t, spareAddr, "queue-a", 4*turn+3, 4*turn+4)
		for _, l := range lines {
			l.hold(false)
		}
		awaitRole(t, live, "queue-a", queue.Copy)
		awaitRole(t, spare, "queue-a", queue.Live)
		equal(t, spare, live, "queue-a")
		if got, want := depth(spare, "queue-a"), int64(4*turn+4); got != want {
			t.Fatalf("turn %d: %d messages, want %d", turn, got, want)
		}
	}
}

func TestOperatorActionsDoNotDamageTheOtherSite(t *testing.T) {
	t.Parallel()
	source, backup, addr, _, _ := twoSites(t, broker.Options{}, broker.Options{})
	fillEach(t, addr, "queue-a", 1, 5)
	fillEach(t, addr, "queue-b", 1, 5)
	caughtUp(t, source, backup)
	for _, way := range [][2]string{{"queue-b", "queue-a"}, {"queue-b", "bridge"}, {"queue-a", "queue-b"}} {
		if _, err := backup.MoveSelected("", way[0], way[1], broker.Selection{}, 1); err == nil {
			t.Errorf("a message is moved from %s to %s", way[0], way[1])
		}
	}
	if _, err := backup.Purge("queue-a", 1); err == nil {
		t.Error("a copy is purged")
	}
	if _, err := source.MoveSelected("", "queue-b", "replication-queue", broker.Selection{}, 1); err == nil {
		t.Error("a message is moved into the log")
	}
}

func TestPurgeOfAFormerQueueIsNotReplicated(t *testing.T) {
	t.Parallel()
	source, backup, addr, _, _ := twoSites(t, broker.Options{}, broker.Options{})
	fillEach(t, addr, "queue-a", 1, 5)
	caughtUp(t, source, backup)
	promote(t, backup, "bridge", false)
	awaitRole(t, backup, "queue-a", queue.Live)
	_, err := source.MoveSelected("", "queue-a", "queue-b", broker.Selection{}, 1)
	mustSucceed(t, err)
	_, err = source.Purge("queue-a", 0)
	mustSucceed(t, err)
	caughtUp(t, source, backup)
	if n := depth(backup, "queue-a"); n != 5 {
		t.Errorf("the live queue has %d messages, want 5", n)
	}
}

func TestQueuesAreHandedOverTogether(t *testing.T) {
	t.Parallel()
	d := queueA
	d.DeadLetterAddress = "dead"
	source, addr := start(t, broker.Options{}, logQueue(false), d, queue.Definition{Name: "dead", Events: queue.AllEvents})
	backup, _ := start(t, broker.Options{}, bridgeQueue(false))
	bridgePathTo(t, backup, addr)
	fillEach(t, addr, "queue-a", 1, 1)
	caughtUp(t, source, backup)
	p := open(t, addr)
	p.receiver(0, from("queue-a"))
	p.send(credit(0, 0, 1))
	tr := want[*amqp.Transfer](p)
	sends := open(t, addr)
	sends.sender(0, "queue-a")
	sends.flow(func(f *amqp.Flow) bool { return f.LinkCredit.V > 0 })
	promote(t, backup, "bridge", false)
	sends.flow(func(f *amqp.Flow) bool { return f.LinkCredit.V == 0 })
	sends.nc.Close()
	p.settle(tr, amqp.AppendRejected(nil, nil))
	awaitRole(t, backup, "queue-a", queue.Live)
	if n := depth(backup, "dead"); n != 1 {
		t.Errorf("%d dead letters, want 1", n)
	}
}

// The consumer's unsettled message ends up at the other site, even if that was its last delivery attempt.
func TestSilentConsumerDoesNotBlockAHandover(t *testing.T) {
	t.Parallel()
	source, backup, addr, _, _ := twoSites(t, broker.Options{}, broker.Options{})
	d := queueA
	d.MaxDeliveryAttempts = 1
	mustSucceed(t, source.UpdateFor("", d))
	fillEach(t, addr, "queue-a", 1, 1)
	caughtUp(t, source, backup)
	p := open(t, addr)
	p.receiver(0, from("queue-a"))
	p.send(credit(0, 0, 1))
	want[*amqp.Transfer](p)
	promote(t, backup, "bridge", false)
	until(t, "the handover to time out", func() bool {
		source.ExpireHandover("queue-a")
		q, _ := backup.Queue("queue-a")
		return q.Definition.Role == queue.Live
	})
	caughtUp(t, source, backup)
	if n := depth(backup, "queue-a"); n != 1 {
		t.Errorf("%d messages, want 1", n)
	}
}

func TestCommitFailsAfterAHandover(t *testing.T) {
	t.Parallel()
	source, backup, addr, _, _ := twoSites(t, broker.Options{}, broker.Options{})
	caughtUp(t, source, backup)
	p := open(t, addr)
	p.coordinator(0)
	txn := p.declare(0, 0)
	p.sender(1, "")
	p.put(1, 1, txnState(txn, nil), (&amqp.Message{Properties: &amqp.Properties{To: amqp.Some("queue-a")}, Body: "x"}).Append(nil))
	promote(t, backup, "bridge", false)
	awaitRole(t, source, "queue-a", queue.Former)
	if d := p.put(0, 2, nil, discharge(txn, false)); string(d.State) == string(amqp.StateAccepted) {
		t.Error("the transaction is committed")
	}
}

var syncRequest = message([]byte(`{"sync":true}`))

func TestSyncCausesNoDuplicates(t *testing.T) {
	t.Parallel()
	source, addr := start(t, broker.Options{}, queueB)
	fillEach(t, addr, "queue-b", 1, 5)
	mustSucceed(t, source.Declare(logQueue(false)))
	backup, _ := start(t, broker.Options{}, bridgeQueue(false))
	bridgePathTo(t, backup, addr)
	caughtUp(t, source, backup)
	p := open(t, addr)
	p.sender(0, "replication-queue")
	p.sender(1, "queue-b")
	p.put(0, 0, nil, syncRequest)
	caughtUp(t, source, backup)
	if n := depth(backup, "queue-b"); n != 5 {
		t.Errorf("%d messages behind a second sync, want 5", n)
	}
	both := amqp.AppendTransferFrame(nil, 0, &amqp.Transfer{Handle: 1, DeliveryID: amqp.Some[uint32](1), DeliveryTag: []byte{1}}, body(6))
	p.nc.Write(amqp.AppendTransferFrame(both, 0, &amqp.Transfer{DeliveryID: amqp.Some[uint32](2), DeliveryTag: []byte{2}}, syncRequest))
	want[*amqp.Disposition](p)
	caughtUp(t, source, backup)
	if n := depth(backup, "queue-b"); n != 6 {
		t.Errorf("%d messages behind one that arrived with the request, want 6", n)
	}
}

func TestQueueOlderThanTheLogIsReplicated(t *testing.T) {
	t.Parallel()
	source, addr := start(t, broker.Options{}, queueA)
	fillEach(t, addr, "queue-a", 1, 5)
	mustSucceed(t, source.Declare(logQueue(false)))
	fillEach(t, addr, "queue-a", 6, 7)
	d := bridgeQueue(false)
	d.Bridge.Sync = false
	backup, _ := start(t, broker.Options{}, d)
	bridgePathTo(t, backup, addr)
	caughtUp(t, source, backup)
	if n := depth(backup, "queue-a"); n != 2 {
		t.Errorf("%d messages, want 2", n)
	}
}

func TestDeletedReplicaIsRecreated(t *testing.T) {
	t.Parallel()
	source, backup, addr, _, _ := twoSites(t, broker.Options{}, broker.Options{})
	for i := range uint64(3) {
		fillEach(t, addr, "queue-a", i, i)
		equal(t, source, backup, "queue-a")
		caughtUp(t, source, backup)
		mustSucceed(t, backup.Delete("queue-a", false, false))
	}
}

func TestReplicaCatchesUpOnUnreplicatedChanges(t *testing.T) {
	t.Parallel()
	source, backup, addr, _, _ := twoSites(t, broker.Options{}, broker.Options{})
	fillEach(t, addr, "queue-a", 1, 3)
	caughtUp(t, source, backup)
	mustSucceed(t, source.UpdateFor("", queue.Definition{Name: "queue-a"}))
	fillEach(t, addr, "queue-a", 4, 5)
	_, err := source.Purge("queue-a", 1)
	mustSucceed(t, err)
	mustSucceed(t, source.UpdateFor("", queueA))
	equal(t, source, backup, "queue-a")
}

func TestSyncIsInterleavedWithOtherEvents(t *testing.T) {
	t.Parallel()
	source, addr := start(t, broker.Options{}, logQueue(false), queueA)
	fillEach(t, addr, "queue-a", 1, 30)
	before := depth(source, "replication-queue")
	p := open(t, addr)
	p.sender(0, "replication-queue")
	p.put(0, 0, nil, syncRequest)
	if n := depth(source, "replication-queue") - before; n != 2 {
		t.Errorf("%d events more, want what the queue is and what it has", n)
	}
}

func TestMessageMovedToAReplicatedQueueIsStored(t *testing.T) {
	t.Parallel()
	o, d := broker.Options{Dir: t.TempDir()}, queueA
	d.Durable = true
	source, addr := start(t, o, logQueue(true), d, queue.Definition{Name: "q", ExpiryAddress: "queue-a"})
	p := open(t, addr)
	p.sender(0, "q")
	p.put(0, 0, nil, message("moved"))
	_, err := source.MoveSelected("", "q", "queue-a", broker.Selection{}, 0)
	mustSucceed(t, err)
	p.put(0, 1, nil, (&amqp.Message{Header: &amqp.Header{TTL: amqp.Some[uint32](0)}, Body: "expired"}).Append(nil))
	until(t, "both", func() bool { return depth(source, "queue-a") == 2 })
	p.nc.Close()
	source.Close()
	if again, _ := start(t, o); depth(again, "queue-a") != 2 {
		t.Errorf("%d messages behind a restart, want 2", depth(again, "queue-a"))
	}
}

func TestAFormerQueueIsPromotedByForce(t *testing.T) {
	t.Parallel()
	source, addr := start(t, broker.Options{}, logQueue(false), queueA)
	p := open(t, addr)
	p.sender(0, "replication-queue")
	p.put(0, 0, nil, message([]byte(`{"take":["queue-a"]}`)))
	awaitRole(t, source, "queue-a", queue.Former)
	if _, err := source.Promote("queue-a", false); err == nil {
		t.Error("it is promoted without force")
	}
	promote(t, source, "queue-a", true)
	fillEach(t, addr, "queue-a", 1, 1)
}

func TestEndlessEventBatchIsBounded(t *testing.T) {
	t.Parallel()
	_, addr := start(t, broker.Options{}, queue.Definition{Name: "replication-queue"})
	p := open(t, addr)
	p.sender(0, "replication-queue")
	for i := range uint32(20) {
		e := replica.Event{Seq: queue.Seq(i + 1), Origin: "x", More: true, Records: bytes.Repeat([]byte("x"), 1000)}
		p.put(0, i, nil, amqp.AppendValue([]byte{0, 0x53, amqp.CodeData}, e.Append(nil)))
	}
	var refused atomic.Bool
	d := bridgeQueue(false)
	d.Bridge.Sync, d.Bridge.Ack = false, 1
	backup, _ := start(t, broker.Options{PeerMemory: 1 << 19, Logf: func(format string, args ...any) {
		if strings.Contains(fmt.Sprintf(format, args...), "no memory left") {
			refused.Store(true)
		}
	}}, d)
	bridgePathTo(t, backup, addr)
	until(t, "the bridge to take no more", refused.Load)
}

func TestRestoredSourceIsDetected(t *testing.T) {
	t.Parallel()
	source, backup, addr, _, l := twoSites(t, broker.Options{}, broker.Options{})
	fillEach(t, addr, "queue-a", 1, 10)
	caughtUp(t, source, backup)
	l.hold(true)
	source, addr = start(t, broker.Options{}, logQueue(false), queueA)
	fillEach(t, addr, "queue-a", 11, 12)
	bridgePathTo(t, backup, addr)
	awaitGap(t, backup)
	mustSucceed(t, backup.ResumeBridge("bridge"))
	equal(t, source, backup, "queue-a")
}

func TestSiteWithARestartedLogHandsItsQueuesOver(t *testing.T) {
	t.Parallel()
	source, backup, addr, _, l := twoSites(t, broker.Options{}, broker.Options{})
	fillEach(t, addr, "queue-a", 1, 5)
	caughtUp(t, source, backup)
	l.hold(true)
	source, addr = start(t, broker.Options{}, otherLog(), queueA)
	fillEach(t, addr, "queue-a", 6, 7)
	_, err := source.Purge("queue-a", 0)
	mustSucceed(t, err)
	bridgePathTo(t, backup, addr)
	awaitGap(t, backup)
	promote(t, backup, "bridge", false)
	awaitRole(t, source, "queue-a", queue.Former)
	mustSucceed(t, backup.ResumeBridge("bridge"))
	caughtUp(t, source, backup)
	if n := depth(backup, "queue-a"); n != 5 {
		t.Errorf("the promoted queue has %d messages, want 5", n)
	}
}

// Of two replicas, only the promoted one replaces the queue. The other can be promoted later.
func TestThreeSites(t *testing.T) {
	t.Parallel()
	log, bridge := logQueue(false), bridgeQueue(false)
	log.Name, log.Feed.Origin, bridge.Bridge.Source = "third", "third", "third"
	source, addr := start(t, broker.Options{}, logQueue(false), log, queueA)
	second, _ := start(t, broker.Options{}, bridgeQueue(false))
	third, _ := start(t, broker.Options{}, bridge)
	for _, b := range []*broker.Broker{second, third} {
		bridgePathTo(t, b, addr)
		caughtUp(t, source, b)
	}
	promote(t, second, "bridge", false)
	awaitRole(t, second, "queue-a", queue.Live)
	until(t, "the third site to receive the event", func() bool { return depth(source, "third") == 0 })
	if q, _ := third.Queue("queue-a"); q.Definition.Role != queue.Copy {
		t.Fatal("the queue is live at two sites")
	}
	promote(t, third, "bridge", false)
	awaitRole(t, third, "queue-a", queue.Live)
}

// Two sites swap their queues at the same time, while each has events that the other has not received.
func TestSitesSwapQueues(t *testing.T) {
	t.Parallel()
	a, c, addrA, _, _, _ := mutualSites(t)
	fillEach(t, addrA, "queue-a", 1, 2)
	for range 4 {
		caughtUp(t, a, c)
		caughtUp(t, c, a)
		promote(t, a, "queue-c", false)
		promote(t, c, "queue-a", false)
		awaitRole(t, a, "queue-a", queue.Copy)
		awaitRole(t, c, "queue-c", queue.Copy)
		a, c = c, a
	}
	if equal(t, a, c, "queue-a"); depth(a, "queue-a") != 2 {
		t.Errorf("%d messages are left of 2", depth(a, "queue-a"))
	}
}

// A promotion request survives a source that fails before it has handed its queue over.
func TestPromotionOutlivesTheSource(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		dir := t.TempDir()
		var fails atomic.Bool
		source, backup, addr, _, l := twoSites(t, broker.Options{Dir: dir, Fault: func(s store.Step) error {
			if s == store.StepWrite && fails.Load() {
				return syscall.EIO
			}
			return nil
		}}, broker.Options{})
		fillEach(t, addr, "queue-a", 1, 1)
		p := open(t, addr) // the handover waits for this client
		p.receiver(0, from("queue-a"))
		p.send(credit(0, 0, 1))
		want[*amqp.Transfer](p)
		caughtUp(t, source, backup)
		promote(t, backup, "bridge", false)
		fillEach(t, addr, "queue-b", 1, 3)
		caughtUp(t, source, backup)
		fails.Store(true)
		l.hold(true)
		source.Close()
		_, addr = start(t, broker.Options{Dir: dir})
		bridgePathTo(t, backup, addr)
		awaitRole(t, backup, "queue-a", queue.Live)
	})
}

// Credit that senders hold when the backlog stops them cannot take the backlog more than one message over its limit.
func TestBacklogIsALimit(t *testing.T) {
	t.Parallel()
	log := logQueue(false)
	log.MaxSize = 10_000
	source, addr := start(t, broker.Options{}, log, queueA)
	p, long := open(t, addr), message(strings.Repeat("x", 4000))
	p.coordinator(0)
	txn := p.declare(0, 0)
	p.sender(1, "queue-a")
	p.put(1, 1, txnState(txn, nil), long)
	for i := range uint32(3) {
		if d := p.put(1, 2+i, nil, long); !bytes.Equal(d.State, amqp.StateAccepted) {
			t.Errorf("message %d is answered by %q", i, d.State)
		}
	}
	for id := uint32(5); id < 7; id++ { // these wait, so the next outcome is the commit's
		p.transfer(&amqp.Transfer{Handle: 1, DeliveryID: amqp.Some(id), DeliveryTag: []byte{byte(id)}}, long)
	}
	if d := p.put(0, 7, nil, discharge(txn, false)); d.First != 7 || !bytes.Contains(d.State, []byte("too far behind")) {
		t.Errorf("the commit is answered by %q", d.State)
	}
	if n := depth(source, "queue-a"); n != 3 {
		t.Errorf("%d messages were taken", n)
	}
}

// Each site assumes that the other has failed, and both continue with both queues.
func TestSitesPromoteByForceAtOnce(t *testing.T) {
	t.Parallel()
	a, c, addrA, addrC, toA, toC := mutualSites(t)
	fillEach(t, addrA, "queue-a", 1, 2)
	fillEach(t, addrC, "queue-c", 1, 2)
	caughtUp(t, a, c)
	caughtUp(t, c, a)
	disconnectBridge(t, a, toA)
	disconnectBridge(t, c, toC)
	promote(t, a, "bridge", true)
	promote(t, c, "bridge", true)
	names := []string{"queue-a", "queue-c"}
	for _, name := range names {
		fillEach(t, addrA, name, 3, 4)
		fillEach(t, addrC, name, 5, 6)
	}
	toA.hold(false)
	toC.hold(false)
	awaitRole(t, a, "queue-a", queue.Copy)
	awaitRole(t, c, "queue-c", queue.Copy)
	for _, name := range names {
		until(t, "all of "+name, func() bool { return depth(a, name) == 6 && difference(t, a, c, name) == "" })
	}
}

// The source is restored from an older disk, and has passed the bridge's position by the time the restarted bridge connects.
func TestRestoredSourceIsDetectedWhenItIsAhead(t *testing.T) {
	t.Parallel()
	o := broker.Options{Dir: t.TempDir()}
	source, backup, addr, _, l := twoSites(t, broker.Options{}, o)
	fillEach(t, addr, "queue-a", 1, 3)
	fillEach(t, addr, "queue-b", 1, 3)
	caughtUp(t, source, backup)
	l.hold(true)
	backup.Close()
	backup, _ = start(t, o)
	mustSucceed(t, backup.UpdateFor("", bridgeQueue(true)))
	source, addr = start(t, broker.Options{}, logQueue(false), queueA, queueB)
	fillEach(t, addr, "queue-a", 11, 30)
	fillEach(t, addr, "queue-b", 11, 15)
	bridgePathTo(t, backup, addr)
	awaitGap(t, backup)
	if n := depth(backup, "queue-a"); n != 3 {
		t.Errorf("the copy has %d messages behind a gap, want 3", n)
	}
	mustSucceed(t, backup.ResumeBridge("bridge"))
	equal(t, source, backup, "queue-a")
	caughtUp(t, source, backup)
	if n := depth(backup, "queue-b"); n != 8 {
		t.Errorf("queue-b has %d messages, want 8", n)
	}
}

func TestRecreatedLogCausesNoDuplicates(t *testing.T) {
	t.Parallel()
	source, backup, addr, _, l := twoSites(t, broker.Options{}, broker.Options{})
	fillEach(t, addr, "queue-b", 1, 3)
	caughtUp(t, source, backup)
	disconnectBridge(t, source, l)
	mustSucceed(t, source.Delete("replication-queue", false, false))
	fillEach(t, addr, "queue-b", 4, 5)
	mustSucceed(t, source.Declare(otherLog()))
	fillEach(t, addr, "queue-b", 6, 7)
	l.hold(false)
	awaitGap(t, backup)
	mustSucceed(t, backup.ResumeBridge("bridge"))
	caughtUp(t, source, backup)
	if n := depth(backup, "queue-b"); n != 7 {
		t.Errorf("%d messages, want 7", n)
	}
}

// A bridge that has not confirmed a gap yet counts as running.
func TestPromotionWaitsForMessagesLostInAGap(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		source, backup, addr, _, l := twoSites(t, broker.Options{}, broker.Options{})
		d := bridgeQueue(false)
		d.Bridge.OnGap = queue.GapResynced
		mustSucceed(t, backup.UpdateFor("", d))
		caughtUp(t, source, backup)
		disconnectBridge(t, source, l)
		until(t, "the bridge to notice the disconnection", func() bool { return bridgeState(backup).State == broker.BridgeConnecting })
		fillEach(t, addr, "queue-a", 1, 5)
		_, err := source.Purge("replication-queue", 0)
		mustSucceed(t, err)
		l.hold(false)
		caughtUp(t, source, backup)
		promote(t, backup, "bridge", false)
		until(t, "the gap", func() bool {
			backup.ExpireGapTimeout("bridge")
			return bridgeState(backup).Gaps > 0
		})
		awaitRole(t, backup, "queue-a", queue.Live)
		if n := depth(backup, "queue-a"); n != 5 {
			t.Errorf("%d messages, want 5", n)
		}
	})
}

func TestIncompleteReplicaDoesNotBlockOtherPromotions(t *testing.T) {
	t.Parallel()
	feed := queue.Feed{Bridge: "bridge"}
	b, _ := start(t, broker.Options{}, bridgeQueue(false),
		queue.Definition{Name: "a", Role: queue.Copy, Feed: feed, Missing: 1, Until: 2}, queue.Definition{Name: "b", Role: queue.Copy, Feed: feed})
	if _, err := b.Promote("bridge", false); err == nil {
		t.Error("the incomplete replica was not reported")
	}
	awaitRole(t, b, "b", queue.Live)
}
