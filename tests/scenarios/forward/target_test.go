package forward

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

func ordersWith(settings Attributes) string {
	all := Attributes{"name": "orders"}
	maps.Copy(all, settings)
	return Section("queue", all)
}

var outboxWithDeadLetters = []string{QueueSection("dead"), ForwardingQueue("outbox", "orders", Attributes{"deadLetterAddress": "dead"})}

func TestKindsOfTarget(t *testing.T) {
	Simulated(t, "topic", func(t *Simulation) {
		n := start(t, []string{outbox}, TopicSection("orders"))
		n.hub.Archive("orders")
		n.put(0, 1)
		n.awaitOutbox(0)
		reset := t.LoseTraffic(n.hub, n.source.Host())
		n.put(1, 10)
		time.Sleep(time.Second)
		crash(n.target.Host())
		reset()
		n.awaitOutbox(0)
		n.hub.ExpectArchived("orders", Numbers(0, 10)...)
	})
	Simulated(t, "topic without subscriptions", func(t *Simulation) {
		n := start(t, []string{outbox}, TopicSection("orders"))
		n.put(0, 10)
		n.awaitOutbox(0)
	})
	Simulated(t, "template", func(t *Simulation) {
		n := start(t, []string{outbox}, Section("queueTemplate", Attributes{"prefix": "orders"}))
		n.put(0, 10)
		n.expect(Numbers(0, 10)...)
	})
	Simulated(t, "queue that forwards", func(t *Simulation) {
		n := start(t, []string{ForwardingQueue("outbox", "relay", nil)}, ForwardingQueue("relay", "orders", nil), orders)
		n.put(0, 10)
		n.expect(Numbers(0, 10)...)
	})
	Simulated(t, "shards", func(t *Simulation) {
		n := configure(t, "edge", "interior", []string{outbox}, []string{orders})
		n.hub.Sections = append(n.hub.Sections, StoreSection(t), orders)
		n.start()
		for i := range 4 {
			n.put(10*i, 10*i+10)
			crash(n.source.Host())
		}
		n.expect(Numbers(0, 40)...)
	})
}

func TestSiteGetsOneCopy(t *testing.T) {
	Simulated(t, "subscription", func(t *Simulation) {
		n := configure(t, "interior", "edge", []string{TopicSection("prices"), Forwarding("subscription", "prices::s", "shop")}, []string{TopicSection("shop")}).start()
		var tills []*Receiver
		for range 20 {
			l := n.target.Host().Connect(t).Receiver("shop", Subscriber)
			l.AcceptAll()
			tills = append(tills, l)
		}
		heal, list := t.CutOff(n.target.Host()), LargeBody(100_000)
		n.hub.Connect(t).Sender(Named, "prices").Put(Text("first"), Text(list))
		crash(n.source.Host())
		t.Network.Limit(n.target.Link, 20_000) // 20 copies would exceed the client's patience
		heal()
		began := time.Now()
		for _, l := range tills {
			l.Expect("first", list)
		}
		if took := time.Since(began); took > Patience {
			t.Errorf("the messages took %v", took)
		}
	})
}

// QUEUE 14.5.
func TestFullTarget(t *testing.T) {
	for name, limits := range map[string]Attributes{
		"maxCount":             {"maxCount": 5},
		"maxSize":              {"maxSize": 400},
		"without flow control": {"maxCount": 5, "flowStopCount": 0},
		"size, likewise":       {"maxSize": 400, "flowStopSize": 0},
	} {
		Simulated(t, name, func(t *Simulation) {
			n := start(t, outboxWithDeadLetters, ordersWith(limits))
			n.put(0, 100)
			time.Sleep(2 * time.Minute)
			t.Network.Reset(n.source.Link)
			time.Sleep(10 * time.Second)
			n.hub.ExpectQueued("orders", Numbers(0, 100)...)
		})
	}
}

func TestMissingTarget(t *testing.T) {
	Simulated(t, "created, deleted and created again", func(t *Simulation) {
		n := start(t, outboxWithDeadLetters, QueueSection("other"))
		a := n.target.Host().Agent(t)
		for from := 0; from < 20; from += 10 {
			n.put(from, from+10)
			time.Sleep(2 * time.Minute)
			n.awaitOutbox(10)
			a.MustCreate("queue", "orders", Attributes{"durable": true})
			n.expect(Numbers(from, from+10)...)
			a.Must("DELETE", "queue", "orders", nil)
		}
	})
	Simulated(t, "deleted during a doubt", func(t *Simulation) {
		n := start(t, []string{outbox}, QueueSection("other"))
		a := n.target.Host().Agent(t)
		a.MustCreate("queue", "orders", Attributes{"durable": true})
		heal := n.causeDoubt()
		n.hub.ExpectQueued("orders", Numbers(0, 10)...)
		a.Must("DELETE", "queue", "orders", nil)
		n.put(10, 12)
		heal()
		time.Sleep(time.Minute)
		a.MustCreate("queue", "orders", Attributes{"durable": true})
		n.expect("10", "11")
	})
}

func TestMessageThatNeverFitsBlocksNoOther(t *testing.T) {
	tiny := Attributes{"maxSize": 20_000}
	for name, c := range map[string]struct {
		broker, target Attributes
		dead, endsIn   string
	}{
		"maxSize":                   {nil, tiny, QueueSection("dead"), "dead"},
		"memory":                    {Attributes{"maxMemoryPerUser": 2 << 20}, nil, QueueSection("dead"), "dead"},
		"small dead-letter queue":   {nil, tiny, Section("queue", Attributes{"name": "dead", "maxSize": 20_000}), "outbox"},
		"topic without subscribers": {nil, tiny, TopicSection("dead"), "outbox"},
	} {
		Simulated(t, name, func(t *Simulation) {
			target := Interior(t, "T", Section("broker", c.broker), ordersWith(c.target))
			source := Edge(t, "S", StoreSection(t), c.dead, outboxWithDeadLetters[1]).Join(target)
			Start(target, source)
			source.Publish("outbox", LargeBody(3<<20), "b")
			target.ExpectQueued("orders", "b")
			time.Sleep(90 * time.Second)
			await(source, c.endsIn, Attributes{"msgDepth": 1})
		})
	}
}

func TestQuotaOfTenantsDoesNotLimitTheOperator(t *testing.T) {
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const count = 100
		target := Interior(t, "T", Section("broker", Attributes{"maxMemoryPerTenant": 65536}), orders)
		source := Edge(t, "S", StoreSection(t), TopicSection("news"), outbox).Join(target)
		for _, name := range Numbers(0, count) {
			source.Sections = append(source.Sections, Section("subscription", Attributes{"name": name, "topic": "news", "forwardTo": "orders"}))
		}
		Start(target, source)
		source.Publish("news", "a")
		time.Sleep(10 * time.Second)
		reset := t.LoseTraffic(target, source)
		source.Publish("news", "in doubt")
		await(target, "orders", Attributes{"msgDepth": 2 * count})
		reset()
		source.Publish("outbox", LargeBody(200_000))
		time.Sleep(time.Minute)
		await(target, "orders", Attributes{"msgDepth": 2*count + 1})
	})
}

// QUEUE 14.3.
func TestRecordsOfDeletedSourcesDoNotUseUpTheQuota(t *testing.T) {
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, Section("broker", Attributes{"maxMemoryPerUser": 40_000}), orders)
		Start(r)
		a := r.Agent(t)
		for _, name := range Numbers(0, 200) {
			a.MustCreate("queue", name, Attributes{"forwardTo": "orders"})
			r.Publish(name, name)
			a.Await("queue", name, Attributes{"msgDepth": 0, "producerCount": 0})
			a.Must("DELETE", "queue", name, nil)
		}
		r.ExpectQueued("orders", Numbers(0, 200)...)
	})
}

func TestRejection(t *testing.T) {
	small, large := ordersWith(Attributes{"maxSize": 20_000}), LargeBody(30_000)
	Simulated(t, "dead-letter address", func(t *Simulation) {
		n := start(t, outboxWithDeadLetters, small)
		n.hub.Publish("outbox", "a", large, "b")
		n.expect("a", "b")
		n.hub.ExpectQueued("dead", large)
	})
	Simulated(t, "stays", func(t *Simulation) {
		n := start(t, []string{outbox}, small)
		n.hub.Publish("outbox", "a", large, "b")
		n.hub.ExpectQueued("orders", "a", "b")
		n.source.Host().AwaitLog("a message stays in the queue")
		crash(n.source.Host())
		time.Sleep(90 * time.Second)
		n.awaitOutbox(1)
		n.target.Host().Agent(t).ChangeQueue("orders", "maxSize", 1_000_000)
		time.Sleep(2 * time.Minute)
		n.expect(large)
	})
	Simulated(t, "more gaps than a record has", func(t *Simulation) {
		n := start(t, outboxWithDeadLetters, small)
		heal := n.cut()
		l := n.source.Host().Connect(t).Sender(Named, "outbox")
		for _, body := range Numbers(0, 300) {
			l.Put(Text(body), Text(large))
		}
		heal()
		n.hub.ExpectQueued("orders", Numbers(0, 300)...)
		await(n.source.Host(), "dead", Attributes{"msgDepth": 300})
	})
	Simulated(t, "maxMessageSize of the uplink", func(t *Simulation) {
		n := configure(t, "edge", "interior", outboxWithDeadLetters, []string{orders})
		n.hub.Sections = append(n.hub.Sections, Section("policy", Attributes{"enableVhostPolicy": true, "maxMessageSize": 20_000}),
			RouterVhost("$default", AnyAddress))
		n.start().source.Host().Publish("outbox", "a", large, "b")
		n.expect("a", "b")
		n.source.Host().ExpectQueued("dead", large)
	})
}

// QUEUE 14.7.
func TestTimesOfMessages(t *testing.T) {
	withTTL := func(body string, ttl uint32) *amqp.Message {
		m := Durable(body)
		m.Header.TTL = amqp.Some(ttl)
		return m
	}
	Simulated(t, "time to live", func(t *Simulation) {
		n := start(t, []string{outbox}, orders)
		heal := n.cut()
		n.source.Host().Connect(t).Sender(Named, "outbox").Put(withTTL("short", 10_000), withTTL("medium", 100_000), withTTL("long", Hour))
		time.Sleep(time.Minute)
		heal()
		await(n.target.Host(), "orders", Attributes{"msgDepth": 2})
		time.Sleep(45 * time.Second)
		n.expect("long")
	})
	Simulated(t, "a delay applies once", func(t *Simulation) {
		n := start(t, []string{outbox}, orders)
		n.hub.Connect(t).Sender(Named, "outbox").Put(Delayed("late", 20_000), Durable("early"))
		n.expect("early", "late")
	})
}

// QUEUE 14.6.
func TestLoops(t *testing.T) {
	Simulated(t, "queues", func(t *Simulation) {
		n := start(t, []string{outbox}, QueueSection("dead"), ForwardingQueue("orders", "outbox", Attributes{"deadLetterAddress": "dead"}))
		n.put(0, 3)
		n.hub.ExpectQueued("dead", Numbers(0, 3)...)
	})
	Simulated(t, "topics", func(t *Simulation) {
		n := start(t, []string{TopicSection("east"), Forwarding("subscription", "east::s", "west")}, TopicSection("west"), Forwarding("subscription", "west::s", "east"))
		n.hub.Archive("east")
		n.hub.Archive("west")
		n.hub.Publish("east", "a")
		n.hub.ExpectArchived("west", "a")
		n.hub.ExpectArchived("east", "a")
	})
}

// QUEUE 14.8.
func TestChangesDuringDoubt(t *testing.T) {
	for name, c := range map[string]struct{ to, at string }{"another target": {"local", "local"}, "no target": {"", "outbox"}} {
		Simulated(t, name, func(t *Simulation) {
			n := start(t, []string{outbox, QueueSection("local")}, orders)
			n.causeDoubt()
			n.put(10, 12)
			n.source.Host().Agent(t).ChangeQueue("outbox", "forwardTo", c.to)
			l := n.source.Host().Connect(t).Receiver(c.at)
			l.AcceptAll()
			got := l.Expect(Numbers(1, 12)...)
			ExpectDeliveryCount(got[8], 1)
			ExpectDeliveryCount(got[9], 0)
		})
		Simulated(t, name+", and the old one answers", func(t *Simulation) {
			n := start(t, []string{outbox, QueueSection("local")}, orders)
			n.put(0, 1)
			n.awaitOutbox(0)
			unblock := t.Network.Block(n.source.Downlink)
			n.put(1, 10)
			time.Sleep(100 * time.Millisecond)
			n.source.Host().Agent(t).ChangeQueue("outbox", "forwardTo", c.to)
			n.put(10, 12)
			unblock()
			n.source.Host().ExpectQueued(c.at, "10", "11")
			n.expect(Numbers(0, 10)...)
		})
	}
	Simulated(t, "another target, and the old one is silent", func(t *Simulation) {
		n := start(t, []string{outbox, QueueSection("local")}, orders)
		n.put(0, 1)
		n.awaitOutbox(0)
		target := n.target.Host().Process.(*SimProcess)
		target.Stalled.Store(true)
		defer target.Stalled.Store(false)
		n.put(1, 5)
		time.Sleep(5 * time.Second)
		n.source.Host().Agent(t).ChangeQueue("outbox", "forwardTo", "local")
		time.Sleep(time.Minute)
		n.source.Host().ExpectQueued("local", Numbers(1, 5)...)
	})
	Simulated(t, "purge", func(t *Simulation) {
		n := start(t, []string{outbox}, orders)
		heal := n.causeDoubt()
		n.put(10, 15)
		n.source.Host().Agent(t).Must("PURGE", "queue", "outbox", nil)
		crash(n.source.Host())
		n.put(10, 30)
		heal()
		n.expect(Numbers(0, 30)...)
	})
	Simulated(t, "source created again", func(t *Simulation) {
		n := start(t, []string{QueueSection("other")}, orders)
		a, settings := n.source.Host().Agent(t), Attributes{"durable": true, "forwardTo": "orders"}
		a.MustCreate("queue", "outbox", settings)
		heal := n.causeDoubt()
		a.Must("PURGE", "queue", "outbox", nil)
		a.Must("DELETE", "queue", "outbox", nil)
		a.MustCreate("queue", "outbox", settings)
		n.put(10, 30)
		crash(n.source.Host())
		heal()
		n.expect(Numbers(0, 30)...)
	})
}

func TestConsumersOfSource(t *testing.T) {
	Simulated(t, "detached and refused", func(t *Simulation) {
		n := start(t, []string{QueueSection("outbox")}, orders)
		n.put(0, 3)
		s := n.hub.Connect(t)
		l := s.Receiver("outbox")
		l.Fetch("0")
		n.source.Host().Agent(t).ChangeQueue("outbox", "forwardTo", "orders")
		l.ExpectDetach(amqp.ErrCondNotAllowed)
		n.expect("0", "1", "2")
		s.ExpectRefused("outbox", "takes no consumers")
		s.Receiver("outbox", Browsing).ExpectAttached()
	})
}

// QUEUE 14.9.
func TestExternalTarget(t *testing.T) {
	autolinks := []string{WaypointSection("orders"), AutoLink("orders", "X", "out", nil), AutoLink("orders", "X", "in", nil)}
	for way, c := range map[string]struct {
		product, atSource string
		atTarget          []string
	}{
		"private link": {standin.Artemis, "", autolinks},
		"shared link":  {"", WaypointSection("orders"), autolinks},
		"link route":   {"", "", []string{Section("linkRoute", Attributes{"prefix": "orders", "direction": "in", "connection": "X"})}},
	} {
		for _, kind := range []string{"edge", "interior"} {
			Simulated(t, fmt.Sprint(way, "/", kind), func(t *Simulation) {
				b := t.ExternalBroker(standin.Options{Name: "X", Product: c.product})
				n := configure(t, kind, "interior", append([]string{c.atSource}, outboxWithDeadLetters...),
					append([]string{QueueSection("other"), BrokerConnector("X", b.Port, nil)}, c.atTarget...)).start()
				n.put(0, 5)
				n.awaitOutbox(0)

				b.Set("orders", standin.Settings{Mute: true})
				n.put(5, 10)
				time.Sleep(time.Second)
				b.Kill()
				b.Set("orders", standin.Settings{Outcome: amqp.StateReleased})
				time.Sleep(3 * time.Minute)
				b.Start()
				time.Sleep(time.Minute)
				n.awaitOutbox(5)
				b.Set("orders", standin.Settings{})
				n.awaitOutbox(0)

				b.Set("orders", standin.Settings{Outcome: StateRejected})
				n.put(10, 11)
				n.hub.ExpectQueued("dead", "10")
				if got, want := b.Stats("orders").Arrived, append(Numbers(0, 10), Numbers(5, 10)...); !slices.Equal(got, want) {
					t.Errorf("the broker has %v, want %v", got, want)
				}
			})
		}
	}
}
