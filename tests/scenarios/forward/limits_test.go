package forward

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 14.5.
func TestOnlyAMessageThatAloneExceedsAQuotaIsRejected(t *testing.T) {
	const quota = 1 << 20
	template, topic := Section("queueTemplate", Attributes{"prefix": "orders"}), TopicSection("orders")
	for name, c := range map[string]struct {
		setting, target string
		option          LinkOption
		consumers, size int
	}{
		"disk of a template's queue": {"maxDiskPerUser", template, Browsing, 0, quota},
		"disk of a subscription":     {"maxDiskPerUser", topic, DurableSubscriber("s"), 1, quota},
		"memory for the copies":      {"maxMemoryPerUser", topic, Subscriber, 3, quota / 2},
	} {
		Simulated(t, name, func(t *Simulation) {
			target := Interior(t, "T", Section("broker", Attributes{"dataDir": t.TempDir(), c.setting: quota}), c.target)
			source := Edge(t, "S", outboxWithDeadLetters...).Join(target)
			Start(target, source)
			var consumers []*Receiver
			for range c.consumers {
				l := target.Connect(t).Receiver("orders", c.option)
				l.ExpectAttached()
				consumers = append(consumers, l)
			}
			var fitting []string
			for i := range 8 {
				fitting = append(fitting, fmt.Sprint(i, LargeBody(c.size/4)))
			}
			source.Publish("outbox", append([]string{fitting[0], LargeBody(c.size)}, fitting[1:]...)...)
			time.Sleep(time.Minute)
			await(source, "dead", Attributes{"msgDepth": 1})
			if c.consumers == 0 {
				consumers = append(consumers, target.Connect(t).Receiver("orders"))
			}
			for _, l := range consumers {
				l.AcceptAll()
			}
			for _, l := range consumers {
				l.Expect(fitting...)
			}
		})
	}
	Simulated(t, "memory for replication", func(t *Simulation) {
		p := StartSitePair(t, nil, nil)
		a := p.First.Agent(t)
		a.Change("broker", fmt.Sprint(p.First.Query(t, "broker", "name")[0]["name"]), "maxMemoryPerUser", quota)
		a.MustCreate("subscription", "news::s", Attributes{})
		a.MustCreate("queue", "outbox", Attributes{"forwardTo": "news"})
		p.First.Publish("outbox", LargeBody(quota/3*2), "b")
		p.Hub.ExpectArchived("news", "b")
	})
}

// QUEUE 14.11.
func TestForwardingWithinAFullDisk(t *testing.T) {
	subscription := func(name string) string { return Section("subscription", Attributes{"name": name}) }
	for name, c := range map[string]struct{ target, to, from string }{
		"queue":      {orders, "orders", "orders"},
		"full queue": {ordersWith(Attributes{"maxCount": 3}), "orders", "orders"},
		"topic":      {TopicSection("t") + subscription("t::a") + subscription("t::b"), "t", "t::a"},
		"wildcard":   {EventsTemplate + subscription("events.#::a"), "events.x", "events.#::a"},
	} {
		Simulated(t, name, func(t *Simulation) {
			n := start(t, []string{ForwardingQueue("far", c.to, nil)}, QueueSection("outbox"), c.target)
			r := n.target.Host()
			r.Publish("outbox", Numbers(0, 50)...)
			file := filepath.Join(r.Process.(*SimProcess).Data, "queues.db")
			rename := func(from, to string) {
				err := os.Rename(from, to)
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute)
			}
			rename(file, file+".moved") // the store then counts as full
			n.hub.Publish("far", "needs space")
			r.Agent(t).ChangeQueue("outbox", "forwardTo", c.to)
			time.Sleep(time.Minute)
			r.ExpectQueued(c.from, Numbers(0, 50)...)
			rename(file+".moved", file)
			r.ExpectQueued(c.from, "needs space")
		})
	}
}

// QUEUE 14.12.
func TestSourceThatFillsAQuotaDrains(t *testing.T) {
	for _, setting := range []string{"maxDiskPerTenant", "maxMemoryPerTenant"} {
		for _, c := range []struct{ before, to, from string }{
			{"", "q", "q"}, {"", "relay", "q"}, {"", "t", ""},
			{"acme/missing", "q", "q"}, {"acme/missing", "relay", "q"}, {"acme/missing", "t", "t::a"},
		} {
			Simulated(t, fmt.Sprint(setting, c), func(t *Simulation) {
				s, a := startTenant(t, setting)
				durable := setting == "maxDiskPerTenant" // the bodies of stored messages take no memory
				a.MustCreate("queue", "acme/q", Attributes{"durable": durable})
				a.MustCreate("topic", "acme/t", Attributes{"durable": durable})
				a.MustCreate("subscription", "acme/t::a", Attributes{})
				a.MustCreate("queue", "acme/outbox", Attributes{"forwardTo": c.before, "durable": durable})
				a.MustCreate("queue", "acme/relay", Attributes{"forwardTo": "acme/q", "durable": durable})
				var sent []string
				for l := s.Sender(Named, "outbox"); ; {
					body := fmt.Sprint(len(sent), LargeBody(20_000))
					if l.Send(Durable(body)).Outcome().RejectedWith(amqp.ErrCondResourceLimitExceeded) {
						break
					}
					sent = append(sent, body)
				}
				_, err := a.Update("queue", "acme/outbox", Attributes{"forwardTo": "acme/" + c.to})
				if c.from == "" {
					t.ExpectError(err, "leaves no room for the topic's copies")
					return
				}
				time.Sleep(time.Minute)
				l := s.Receiver(c.from)
				l.AcceptAll()
				time.Sleep(5 * time.Minute)
				l.ExpectOnly(sent...)
			})
		}
	}
}

// startTenant returns a session and the agent of a tenant with a quota of 2 MiB.
func startTenant(t *Simulation, setting string) (*Session, *Agent) {
	broker := Attributes{setting: 2 << 20}
	if setting == "maxDiskPerTenant" {
		broker["dataDir"] = filepath.Join(t.Scratch, "store")
	}
	r := Standalone(t, Section("broker", broker))
	port := r.Listen(Attributes{"policyVhost": "acme", "multiTenant": true})
	Start(r)
	s := Dial(t, port).Session()
	return s, TenantsAgent(t, s)
}

// QUEUE 14.12.
func TestSmallSourceUsesTheReserve(t *testing.T) {
	for _, setting := range []string{"maxDiskPerTenant", "maxMemoryPerTenant"} {
		Simulated(t, setting, func(t *Simulation) {
			s, a := startTenant(t, setting)
			a.MustCreate("queue", "acme/other", Attributes{})
			a.MustCreate("queue", "acme/outbox", Attributes{"forwardTo": "acme/missing"})
			s.Sender(Named, "other").Put(slices.Repeat([]*amqp.Message{Durable(LargeBody(20_000))}, 88)...)
			s.Sender(Named, "outbox").Put(Numbered(50)...)
		})
	}
}

func TestBacklogInMemoryDoesNotPassADiskQuota(t *testing.T) {
	Simulated(t, "tenant", func(t *Simulation) {
		s, a := startTenant(t, "maxDiskPerTenant")
		a.MustCreate("queue", "acme/q", Attributes{})
		a.MustCreate("queue", "acme/outbox", Attributes{"durable": false})
		s.Sender(Named, "outbox").Put(slices.Repeat([]*amqp.Message{Text(LargeBody(20_000))}, 200)...)
		a.ChangeQueue("acme/outbox", "forwardTo", "acme/q")
		time.Sleep(5 * time.Minute)
		a.Await("queue", "acme/q", Attributes{"byteDepth": AtMost(2 << 20)})
	})
}

// A router on the way releases a message for which it has no memory. The target sees a gap in the positions, and must take no later
// message (QUEUE 14.3).
func TestNoMessageOvertakesOneThatTheHubRefuses(t *testing.T) {
	Simulated(t, "hub without memory", func(t *Simulation) {
		n := configure(t, "edge", "interior", []string{outbox}, []string{orders})
		n.hub.Settings = Attributes{"messageMemory": "1M"}
		n.start()
		heal := n.cut()
		bodies := []string{"before", LargeBody(200_000), "after"}
		n.source.Host().Publish("outbox", bodies...)
		heal()
		time.Sleep(20 * time.Second)
		await(n.target.Host(), "orders", Attributes{"msgDepth": 1})
		n.hub.Settings = nil
		restart(n.hub)
		n.expect(bodies...)
	})
}

// QUEUE 14.12.
func TestSourceDrainsAtMaxMemory(t *testing.T) {
	Simulated(t, "other users fill the broker", func(t *Simulation) {
		r := Standalone(t, Section("broker", Attributes{"maxMemory": 4 << 20}))
		ports := map[string]int{}
		for _, tenant := range []string{"acme", "beta", "gamma"} {
			ports[tenant] = r.Listen(Attributes{"policyVhost": tenant, "multiTenant": true})
		}
		Start(r)
		s := Dial(t, ports["acme"]).Session()
		a := TenantsAgent(t, s)
		a.MustCreate("queue", "acme/q", Attributes{})
		a.MustCreate("queue", "acme/outbox", Attributes{})
		s.Sender(Named, "q").Put(Text("first"))
		l := s.Sender(Named, "outbox")
		for range 20 {
			l.Put(Text(LargeBody(50_000)))
		}
		for _, tenant := range []string{"beta", "gamma"} {
			s := Dial(t, ports[tenant]).Session()
			TenantsAgent(t, s).MustCreate("queue", tenant+"/q", Attributes{})
			l := s.Sender(Named, "q")
			for range 21 { // together, the tenants leave less than one message below three quarters of maxMemory
				l.Put(Text(LargeBody(50_000)))
			}
		}
		a.ChangeQueue("acme/outbox", "forwardTo", "acme/q")
		time.Sleep(time.Minute)
		r.Agent(t).Await("queue", "acme/q", Attributes{"msgDepth": 21})
	})
}
