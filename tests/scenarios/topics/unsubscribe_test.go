package topics

import (
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// startSecondarySites starts two sites with a durable subscription to "news", whose primary is a third broker.
func startSecondarySites(t *Simulation) SitePair {
	hub := Interior(t, "H")
	p := SitePair{T: t, Hub: hub, First: Interior(t, "A", ReplicatedSection("topic", "news")).Join(hub), Second: Interior(t, "B").Join(hub)}
	FormSites(p.First, p.Second)
	primary := Interior(t, "C", StoreSection(t), TopicSection("news"), TopicSection("other")).Join(hub)
	Start(hub, primary)
	hub.AwaitOnline(primary)
	hub.Archive("news")
	Start(p.First, p.Second)
	hub.AwaitOnline(p.First)
	hub.Archive("news")
	p.Second.AwaitReplica(ArchiveOf("news"), 0)
	return p
}

// QUEUE 7.5. The delays cover the time in which neither site is live, and the merge of the promoted one.
func TestUnsubscribeDuringASwitchoverLasts(t *testing.T) {
	t.Parallel()
	for delay := 3 * time.Millisecond; delay < 15*time.Millisecond; delay += time.Millisecond {
		Simulated(t, delay.String(), func(t *Simulation) {
			p := startSecondarySites(t)
			s, operator := DialAs(t, p.Hub.Clients, "archive").Session(), p.Second.Agent(t)
			r := s.FindSubscription("news")
			r.ExpectAttached()
			time.AfterFunc(delay, r.SendDetach)
			operator.Must("PROMOTE", "replicationBridge", "bridge", Attributes{"force": false})
			r.Await("the peer's detach", func() bool { return r.PeerDetach != nil })
			time.Sleep(10 * time.Second) // for a subscription to return
			if r.PeerDetach.Error != nil {
				s.Unsubscribe("news")
			}
			if !s.FindSubscription("news").Refused() {
				t.Error("the subscription exists after its unsubscribe")
			}
		})
	}
}

func TestUnsubscribeOutlastsAForgottenSite(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := startSecondarySites(t)
		p.Second.PromoteAll(false)
		p.Second.Process.Kill()
		time.Sleep(time.Minute)
		p.Hub.Agent(t).Must("FORGET", "knownBroker", "B:broker", nil)
		DialAs(t, p.Hub.Clients, "archive").Session().Unsubscribe("news")
	})
}

// QUEUE 7.6: a subscription that remained at the promoted site would keep it from merging, and so stop the publishers.
func TestSubscriptionMovesToAnotherTopicDuringASwitchover(t *testing.T) {
	t.Parallel()
	for delay := time.Duration(0); delay < 300*time.Millisecond; delay += 50 * time.Millisecond {
		Simulated(t, delay.String(), func(t *Simulation) {
			p := startSecondarySites(t)
			s := DialAs(t, p.Hub.Clients, "archive").Session()
			t.Cleanup(t.Network.Delay(simnet.Between(p.Hub.ID, p.Second.ID), 50*time.Millisecond))
			p.Second.Agent(t).Must("PROMOTE", "replicationBridge", "bridge", Attributes{"force": false})
			time.Sleep(delay)
			r := s.Receiver("other", DurableSubscriber("news"))
			time.Sleep(10 * time.Second) // for the merge to begin
			if p.Hub.Publish("news", "old topic"); r.Refused() {
				p.Hub.ExpectArchived("news", "old topic")
				return
			}
			p.Hub.Publish("other", "new topic")
			r.Fetch("new topic")
		})
	}
}

// QUEUE 7.5: the last consumer disconnects while the slower broker is still being asked.
func TestSharedSubscriptionOutlastsACloseWhileInUse(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		attach       func(*Session) *Receiver
		delay, pause time.Duration
	}{
		"unsubscribe": {func(s *Session) *Receiver { return s.FindSubscription("s|global", Globally) }, 0, 250 * time.Millisecond},
		"consumer": {
			func(s *Session) *Receiver { return s.Receiver("news", SharedSubscriber("s", true)) }, 100 * time.Millisecond, 500 * time.Millisecond,
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			p := startSecondarySites(t)
			last, first := p.Hub.Connect(t).Receiver("news", SharedSubscriber("s", true)), tt.attach(p.Hub.Connect(t))
			p.Hub.Publish("news", "kept")
			t.Cleanup(t.Network.Delay(simnet.Around(p.First.ID), tt.delay))
			first.SendDetach()
			time.Sleep(tt.pause)
			last.Suspend()
			first.Await("the peer's detach", func() bool { return first.PeerDetach != nil })
			p.Hub.Connect(t).Receiver("news", SharedSubscriber("s", true)).Fetch("kept")
		})
	}
}

// The client does not wait for the slow broker's answer, and subscribes again at another router.
func TestSlowUnsubscribeLeavesALaterSubscription(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		primary := Interior(t, "A", StoreSection(t), TopicSection("news"))
		slow := Interior(t, "B", StoreSection(t), TopicSection("news")).Join(primary)
		access := Interior(t, "X").Join(primary, slow)
		Start(primary, access)
		primary.Archive("news")
		Start(slow)
		AwaitMesh(primary, slow, access)
		access.AwaitOnline(primary, slow)
		r := DialAs(t, access.Clients, "archive").Session().FindSubscription("news")
		r.ExpectAttached()
		heal := t.Network.Delay(func(from, to string) bool { return from == slow.ID && to == access.ID }, 700*time.Millisecond)
		r.SendDetach()
		time.Sleep(100 * time.Millisecond)
		DialAs(t, primary.Clients, "archive").Session().Receiver("news", DurableSubscriber("news")).Suspend()
		primary.Publish("news", "kept")
		r.Await("the peer's detach", func() bool { return r.PeerDetach != nil })
		heal()
		primary.ExpectArchived("news", "kept")
	})
}
