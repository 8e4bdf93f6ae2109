package queues

import (
	"strings"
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
		"ifUnused": {own, func(s *session) bool {
			_, err := s.agent().call("DELETE", "subscription", "news/$sub/app/d", attributes{"ifUnused": true})
			return err != nil && strings.Contains(err.Error(), "ifUnused")
		}},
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
			heal := t.cutOff(access)
			start(host)
			other := dialAs(t, host.clients, "app").session()
			time.AfterFunc(time.Second, heal)
			if !tt.isRefused(other) {
				t.Error("the other client was not refused")
			}
			holder.fetch("kept")
		})
	}
}

// The wait for that consumer does not count towards the expiry.
func TestSubscriptionIsFreeWhenItsConsumerDoesNotReturn(t *testing.T) {
	t.Parallel()
	for _, delay := range []time.Duration{0, 700 * time.Millisecond, 1400 * time.Millisecond} {
		simulated(t, delay.String(), func(t *simulation) {
			host, access := startHostAndAccess(t, nil, section("topic", attributes{"name": "news", "subscriptionExpirySeconds": 1}))
			dialAs(t, access.clients, "app").session().receiver("news", durableSubscriber("d")).expectAttached()
			host.publish("news", "kept")
			host.process.Terminate(t)
			access.process.Kill()
			start(host)
			time.Sleep(delay)
			dialAs(t, host.clients, "app").session().receiver("news", durableSubscriber("d")).fetch("kept")
		})
	}
}

func TestLostConsumersCountAtARestartedBroker(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		other := interior(t, "B", storeSection(t), topicSection("other"))
		host := interior(t, "A", storeSection(t), queueSection("q"), topicSection("news")).join(other)
		access := interior(t, "X").join(host)
		start(other, host, access)
		access.awaitOnline(host, other)
		s := dialAs(t, access.clients, "app").session()
		holders := []*receiver{s.receiver("q"), s.receiver("news", durableSubscriber("d")), s.receiver("news", sharedSubscriber("s", true))}
		host.publish("q", "kept")
		host.publish("news", "kept")
		host.process.Terminate(t)
		heal := t.cutOff(access)
		start(host)
		host.awaitOnline(other)

		s = dialAs(t, host.clients, "app").session()
		if _, err := s.agent().call("DELETE", "queue", "q", attributes{"ifUnused": true}); err == nil || !strings.Contains(err.Error(), "in use") {
			t.Errorf("the deletion of the queue reports %v, want that it is in use", err)
		}
		if !s.receiver("other", durableSubscriber("d")).refused() {
			t.Error("the subscription has moved to another topic")
		}
		second := s.receiver("news", sharedSubscriber("s", true))
		if second.detach(); second.peerDetach.Error != nil {
			t.Errorf("the close of one of two consumers has failed: %v", second.peerDetach.Error)
		}
		heal()
		for _, r := range holders {
			r.fetch("kept")
		}
	})
}

func TestAbsentSubscriberOutlastsExpiryAndReplacement(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil, section("topic", attributes{"name": "news", "subscriptionExpirySeconds": 5}))
		shared := sharedSubscriber("s", false)
		holder := access.connect(t).receiver("news", shared)
		host.publish("news", "kept")
		heal := t.cutOff(access)
		time.Sleep(15 * time.Second)
		time.AfterFunc(time.Second, heal)
		if !host.connect(t).receiver("news", shared, withSelector("n > 2")).refused() {
			t.Error("the subscription was replaced")
		}
		holder.fetch("kept")
	})
}
