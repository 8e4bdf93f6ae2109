package sites

import (
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// A site that has handed a subscription over still charges it to its creator. The bridge may then replace that queue.
func TestReplacedReplicaFreesItsQuota(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", Section("topic", Attributes{"name": "news", "generateQueueEvents": 2}))
		b := Interior(t, "B").Join(a)
		FormSites(a, b)
		Start(a, b)
		AwaitTopic(t, b.Clients, "news")
		s := DialAs(t, b.Clients, "alice").Session()
		s.Receiver("news", DurableSubscriber("all")).Suspend()
		const subscription = "news/$sub/alice/all"
		first, second := a.Agent(t), b.Agent(t)
		first.Await("broker", "broker", Attributes{"onDemandQueueCount": 1})
		second.Await("queue", subscription, Attributes{"replicaState": "following"})
		second.Must("PROMOTE", "replicationBridge", "bridge", nil)
		first.Await("queue", subscription, Attributes{"replicaState": "following"})

		s.Receiver("news", DurableSubscriber("all"), WithSelector("n = 1")).ExpectAttached() // replaces the subscription
		first.Await("broker", "broker", Attributes{"onDemandQueueCount": 0})
	})
}
