package forward

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"qdrouter/internal/testkit/testsize"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

func forLayouts(t *testing.T, name string, test func(*network)) {
	layouts := [][2]string{{"edge", "interior"}, {"interior", "edge"}, {"cluster", "cluster"}}
	for _, kinds := range layouts[:testsize.Pick(1, len(layouts))] {
		Simulated(t, fmt.Sprint(name, "/", kinds[0], " to ", kinds[1]), func(t *Simulation) {
			t.DiskLatency = 3 * time.Millisecond
			test(configure(t, kinds[0], kinds[1], []string{outbox}, []string{orders}).start())
		})
	}
}

func crash(r *Router) {
	KillAndWait(r)
	Start(r)
}

func restart(r *Router) {
	r.Process.Terminate(r.T)
	Start(r)
}

func drain(r *Router) {
	r.Process.(*SimProcess).Drain()
	Start(r)
}

var faults = map[string]func(n *network, source, target *Router){
	"cut at the source": func(n *network, _, _ *Router) { n.Network.Reset(n.source.Link) },
	"cut at the target": func(n *network, _, _ *Router) { n.Network.Reset(n.target.Link) },
	"hub crashes":       func(n *network, _, _ *Router) { crash(n.hub) },
	"hub drains":        func(n *network, _, _ *Router) { drain(n.hub) },
	"source crashes":    func(_ *network, source, _ *Router) { crash(source) },
	"source restarts":   func(_ *network, source, _ *Router) { restart(source) },
	"source drains":     func(_ *network, source, _ *Router) { drain(source) },
	"target crashes":    func(_ *network, _, target *Router) { crash(target) },
	"target restarts":   func(_ *network, _, target *Router) { restart(target) },
	"target drains":     func(_ *network, _, target *Router) { drain(target) },
	"all crash": func(n *network, _, _ *Router) {
		n.source.Kill()
		n.target.Kill()
		Start(slices.Concat(n.source.Members, n.target.Members)...)
	},
}

func TestBasicCase(t *testing.T) {
	forLayouts(t, "network", func(n *network) {
		n.put(0, 1000)
		for _, d := range n.expect(Numbers(0, 1000)...) {
			ExpectDeliveryCount(d, 0)
		}
	})
	Simulated(t, "one broker without a store", func(t *Simulation) {
		r := Standalone(t, outbox, orders)
		Start(r)
		r.Publish("outbox", "a", "b")
		r.ExpectQueued("orders", "a", "b")
	})
}

// Each fault comes a little later, from the attach or inquiry to the commit of the last outcome (QUEUE 14.2).
func TestFaultAtEveryStage(t *testing.T) {
	for name, fault := range faults {
		forLayouts(t, name, func(n *network) {
			sent := 0
			for delay := time.Duration(0); delay < 24*time.Millisecond; delay += 4 * time.Millisecond {
				source, target := n.source.Host(), n.target.Host()
				unblock := n.Network.Block(n.source.Link)
				n.put(sent, sent+50)
				sent += 50
				unblock()
				time.Sleep(delay)
				fault(n, source, target)
				n.awaitOutbox(0)
			}
			n.expect(Numbers(0, sent)...)
		})
	}
}

func TestFaultDuringDoubt(t *testing.T) {
	for name, fault := range faults {
		forLayouts(t, name, func(n *network) {
			heal := n.causeDoubt()
			n.put(10, 20)
			fault(n, n.source.Host(), n.target.Host())
			n.put(20, 30)
			heal()
			for _, d := range n.expect(Numbers(0, 30)...) {
				ExpectDeliveryCount(d, 0)
			}
		})
	}
	Simulated(t, "delayed messages", func(t *Simulation) {
		n := start(t, []string{outbox}, orders)
		n.put(0, 1)
		n.awaitOutbox(0)
		reset := t.LoseTraffic(n.hub, n.source.Host())
		n.source.Host().Connect(t).Sender(Named, "outbox").Put(Delayed("late", 15_000), Delayed("soon", ShortDelay))
		await(n.target.Host(), "orders", Attributes{"msgDepth": 2})
		crash(n.source.Host())
		reset()
		n.expect("0", "soon", "late")
	})
}

func TestWithinOneCluster(t *testing.T) {
	Simulated(t, "changes of leader", func(t *Simulation) {
		t.DiskLatency = 3 * time.Millisecond
		n := configure(t, "cluster", "edge", []string{outbox, orders}, []string{QueueSection("other")}).start()
		for i, change := range []func(*Router){crash, n.source.TransferFrom, restart, drain} {
			leader := n.source.Host()
			n.put(300*i, 300*i+300)
			change(leader)
			time.Sleep(5 * time.Second)
		}
		n.expect(Numbers(0, 1200)...)
	})
}

func TestManySources(t *testing.T) {
	testsize.Long(t)
	Simulated(t, "subscriptions", func(t *Simulation) {
		const count = 1000
		sections := []string{TopicSection("news")}
		for _, name := range Numbers(0, count) {
			sections = append(sections, Section("subscription", Attributes{"name": name, "topic": "news", "forwardTo": "orders"}))
		}
		n := start(t, sections, orders)
		for i := range 2 {
			n.source.Host().Publish("news", "a")
			await(n.target.Host(), "orders", Attributes{"msgDepth": (i + 1) * count})
			crash(n.source.Host())
		}
	})
}

func TestOutageOfDays(t *testing.T) {
	testsize.Long(t)
	Simulated(t, "in doubt", func(t *Simulation) {
		n := start(t, []string{outbox}, orders)
		heal := n.causeDoubt()
		n.hub.Process.Kill()
		time.Sleep(2 * time.Hour)
		n.put(10, 20)
		n.source.Kill()
		n.target.Kill()
		time.Sleep(10 * 24 * time.Hour)
		Start(n.hub, n.source.Host(), n.target.Host())
		time.Sleep(time.Minute)
		heal()
		time.Sleep(time.Minute)
		n.expect(Numbers(0, 20)...)
	})
	Simulated(t, "idle", func(t *Simulation) {
		n := start(t, []string{outbox}, orders)
		n.put(0, 1)
		time.Sleep(6 * time.Minute)
		await(n.target.Host(), "orders", Attributes{"producerCount": 0})
		n.put(1, 2)
		n.expect("0", "1")
	})
}

// QUEUE 14.4.
func TestReplacedStore(t *testing.T) {
	forLayouts(t, "target", func(n *network) {
		heal := n.causeDoubt()
		n.target.ReplaceStore()
		n.put(10, 11)
		heal()
		got := n.expect(Numbers(1, 11)...)
		ExpectDeliveryCount(got[0], 1)
		ExpectDeliveryCount(got[9], 0)
	})
	forLayouts(t, "the marks outlast a crash", func(n *network) {
		heal := n.causeDoubt()
		for _, r := range n.target.Members {
			r.ReplaceSection(orders, ordersWith(Attributes{"maxCount": 1}))
		}
		n.target.ReplaceStore()
		heal()
		n.awaitOutbox(8)
		crash(n.source.Host())
		time.Sleep(20 * time.Second)
		l := n.hub.Connect(n.Simulation).Receiver("orders")
		l.AcceptAll()
		for _, d := range l.Expect(Numbers(1, 10)...) {
			ExpectDeliveryCount(d, 1)
		}
	})
	forLayouts(t, "source", func(n *network) {
		heal := n.causeDoubt()
		n.source.ReplaceStore()
		heal()
		n.put(10, 30) // with the same sequence numbers
		n.expect(Numbers(0, 30)...)
	})
}

func TestBacklogFillsLongLink(t *testing.T) {
	testsize.Long(t)
	for _, c := range []struct{ rate, size, count int }{{125_000, 1000, 4000}, {1_250_000, 4000, 10_000}} {
		Simulated(t, fmt.Sprint(c.rate), func(t *Simulation) {
			n := start(t, []string{outbox}, orders)
			heal := n.cut()
			l, m := n.source.Host().Connect(t).Sender(Named, "outbox"), Durable(LargeBody(c.size)[:c.size])
			for range c.count {
				l.Send(m)
			}
			n.awaitOutbox(c.count)
			t.Network.Delay(n.source.Link, 150*time.Millisecond)
			t.Network.Limit(n.source.Link, c.rate)
			consumer := n.target.Host().Connect(t).Receiver("orders")
			consumer.Conn.Patience = 5 * time.Minute
			consumer.AcceptAll()
			heal()
			got := consumer.Receive(c.count)
			share := float64(c.count*len(got[0].Payload)) / got[c.count-1].Arrived.Sub(got[0].Arrived).Seconds() / float64(c.rate)
			if share < 0.9 {
				t.Errorf("the messages take %.0f %% of the link, want at least 90", 100*share)
			}
		})
	}
}
