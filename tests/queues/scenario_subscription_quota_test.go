package queues

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
)

// startAsTenant starts a broker with limits, and connects to it as the tenant acme. It has the subscription news::a.
func startAsTenant(t *simulation, limits, topic attributes) (*session, *agent) {
	r := standalone(t, section("broker", limits))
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
	simulated(t, "copies beyond it are dropped", func(t *simulation) {
		s, m := begin(t, attributes{"slowSubscriberPolicy": "drop"})
		x := s.controller().declare()
		x.post(s.sender(named, "news"), distinctValues(30, 10_000)...)
		x.commit()
		m.await("queue", "acme/news::a", attributes{"msgDepth": 19})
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

func TestBacklogAtAQuotaExpiresIntoATopic(t *testing.T) {
	t.Parallel()
	for _, quota := range []string{"maxMemoryPerTenant", "maxDiskPerTenant"} {
		for _, topic := range []attributes{nil, {"lastValueKey": "k"}} {
			simulated(t, fmt.Sprint(quota, topic), func(t *simulation) {
				const backlog = 520
				limits := attributes{quota: 200_000}
				if quota == "maxDiskPerTenant" {
					limits["dataDir"] = t.TempDir()
				}
				s, m := startAsTenant(t, limits, topic)
				m.mustCreate("queue", "acme/work", attributes{"expiryAddress": "acme/news"})
				producer, deadline := s.sender(named, "work"), amqp.Timestamp(time.Now().Add(15*time.Second).UnixMilli())
				for _, message := range distinctValues(backlog, 100) {
					message.Properties = &amqp.Properties{AbsoluteExpiryTime: amqp.Some(deadline)}
					producer.put(message)
				}
				m.await("queue", "acme/news::a", attributes{"msgDepth": backlog})
			})
		}
	}
}
