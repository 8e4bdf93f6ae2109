package queues

import (
	"testing"
	"time"
)

// QUEUE 9.2: after a restart, another client reaches the broker before the router of the subscription's consumer does.
func TestSubscriptionIsInUseUntilItsConsumerReturns(t *testing.T) {
	t.Parallel()
	own, shared := durableSubscriber("d"), sharedSubscriber("d", true)
	for name, tt := range map[string]struct {
		holder    linkOption
		isRefused func(*session) bool
	}{
		"takeover":    {own, func(s *session) bool { return s.receiver("news", own).refused() }},
		"replacement": {shared, func(s *session) bool { return s.receiver("news", shared, withSelector("n > 2")).refused() }},
		"unsubscribe": {shared, func(s *session) bool {
			r := s.findSubscription("d|global", globally)
			r.detach()
			return r.peerDetach.Error != nil
		}},
	} {
		simulated(t, name, func(t *simulation) {
			host, access := startHostAndAccess(t, nil, topicSection("news"))
			holder := dialAs(t, access.clients, "app").session().receiver("news", tt.holder)
			host.publish("news", "kept")
			host.process.Terminate(t)
			time.Sleep(3 * time.Second) // for the connector's pause to grow
			start(host)
			if !tt.isRefused(dialAs(t, host.clients, "app").session()) {
				t.Error("the other client was not refused")
			}
			holder.fetch("kept")
		})
	}
}

func TestSubscriptionIsFreeWhenItsConsumerDoesNotReturn(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil, topicSection("news"))
		dialAs(t, access.clients, "app").session().receiver("news", durableSubscriber("d")).expectAttached()
		host.publish("news", "kept")
		host.process.Terminate(t)
		access.process.Kill()
		start(host)
		dialAs(t, host.clients, "app").session().receiver("news", durableSubscriber("d")).fetch("kept")
	})
}
