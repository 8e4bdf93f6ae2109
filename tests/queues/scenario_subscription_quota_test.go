package queues

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
)

// startAsTenant starts a broker with limits, and connects to it as the tenant acme. It has the subscription news::a.
func startAsTenant(t *simulation, limits, topic attributes, sections ...string) (*session, *agent) {
	r := standalone(t, append(sections, section("broker", limits))...)
	port := r.listen(attributes{"multiTenant": "yes", "policyVhost": "acme"})
	start(r)
	s := dial(t, port).session()
	m := s.agentAt("_local/$management")
	m.mustCreate("topic", "acme/news", topic)
	m.mustCreate("subscription", "acme/news::a", nil)
	return s, m
}

// distinctValues returns durable messages that differ in the property k.
func distinctValues(count, size int) (all []*amqp.Message) {
	for i := range count {
		m := durable(largeBody(size))
		m.ApplicationProperties = amqp.Map{{Key: "k", Value: int32(i)}}
		all = append(all, m)
	}
	return all
}

func TestSelectorsOfDeclaredSubscriptionsObeyTheQuota(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		_, m := startAsTenant(t, attributes{"maxMemoryPerTenant": 3 << 19}, nil)
		large := "a IN (" + strings.Repeat("1,", 2000) + "1)" // about 1 MB
		m.mustCreate("subscription", "acme/news::b", nil)
		m.change("subscription", "acme/news::a", "selector", large)
		for operation, name := range map[string]string{"UPDATE": "acme/news::b", "CREATE": "acme/news::c"} {
			if _, err := m.requestWithBody(operation, "subscription", name, attributes{"selector": large}); err == nil || !strings.Contains(err.Error(), "maxMemoryPerTenant") {
				t.Errorf("%s has the result %v, want a refusal for the quota", operation, err)
			}
		}
		m.change("subscription", "acme/news::a", "selector", "a = 1")
		m.change("subscription", "acme/news::b", "selector", large)
	})
}

func TestCommitToASubscriptionObeysTheDiskQuota(t *testing.T) {
	t.Parallel()
	begin := func(t *simulation, topic attributes) (*session, *agent) {
		return startAsTenant(t, attributes{"maxDiskPerTenant": 200_000, "dataDir": t.TempDir()}, topic)
	}
	simulated(t, "copies beyond twice that are dropped", func(t *simulation) {
		s, m := begin(t, attributes{"slowSubscriberPolicy": "drop"})
		x := s.controller().declare()
		x.post(s.sender(named, "news"), distinctValues(60, 10_000)...)
		x.commit()
		m.await("queue", "acme/news::a", attributes{"msgDepth": 38})
	})
	simulated(t, "a ring keeps the newest", func(t *simulation) {
		s, _ := begin(t, attributes{"slowSubscriberPolicy": "drop", "limitPolicy": "ring", "maxCount": 1})
		x, newest := s.controller().declare(), strings.Repeat("n", 10_000)
		x.post(s.sender(named, "news"), append(distinctValues(60, 10_000), durable(newest))...)
		x.commit()
		s.receiver("news::a").expectOnly(newest)
	})
	simulated(t, "copies take the space of acknowledged messages", func(t *simulation) {
		s, m := begin(t, attributes{"slowSubscriberPolicy": "drop"})
		m.mustCreate("queue", "acme/work", nil)
		s.sender(named, "work").put(distinctValues(15, 10_000)...)
		x, consumer := s.controller().declare(), s.receiver("work")
		consumer.grant(15)
		for _, d := range consumer.receive(15) {
			x.acknowledge(d)
		}
		x.post(s.sender(named, "news"), distinctValues(15, 10_000)...)
		x.commit()
		m.await("queue", "acme/news::a", attributes{"msgDepth": 15})
	})
	simulated(t, "direct messages fail the commit", func(t *simulation) {
		s, _ := begin(t, attributes{"slowSubscriberPolicy": "drop"})
		x := s.controller().declare()
		x.post(s.sender(named, "news::a"), distinctValues(30, 10_000)...)
		x.expectFailedCommit()
	})
	simulated(t, "replacements need no space", func(t *simulation) {
		s, m := begin(t, attributes{"lastValueKey": "k"})
		publisher, controller, values := s.sender(named, "news"), s.controller(), distinctValues(12, 10_000)
		for range 2 {
			x := controller.declare()
			x.post(publisher, values...)
			x.post(publisher, values...)
			x.commit()
		}
		m.await("queue", "acme/news::a", attributes{"msgDepth": 12})
	})
}

const expiringBacklog = 520

// putExpiringBacklog sends nearly 200,000 bytes of short messages to the queue "work", which all expire after 15 seconds.
func putExpiringBacklog(s *session) {
	producer, deadline := s.sender(named, "work"), amqp.Timestamp(time.Now().Add(15*time.Second).UnixMilli())
	for _, m := range distinctValues(expiringBacklog, 100) {
		m.Properties = &amqp.Properties{AbsoluteExpiryTime: amqp.Some(deadline)}
		producer.put(m)
	}
}

func TestBacklogAtAQuotaExpiresIntoATopic(t *testing.T) {
	t.Parallel()
	for _, quota := range []string{"maxMemoryPerTenant", "maxDiskPerTenant"} {
		for _, topic := range []attributes{nil, {"lastValueKey": "k"}} {
			simulated(t, fmt.Sprint(quota, topic), func(t *simulation) {
				limits := attributes{quota: 200_000}
				if quota == "maxDiskPerTenant" {
					limits["dataDir"] = t.TempDir()
				}
				s, m := startAsTenant(t, limits, topic)
				m.mustCreate("queue", "acme/work", attributes{"expiryAddress": "acme/news"})
				putExpiringBacklog(s)
				m.await("queue", "acme/news::a", attributes{"msgDepth": expiringBacklog})
			})
		}
	}
}

func TestCommitOfReplacementsTakesNoMemory(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		s, m := startAsTenant(t, attributes{"maxMemoryPerTenant": 500_000}, attributes{"lastValueKey": "k", "slowSubscriberPolicy": "drop"})
		for _, name := range []string{"acme/news::b", "acme/news::c"} {
			m.mustCreate("subscription", name, nil)
		}
		x, values := s.controller().declare(), distinctValues(2, 10_000)
		x.post(s.sender(named, "news"), append(slices.Repeat(values[:1], 30), values[1])...)
		x.commit()
		m.await("queue", "acme/news::a", attributes{"msgDepth": 2})
	})
}

func TestTenantKeepsItsQuotaAtAPromotedSite(t *testing.T) {
	t.Parallel()
	begin := func(t *simulation) (_ *session, promote func() *agent) {
		hub := interior(t, "H")
		first := interior(t, "A", section("queueTemplate", attributes{"prefix": "acme/work", "expiryAddress": "acme/news", "generateQueueEvents": 2}),
			section("topic", attributes{"name": "acme/news", "slowSubscriberPolicy": "drop", "generateQueueEvents": 2})).join(hub)
		second := interior(t, "B").join(hub)
		formSites(first, second)
		for i, s := range second.sections {
			second.sections[i] = strings.Replace(s, "dataDir", "maxDiskPerTenant: 200000\ndataDir", 1)
		}
		port := hub.listen(attributes{"multiTenant": "yes", "policyVhost": "acme"})
		start(hub, first, second)
		hub.awaitOnline(first)
		s := dial(t, port).session()
		s.agentAt("_local/$management").mustCreate("subscription", "acme/news::a", nil)
		return s, func() *agent {
			second.awaitReplica("acme/news::a", 0)
			second.promoteAll(false)
			m := second.agent(t)
			m.await("queue", "acme/news::a", attributes{"site": "live"})
			return m
		}
	}
	simulated(t, "it bounds a declared subscription", func(t *simulation) {
		s, promote := begin(t)
		m := promote()
		s.sender(named, "news").put(distinctValues(30, 10_000)...)
		m.await("queue", "acme/news::a", attributes{"msgDepth": 19})
	})
	simulated(t, "its selectors share one budget", func(t *simulation) {
		s, promote := begin(t)
		own, costly := s.agentAt("_local/$management"), "p LIKE '%"+strings.Repeat("_", 50)+"b%' OR TRUE"
		for i := range 80 {
			own.mustCreate("subscription", fmt.Sprint("acme/news::s", i), attributes{"selector": costly})
		}
		time.Sleep(time.Second)
		m, long := promote(), durable("m")
		long.ApplicationProperties = amqp.Map{{Key: "p", Value: strings.Repeat("a", 12_000)}}
		s.sender(named, "news").put(long)
		if !slices.ContainsFunc(m.subscriptions("acme/news", "msgDepth"), func(row attributes) bool { return fmt.Sprint(row["msgDepth"]) == "0" }) {
			t.Error("all selectors were evaluated in full")
		}
	})
	simulated(t, "a backlog expires within it", func(t *simulation) {
		s, promote := begin(t)
		putExpiringBacklog(s)
		s.conn.close()
		promote().await("queue", "acme/news::a", attributes{"msgDepth": expiringBacklog})
	})
}

func TestDeadLettersOfAnotherUserObeyTheSubscribersDiskQuota(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		s, m := startAsTenant(t, attributes{"maxDiskPerUser": 200_000, "dataDir": t.TempDir()}, nil,
			section("queueTemplate", attributes{"prefix": "acme/work", "deadLetterAddress": "acme/news"}))
		producer, consumer := s.sender(named, "work"), s.receiver("work")
		consumer.grant(60)
		for _, message := range distinctValues(60, 10_000) {
			producer.put(message)
			consumer.receive(1)[0].settle(stateRejected)
		}
		m.await("queue", "acme/work", attributes{"msgDepth": 0, "undeliverable": 18})
	})
}

func TestBacklogExpiresIntoTheSubscriptionOfAnotherUser(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		s, m := startAsTenant(t, attributes{"maxDiskPerUser": 200_000, "dataDir": t.TempDir()}, nil,
			section("queueTemplate", attributes{"prefix": "acme/work", "expiryAddress": "acme/news"}))
		putExpiringBacklog(s)
		m.await("queue", "acme/news::a", attributes{"msgDepth": expiringBacklog})
	})
}

func TestReleasedMessagesAreDelayedNearAMemoryQuota(t *testing.T) {
	t.Parallel()
	for _, prefetch := range []int{1, 300} {
		simulated(t, fmt.Sprint("prefetch ", prefetch), func(t *simulation) {
			const backlog = 200
			s, m := startAsTenant(t, attributes{"maxMemoryPerTenant": 400_000}, nil)
			m.mustCreate("queue", "acme/work", attributes{"redeliveryDelay": 3_600_000})
			s.sender(named, "work").put(distinctValues(backlog, 1000)...)
			consumer := s.receiver("work")
			for deliveries := 0; deliveries < 10*backlog; {
				consumer.grant(prefetch)
				time.Sleep(100 * time.Millisecond)
				arrived := consumer.unread()
				if deliveries += len(arrived); len(arrived) == 0 {
					m.await("queue", "acme/work", attributes{"scheduledCount": backlog})
					return
				}
				for _, d := range arrived {
					d.settle(amqp.StateReleased)
				}
			}
			t.Error("released messages keep coming without their delay")
		})
	}
}

func TestPoisonMessageIsNoticedBehindOtherReleasesNearAMemoryQuota(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		s, m := startAsTenant(t, attributes{"maxMemoryPerTenant": 400_000}, nil)
		m.mustCreate("queue", "acme/work", attributes{"maxDeliveryAttempts": 1})
		s.sender(named, "work").put(distinctValues(200, 1000)...)
		failing, other := s.receiver("work"), s.receiver("work")
		for i := range 300 {
			failing.grant(1)
			release(failing.receive(1)[0])
			if time.Sleep(10 * time.Millisecond); i < 64 {
				other.grant(1)
				other.receive(1)
			}
		}
		if left := len(other.drain(200)); left == 200-64 {
			t.Error("no repeated release has counted")
		}
	})
}

func TestDeletedQueuesAccumulateNoUnsettledDeliveries(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const round = 5001
		s, m := startAsTenant(t, nil, nil)
		s.controller().declare() // the router then leaves the deliveries of a deleted queue unsettled
		consumer := s.receiver("work")
		for range 2 {
			m.mustCreate("queue", "acme/work", nil)
			consumer.grant(round)
			s.sender(named, "work").put(distinctValues(round, 1)...)
			consumer.receive(round)
			m.must("DELETE", "queue", "acme/work", nil)
		}
		m.mustCreate("queue", "acme/work", nil)
		consumer.expectDetach(amqp.ErrCondResourceLimitExceeded)
	})
}
