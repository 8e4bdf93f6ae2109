package broker_test

import (
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/broker/replica"
)

// An ordinary queue stands in for a source of a newer release.
func TestANewerEventStaysAtTheSource(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		source, addr := start(t, broker.Options{}, queue.Definition{Name: "replication-queue"})
		p := open(t, addr)
		p.sender(0, "replication-queue")
		event := (&replica.Event{Seq: 1, Origin: "x"}).Append(nil)
		event[0] = 99
		p.put(0, 0, nil, message(event))
		backup, _ := start(t, broker.Options{}, bridgeQueue(false))
		bridgePathTo(t, backup, addr)
		until(t, "the event to be fetched again", func() bool {
			q, _ := source.Queue("replication-queue")
			return q.Releases > 0 && q.Acquired > 0
		})
		if s := bridgeState(backup); s.State != broker.BridgeWaiting || !strings.Contains(s.Why, "format version 99") {
			t.Errorf("the bridge is %s (%s), want it to wait and name the version", s.State, s.Why)
		}
		if q, _ := source.Queue("replication-queue"); q.Dequeued != [len(q.Dequeued)]uint64{} {
			t.Errorf("messages have left the source: %v", q.Dequeued)
		}
	})
}

func TestUnknownRequestsAreRefused(t *testing.T) {
	t.Parallel()
	source, addr := start(t, broker.Options{}, logQueue(false), queueA)
	p := open(t, addr)
	p.sender(0, "replication-queue")
	for i, tt := range []struct{ request, want string }{
		{`{"Version":99,"take":["queue-a"]}`, "format version 99"},
		{`{"take":["queue-a"],"rewind":true}`, `unknown field "rewind"`},
		{`{}`, "no operation"},
		{`{"take":["queue-a"]} x`, "invalid character"},
	} {
		d := p.put(0, uint32(i), nil, message([]byte(tt.request)))
		if e, _ := amqp.DecodeRejected(d.State); e == nil || !strings.Contains(e.Description, tt.want) {
			t.Errorf("%s: rejected with %v, want %q", tt.request, e, tt.want)
		}
	}
	if q, _ := source.Queue("queue-a"); q.Definition.Role != queue.Live || q.FlowStopped {
		t.Errorf("a refused request took effect: %+v", q)
	}
}

func TestReplicaStates(t *testing.T) {
	t.Parallel()
	source, backup, addr, _, l := twoSites(t, broker.Options{}, broker.Options{})
	is := func(state broker.ReplicaState) {
		t.Helper()
		until(t, "state "+string(state), func() bool { q, _ := backup.Queue("queue-a"); return q.Replica == state })
	}
	fillEach(t, addr, "queue-a", 1, 2)
	is(broker.ReplicaFollowing)

	mustSucceed(t, source.UpdateFor("", queue.Definition{Name: "queue-a"}))
	is(broker.ReplicaStale)
	if _, err := backup.Promote("bridge", false); err == nil || backup.StaleReplicas() != 1 || depth(backup, "queue-a") != 2 {
		t.Errorf("Promote: %v; %d stale replicas, %d messages; want an error, 1 and 2", err, backup.StaleReplicas(), depth(backup, "queue-a"))
	}
	mustSucceed(t, source.UpdateFor("", queueA))
	is(broker.ReplicaFollowing)

	mustSucceed(t, source.Delete("queue-a", false, false))
	is(broker.ReplicaOrphaned)
	mustSucceed(t, source.Declare(queueA))
	is(broker.ReplicaFollowing)

	l.hold(true)
	is(broker.ReplicaInterrupted)
	mustSucceed(t, backup.Delete("bridge", false, false))
	is(broker.ReplicaStale)
}

// The source has no record that the queue was ever replicated, as after an upgrade.
func TestABridgeFindsStaleReplicasWhenItConnects(t *testing.T) {
	t.Parallel()
	log, bridge := logQueue(false), bridgeQueue(false)
	_, addr := start(t, broker.Options{}, log, queue.Definition{Name: "off"})
	bridge.Feed.Origin = log.Feed.Origin
	feed := queue.Feed{Bridge: bridge.Name, Origin: log.Feed.Origin, Queue: 7}
	backup, _ := start(t, broker.Options{}, bridge,
		queue.Definition{Name: "off", Role: queue.Copy, Feed: feed}, queue.Definition{Name: "missing", Role: queue.Copy, Feed: feed})
	bridgePathTo(t, backup, addr)
	until(t, "both to be stale", func() bool { return backup.StaleReplicas() == 2 })
}
