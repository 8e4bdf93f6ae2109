package broker_test

import (
	"net"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// lineTo lets the bridge of a broker reach the log at an address.
func lineTo(t *testing.T, b *broker.Broker, addr string) *line {
	l := &line{t: t, from: joined(b, t), to: func() (net.Conn, error) { return net.Dial("tcp", addr) }}
	l.run()
	return l
}

// caughtUp waits until the bridge runs, and has all that there is to tell.
func caughtUp(t *testing.T, source, backup *broker.Broker) {
	t.Helper()
	until(t, "the bridge to catch up", func() bool {
		return bridgeState(backup).State == broker.BridgeRunning && depth(source, "replication-queue") == 0
	})
}

var (
	queueA = queue.Definition{Name: "queue-a", Events: queue.AllEvents}
	queueB = queue.Definition{Name: "queue-b", Events: queue.Enqueues}
)

func TestACopyFollowsAQueueThatIsMadeAnew(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	source, backup, addr, backupAddr, l := twoSites(t, broker.Options{}, broker.Options{Dir: dir})
	fillEach(t, addr, "queue-a", 1, 5)
	caughtUp(t, source, backup)
	p, look := open(t, backupAddr), from("queue-a")
	look.DistributionMode = "copy"
	p.receiver(0, look)
	l.hold(true)
	succeed(t, source.Delete("queue-a", false, false))
	succeed(t, source.Declare(queueA))
	fillEach(t, addr, "queue-a", 6, 8)
	l.hold(false)
	equal(t, source, backup, "queue-a")
	want[*amqp.Detach](p)
	l.hold(true)
	backup.Close()
	again, _ := start(t, broker.Options{Dir: dir})
	equal(t, source, again, "queue-a")
}

func TestCopiesFollowQueuesInMemoryOverARestart(t *testing.T) {
	t.Parallel()
	o := broker.Options{Dir: t.TempDir()}
	source, addr := start(t, o, logQueue(true), queueA, queueB)
	backup, _ := start(t, broker.Options{}, bridgeQueue(false))
	l := lineTo(t, backup, addr)
	fillEach(t, addr, "queue-a", 1, 3)
	fillEach(t, addr, "queue-b", 1, 3)
	caughtUp(t, source, backup)
	l.hold(true)
	source.Close()
	source, addr = start(t, o, queueA, queueB)
	lineTo(t, backup, addr)
	fillEach(t, addr, "queue-a", 4, 5)
	fillEach(t, addr, "queue-b", 4, 5)
	until(t, "all of queue-b", func() bool { return depth(backup, "queue-b") == 5 })
	equal(t, source, backup, "queue-a")
}
