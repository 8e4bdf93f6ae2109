package queues

import (
	"testing"
	"time"
)

// A site that has handed a subscription over still charges it to its creator. The bridge may then replace that queue.
func TestReplacedReplicaFreesItsQuota(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		a := interior(t, "A", section("topic", attributes{"name": "news", "generateQueueEvents": 2}))
		b := interior(t, "B").join(a)
		formSites(a, b)
		start(a, b)
		awaitTopic(t, b.clients, "news")
		s := dialAs(t, b.clients, "alice").session()
		s.receiver("news", durableSubscriber("all")).suspend()
		const subscription = "news/$sub/alice/all"
		first, second := a.agent(t), b.agent(t)
		first.await("broker", "broker", attributes{"onDemandQueueCount": 1})
		second.await("queue", subscription, attributes{"replicaState": "following"})
		second.must("PROMOTE", "replicationBridge", "bridge", nil)
		first.await("queue", subscription, attributes{"replicaState": "following"})

		s.receiver("news", durableSubscriber("all"), withSelector("n = 1")).expectAttached() // replaces the subscription
		first.await("broker", "broker", attributes{"onDemandQueueCount": 0})
	})
}
