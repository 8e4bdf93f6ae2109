package queues

import (
	"testing"
	"time"

	"qdrouter/tests/internal/simnet"
)

// startSecondarySites starts two sites with a durable subscription to "news", whose primary is a third broker.
func startSecondarySites(t *simulation) sitePair {
	hub := interior(t, "H")
	p := sitePair{t, hub, interior(t, "A", replicatedSection("topic", "news")).join(hub), interior(t, "B").join(hub)}
	formSites(p.first, p.second)
	primary := interior(t, "C", storeSection(t), topicSection("news"), topicSection("other")).join(hub)
	start(hub, primary)
	hub.awaitOnline(primary)
	hub.archive("news")
	start(p.first, p.second)
	hub.awaitOnline(p.first)
	hub.archive("news")
	p.second.awaitReplica(archiveOf("news"), 0)
	return p
}

// QUEUE 7.5. The delays cover the time in which neither site is live, and the merge of the promoted one.
func TestUnsubscribeDuringASwitchoverLasts(t *testing.T) {
	t.Parallel()
	for delay := 3 * time.Millisecond; delay < 15*time.Millisecond; delay += time.Millisecond {
		simulated(t, delay.String(), func(t *simulation) {
			p := startSecondarySites(t)
			s, operator := dialAs(t, p.hub.clients, "archive").session(), p.second.agent(t)
			r := s.findSubscription("news")
			r.expectAttached()
			time.AfterFunc(delay, r.sendDetach)
			operator.must("PROMOTE", "replicationBridge", "bridge", attributes{"force": false})
			r.await("the peer's detach", func() bool { return r.peerDetach != nil })
			time.Sleep(10 * time.Second) // for a subscription to return
			if r.peerDetach.Error != nil {
				s.unsubscribe("news")
			}
			if !s.findSubscription("news").refused() {
				t.Error("the subscription exists after its unsubscribe")
			}
		})
	}
}

func TestUnsubscribeOutlastsAForgottenSite(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSecondarySites(t)
		p.second.promoteAll(false)
		p.second.process.Kill()
		time.Sleep(time.Minute)
		p.hub.agent(t).must("FORGET", "knownBroker", "B:broker", nil)
		dialAs(t, p.hub.clients, "archive").session().unsubscribe("news")
	})
}

// QUEUE 7.6: a subscription that remained at the promoted site would keep it from merging, and so stop the publishers.
func TestSubscriptionMovesToAnotherTopicDuringASwitchover(t *testing.T) {
	t.Parallel()
	for delay := time.Duration(0); delay < 300*time.Millisecond; delay += 50 * time.Millisecond {
		simulated(t, delay.String(), func(t *simulation) {
			p := startSecondarySites(t)
			s := dialAs(t, p.hub.clients, "archive").session()
			t.Cleanup(t.network.Delay(simnet.Between(p.hub.id, p.second.id), 50*time.Millisecond))
			p.second.agent(t).must("PROMOTE", "replicationBridge", "bridge", attributes{"force": false})
			time.Sleep(delay)
			r := s.receiver("other", durableSubscriber("news"))
			time.Sleep(10 * time.Second) // for the merge to begin
			if p.hub.publish("news", "old topic"); r.refused() {
				p.hub.expectArchived("news", "old topic")
				return
			}
			p.hub.publish("other", "new topic")
			r.fetch("new topic")
		})
	}
}

// QUEUE 7.5: the last consumer disconnects while the slower broker is still being asked.
func TestSharedSubscriptionOutlastsACloseWhileInUse(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		attach       func(*session) *receiver
		delay, pause time.Duration
	}{
		"unsubscribe": {func(s *session) *receiver { return s.findSubscription("s|global", globally) }, 0, 250 * time.Millisecond},
		"consumer": {
			func(s *session) *receiver { return s.receiver("news", sharedSubscriber("s", true)) }, 100 * time.Millisecond, 500 * time.Millisecond,
		},
	} {
		simulated(t, name, func(t *simulation) {
			p := startSecondarySites(t)
			last, first := p.hub.connect(t).receiver("news", sharedSubscriber("s", true)), tt.attach(p.hub.connect(t))
			p.hub.publish("news", "kept")
			t.Cleanup(t.network.Delay(simnet.Around(p.first.id), tt.delay))
			first.sendDetach()
			time.Sleep(tt.pause)
			last.suspend()
			first.await("the peer's detach", func() bool { return first.peerDetach != nil })
			p.hub.connect(t).receiver("news", sharedSubscriber("s", true)).fetch("kept")
		})
	}
}

// The client does not wait for the slow broker's answer, and subscribes again at another router.
func TestSlowUnsubscribeLeavesALaterSubscription(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		primary := interior(t, "A", storeSection(t), topicSection("news"))
		slow := interior(t, "B", storeSection(t), topicSection("news")).join(primary)
		access := interior(t, "X").join(primary, slow)
		start(primary, access)
		primary.archive("news")
		start(slow)
		awaitMesh(primary, slow, access)
		access.awaitOnline(primary, slow)
		r := dialAs(t, access.clients, "archive").session().findSubscription("news")
		r.expectAttached()
		heal := t.network.Delay(func(from, to string) bool { return from == slow.id && to == access.id }, 700*time.Millisecond)
		r.sendDetach()
		time.Sleep(100 * time.Millisecond)
		dialAs(t, primary.clients, "archive").session().receiver("news", durableSubscriber("news")).suspend()
		primary.publish("news", "kept")
		r.await("the peer's detach", func() bool { return r.peerDetach != nil })
		heal()
		primary.expectArchived("news", "kept")
	})
}
