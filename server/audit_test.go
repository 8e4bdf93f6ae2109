package server

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/internal/testkit/testsize"
	"qdrouter/management"
)

func TestPartialMoveIsAudited(t *testing.T) {
	r := start(t, listenerL+section("queue", "name: orders")+section("queue", "name: small", "maxCount: 5"))
	r.enqueue("orders", 8)
	if got, want := r.manage("move --name orders to=small"), "Stopped with 5 moved: "; !strings.Contains(got, want) || !strings.Contains(got, "is full") {
		t.Errorf("the reply is %q, want %q and the cause", got, want)
	}
	r.awaitLog("Performed move queue orders to small in part (5 moved) for user 'anonymous'")
	r.manage("move --name orders to=small")
	if n := strings.Count(r.logText(), "Performed move"); n != 1 {
		t.Errorf("%d moves are audited, but only one changed something", n)
	}
}

func TestPartialPromotionIsAudited(t *testing.T) {
	t.Parallel()
	a := start(t, listenerL+section("replicationSource", "name: events", "bridgeUser: anonymous")+replicatedOrders+strings.Replace(replicatedOrders, "orders", "dropped", 1))
	b := start(t, bridgeOverConnector(a, "l"))
	b.awaitReplica(broker.ReplicaFollowing, 0)
	eventually(t, "the second replica", func() bool { return b.storedQueue("dropped").Replica == broker.ReplicaFollowing })
	a.manage("update --type queue --name dropped generateQueueEvents=0")
	eventually(t, "a stale replica", func() bool { return b.storedQueue("dropped").Replica == broker.ReplicaStale })
	b.qdreplicate("--promote from-a", false, "Stopped with 1 promoted: ")
	b.awaitLog(" in part (1 promoted) for user 'anonymous'")
}

// A flood of attaches and failed requests is cut short in the log, and every change is still recorded.
func TestFloodSuppressesNoAuditLine(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	const n = 4000
	path := filepath.Join(t.TempDir(), "log")
	r := start(t, listenerL+section("log", "module: DEFAULT", "enable: info+", "outputFile: "+path)+section("queue", "name: q"))
	session := r.sessionAs(t.Context(), t, &goamqp.ConnOptions{})
	for range n {
		must(session.NewSender(t.Context(), "a", nil))(t)
		for _, op := range []string{"PURGE", "MOVE"} { // MOVE fails without its argument
			r.agent.Handle(management.Request{Properties: amqp.Map{{Key: "operation", Value: op}, {Key: "type", Value: "queue"}, {Key: "name", Value: "q"}}})
		}
	}
	r.shutDown()
	r.logs.Close()
	log := string(must(os.ReadFile(path))(t))
	if got := strings.Count(log, "(info) Performed purge"); got != n {
		t.Errorf("%d of %d changes are in the log", got, n)
	}
	for _, text := range []string{"Link attached", "Error performing MOVE"} {
		summarized := false
		for line := range strings.Lines(log) {
			summarized = summarized || (strings.Contains(line, text) && strings.Contains(line, "similar lines were suppressed"))
		}
		if got := strings.Count(log, text); got >= n || !summarized {
			t.Errorf("%d of %d lines %q are in the log; a summary: %v", got, n, text, summarized)
		}
	}
}
