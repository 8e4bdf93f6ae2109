package access

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// startAsTenant starts a broker with limits, and connects to it as the tenant acme. It has the subscription news::a.
func startAsTenant(t *Simulation, limits, topic Attributes, sections ...string) (*Session, *Agent) {
	r := Standalone(t, append(sections, Section("broker", limits))...)
	port := r.Listen(Attributes{"multiTenant": "yes", "policyVhost": "acme"})
	Start(r)
	s := Dial(t, port).Session()
	m := s.AgentAt("_local/$management")
	m.MustCreate("topic", "acme/news", topic)
	m.MustCreate("subscription", "acme/news::a", nil)
	return s, m
}

// distinctValues returns durable messages that differ in the property k.
func distinctValues(count, size int) (all []*amqp.Message) {
	for i := range count {
		m := Durable(LargeBody(size))
		m.ApplicationProperties = amqp.Map{{Key: "k", Value: int32(i)}}
		all = append(all, m)
	}
	return all
}

func TestSelectorsOfDeclaredSubscriptionsObeyTheQuota(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		_, m := startAsTenant(t, Attributes{"maxMemoryPerTenant": 3 << 19}, nil)
		large := "a IN (" + strings.Repeat("1,", 2000) + "1)" // about 1 MB
		m.MustCreate("subscription", "acme/news::b", nil)
		m.Change("subscription", "acme/news::a", "selector", large)
		for operation, name := range map[string]string{"UPDATE": "acme/news::b", "CREATE": "acme/news::c"} {
			if _, err := m.RequestWithBody(operation, "subscription", name, Attributes{"selector": large}); err == nil || !strings.Contains(err.Error(), "maxMemoryPerTenant") {
				t.Errorf("%s has the result %v, want a refusal for the quota", operation, err)
			}
		}
		m.Change("subscription", "acme/news::a", "selector", "a = 1")
		m.Change("subscription", "acme/news::b", "selector", large)
	})
}

func TestCommitToASubscriptionObeysTheDiskQuota(t *testing.T) {
	t.Parallel()
	begin := func(t *Simulation, topic Attributes) (*Session, *Agent) {
		return startAsTenant(t, Attributes{"maxDiskPerTenant": 200_000, "dataDir": t.TempDir()}, topic)
	}
	Simulated(t, "copies beyond twice that are dropped", func(t *Simulation) {
		s, m := begin(t, Attributes{"slowSubscriberPolicy": "drop"})
		x := s.Controller().Declare()
		x.Post(s.Sender(Named, "news"), distinctValues(60, 10_000)...)
		x.Commit()
		m.Await("queue", "acme/news::a", Attributes{"msgDepth": 38})
	})
	Simulated(t, "a ring keeps the newest", func(t *Simulation) {
		s, _ := begin(t, Attributes{"slowSubscriberPolicy": "drop", "limitPolicy": "ring", "maxCount": 1})
		x, newest := s.Controller().Declare(), strings.Repeat("n", 10_000)
		x.Post(s.Sender(Named, "news"), append(distinctValues(60, 10_000), Durable(newest))...)
		x.Commit()
		s.Receiver("news::a").ExpectOnly(newest)
	})
	Simulated(t, "copies take the space of acknowledged messages", func(t *Simulation) {
		s, m := begin(t, Attributes{"slowSubscriberPolicy": "drop"})
		m.MustCreate("queue", "acme/work", nil)
		s.Sender(Named, "work").Put(distinctValues(15, 10_000)...)
		x, consumer := s.Controller().Declare(), s.Receiver("work")
		consumer.Grant(15)
		for _, d := range consumer.Receive(15) {
			x.Acknowledge(d)
		}
		x.Post(s.Sender(Named, "news"), distinctValues(15, 10_000)...)
		x.Commit()
		m.Await("queue", "acme/news::a", Attributes{"msgDepth": 15})
	})
	Simulated(t, "direct messages fail the commit", func(t *Simulation) {
		s, _ := begin(t, Attributes{"slowSubscriberPolicy": "drop"})
		x := s.Controller().Declare()
		x.Post(s.Sender(Named, "news::a"), distinctValues(30, 10_000)...)
		x.ExpectFailedCommit()
	})
	Simulated(t, "replacements need no space", func(t *Simulation) {
		s, m := begin(t, Attributes{"lastValueKey": "k"})
		publisher, controller, values := s.Sender(Named, "news"), s.Controller(), distinctValues(12, 10_000)
		for range 2 {
			x := controller.Declare()
			x.Post(publisher, values...)
			x.Post(publisher, values...)
			x.Commit()
		}
		m.Await("queue", "acme/news::a", Attributes{"msgDepth": 12})
	})
}

const expiringBacklog = 520

// putExpiringBacklog sends nearly 200,000 bytes of short messages to the queue "work", which all expire after 15 seconds.
func putExpiringBacklog(s *Session) {
	producer, deadline := s.Sender(Named, "work"), amqp.Timestamp(time.Now().Add(15*time.Second).UnixMilli())
	for _, m := range distinctValues(expiringBacklog, 100) {
		m.Properties = &amqp.Properties{AbsoluteExpiryTime: amqp.Some(deadline)}
		producer.Put(m)
	}
}

func TestBacklogAtAQuotaExpiresIntoATopic(t *testing.T) {
	t.Parallel()
	for _, quota := range []string{"maxMemoryPerTenant", "maxDiskPerTenant"} {
		for _, topic := range []Attributes{nil, {"lastValueKey": "k"}} {
			Simulated(t, fmt.Sprint(quota, topic), func(t *Simulation) {
				limits := Attributes{quota: 200_000}
				if quota == "maxDiskPerTenant" {
					limits["dataDir"] = t.TempDir()
				}
				s, m := startAsTenant(t, limits, topic)
				m.MustCreate("queue", "acme/work", Attributes{"expiryAddress": "acme/news"})
				putExpiringBacklog(s)
				m.Await("queue", "acme/news::a", Attributes{"msgDepth": expiringBacklog})
			})
		}
	}
}

func TestCommitOfReplacementsTakesNoMemory(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		s, m := startAsTenant(t, Attributes{"maxMemoryPerTenant": 500_000}, Attributes{"lastValueKey": "k", "slowSubscriberPolicy": "drop"})
		for _, name := range []string{"acme/news::b", "acme/news::c"} {
			m.MustCreate("subscription", name, nil)
		}
		x, values := s.Controller().Declare(), distinctValues(2, 10_000)
		x.Post(s.Sender(Named, "news"), append(slices.Repeat(values[:1], 30), values[1])...)
		x.Commit()
		m.Await("queue", "acme/news::a", Attributes{"msgDepth": 2})
	})
}

func TestTenantKeepsItsQuotaAtAPromotedSite(t *testing.T) {
	t.Parallel()
	begin := func(t *Simulation) (_ *Session, promote func() *Agent) {
		hub := Interior(t, "H")
		first := Interior(t, "A", Section("queueTemplate", Attributes{"prefix": "acme/work", "expiryAddress": "acme/news", "generateQueueEvents": 2}),
			Section("topic", Attributes{"name": "acme/news", "slowSubscriberPolicy": "drop", "generateQueueEvents": 2})).Join(hub)
		second := Interior(t, "B").Join(hub)
		FormSites(first, second)
		for i, s := range second.Sections {
			second.Sections[i] = strings.Replace(s, "dataDir", "maxDiskPerTenant: 200000\ndataDir", 1)
		}
		port := hub.Listen(Attributes{"multiTenant": "yes", "policyVhost": "acme"})
		Start(hub, first, second)
		hub.AwaitOnline(first)
		s := Dial(t, port).Session()
		s.AgentAt("_local/$management").MustCreate("subscription", "acme/news::a", nil)
		return s, func() *Agent {
			second.AwaitReplica("acme/news::a", 0)
			second.PromoteAll(false)
			m := second.Agent(t)
			m.Await("queue", "acme/news::a", Attributes{"site": "live"})
			return m
		}
	}
	Simulated(t, "it bounds a declared subscription", func(t *Simulation) {
		s, promote := begin(t)
		m := promote()
		s.Sender(Named, "news").Put(distinctValues(30, 10_000)...)
		m.Await("queue", "acme/news::a", Attributes{"msgDepth": 19})
	})
	Simulated(t, "its selectors share one budget", func(t *Simulation) {
		s, promote := begin(t)
		own, costly := s.AgentAt("_local/$management"), "p LIKE '%"+strings.Repeat("_", 50)+"b%' OR TRUE"
		for i := range 80 {
			own.MustCreate("subscription", fmt.Sprint("acme/news::s", i), Attributes{"selector": costly})
		}
		time.Sleep(time.Second)
		m, long := promote(), Durable("m")
		long.ApplicationProperties = amqp.Map{{Key: "p", Value: strings.Repeat("a", 12_000)}}
		s.Sender(Named, "news").Put(long)
		if !slices.ContainsFunc(m.Subscriptions("acme/news", "msgDepth"), func(row Attributes) bool { return fmt.Sprint(row["msgDepth"]) == "0" }) {
			t.Error("all selectors were evaluated in full")
		}
	})
	Simulated(t, "a backlog expires within it", func(t *Simulation) {
		s, promote := begin(t)
		putExpiringBacklog(s)
		s.Conn.Close()
		promote().Await("queue", "acme/news::a", Attributes{"msgDepth": expiringBacklog})
	})
}

func TestDeadLettersOfAnotherUserObeyTheSubscribersDiskQuota(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		s, m := startAsTenant(t, Attributes{"maxDiskPerUser": 200_000, "dataDir": t.TempDir()}, nil,
			Section("queueTemplate", Attributes{"prefix": "acme/work", "deadLetterAddress": "acme/news"}))
		producer, consumer := s.Sender(Named, "work"), s.Receiver("work")
		consumer.Grant(60)
		for _, message := range distinctValues(60, 10_000) {
			producer.Put(message)
			consumer.Receive(1)[0].Settle(StateRejected)
		}
		m.Await("queue", "acme/work", Attributes{"msgDepth": 18, "deadLettersWaiting": 18, "undeliverable": 0})
	})
}

func TestBacklogExpiresIntoTheSubscriptionOfAnotherUser(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		s, m := startAsTenant(t, Attributes{"maxDiskPerUser": 200_000, "dataDir": t.TempDir()}, nil,
			Section("queueTemplate", Attributes{"prefix": "acme/work", "expiryAddress": "acme/news"}))
		putExpiringBacklog(s)
		m.Await("queue", "acme/news::a", Attributes{"msgDepth": expiringBacklog})
	})
}

func TestReleasedMessagesAreDelayedNearAMemoryQuota(t *testing.T) {
	t.Parallel()
	for _, prefetch := range []int{1, 300} {
		Simulated(t, fmt.Sprint("prefetch ", prefetch), func(t *Simulation) {
			const backlog = 200
			s, m := startAsTenant(t, Attributes{"maxMemoryPerTenant": 400_000}, nil)
			m.MustCreate("queue", "acme/work", Attributes{"redeliveryDelay": 3_600_000})
			s.Sender(Named, "work").Put(distinctValues(backlog, 1000)...)
			consumer := s.Receiver("work")
			for deliveries := 0; deliveries < 10*backlog; {
				consumer.Grant(prefetch)
				time.Sleep(100 * time.Millisecond)
				arrived := consumer.Unread()
				if deliveries += len(arrived); len(arrived) == 0 {
					m.Await("queue", "acme/work", Attributes{"scheduledCount": backlog})
					return
				}
				for _, d := range arrived {
					d.Settle(amqp.StateReleased)
				}
			}
			t.Error("released messages keep coming without their delay")
		})
	}
}

func TestPoisonMessageIsNoticedBehindOtherReleasesNearAMemoryQuota(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		s, m := startAsTenant(t, Attributes{"maxMemoryPerTenant": 400_000}, nil)
		m.MustCreate("queue", "acme/work", Attributes{"maxDeliveryAttempts": 1, "countReleases": "always"})
		s.Sender(Named, "work").Put(distinctValues(200, 1000)...)
		failing, other := s.Receiver("work"), s.Receiver("work")
		for i := range 300 {
			failing.Grant(1)
			Release(failing.Receive(1)[0])
			if time.Sleep(10 * time.Millisecond); i < 64 {
				other.Grant(1)
				other.Receive(1)
			}
		}
		if left := len(other.Drain(200)); left == 200-64 {
			t.Error("no repeated release has counted")
		}
	})
}

func TestReleasedMessagesAreDeadLetteredNearAMemoryQuota(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const backlog = 200
		s, m := startAsTenant(t, Attributes{"maxMemoryPerTenant": 400_000}, nil)
		m.MustCreate("queue", "acme/dead", nil)
		m.MustCreate("queue", "acme/work", Attributes{"maxDeliveryAttempts": 3, "deadLetterAddress": "acme/dead"})
		s.Sender(Named, "work").Put(distinctValues(backlog, 1000)...)
		consumer := s.Receiver("work")
		for range 100 {
			consumer.Grant(2 * backlog)
			time.Sleep(100 * time.Millisecond)
			for _, d := range consumer.Unread() {
				Release(d)
			}
		}
		m.Await("queue", "acme/dead", Attributes{"msgDepth": backlog})
	})
}

func TestDeletedQueuesAccumulateNoUnsettledDeliveries(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const round = 5001
		s, m := startAsTenant(t, nil, nil)
		s.Controller().Declare() // the router then leaves the deliveries of a deleted queue unsettled
		consumer := s.Receiver("work")
		for range 2 {
			m.MustCreate("queue", "acme/work", nil)
			consumer.Grant(round)
			s.Sender(Named, "work").Put(distinctValues(round, 1)...)
			consumer.Receive(round)
			m.Must("DELETE", "queue", "acme/work", Attributes{"ifEmpty": false})
		}
		m.MustCreate("queue", "acme/work", nil)
		consumer.ExpectDetach(amqp.ErrCondResourceLimitExceeded)
	})
}
