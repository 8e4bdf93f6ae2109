package rates

import (
	"fmt"
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// SEC 9.7: the edge router itself names the rate limit, so a diagnosis needs no matching sample of its interior router.
func TestSlowedEdgeRouterIsNoOutageAtAnyMoment(t *testing.T) {
	t.Parallel()
	Simulate(t, 50*time.Millisecond, func(t *Simulation) {
		hub, site := Interior(t, "H", VhostPolicy), Edge(t, "E")
		site.ConnectTo(hub.Group("sites", "edge", AnyAddress+`, "maxMessagesPerSecond": 100`))
		Start(hub, site)
		consumer := hub.Connect(t).Receiver("plain")
		consumer.AcceptAll()
		consumer.Grant(1_000_000)
		sender := site.Connect(t).Sender(Named, "plain")
		stop, stopped := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(stopped)
			for {
				select {
				case <-stop:
					return
				default:
					sender.Send(Text("m"))
				}
			}
		}()
		defer func() { close(stop); <-stopped }()
		consumer.Receive(1000)
		for _, stall := range []time.Duration{0, 1500 * time.Millisecond, 3 * time.Second} {
			thaw := t.Network.Block(simnet.Between(hub.ID, site.ID))
			time.Sleep(stall)
			thaw()
			t.ExpectReport(hub, "doctor", "", "FAIL")
			t.ExpectReport(site, "doctor", "", "FAIL")
		}
		reasons := fmt.Sprint(site.Query(t, "router.link", "blockedReason"))
		if !strings.Contains(reasons, "Router H has slowed edge router E by a rate limit") || strings.Contains(reasons, "no-credit") || strings.Contains(reasons, "unsettled") {
			t.Errorf("the site's links have the reasons %s, want only the rate limit", reasons)
		}
	})
}

// SEC 9.7: the hub's consumer stops while the site is at its rate limit.
func TestRateLimitDoesNotHideAStuckConsumer(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ credit, senders, messages int }{
		"all messages have left the site": {1000, 1, 1250},
		"a backlog remains at the site":   {200, 12, 250},
	} {
		t.Run(name, func(t *testing.T) {
			Simulate(t, 50*time.Millisecond, func(t *Simulation) {
				hub, site := Interior(t, "H", VhostPolicy), Edge(t, "E")
				site.ConnectTo(hub.Group("sites", "edge", BothLists("s", "plain")+`, "maxMessagesPerSecond": 100`))
				Start(hub, site)
				consumer := hub.Connect(t).Receiver("plain")
				consumer.AcceptAll()
				consumer.Grant(c.credit)
				for range c.senders {
					sender := site.Connect(t).Sender(Named, "plain")
					for range c.messages {
						sender.Send(Text("m"))
					}
				}
				time.Sleep(10 * time.Minute)
				t.ExpectReport(site, "doctor", "FAIL", "no address is blocked")
			})
		})
	}
}

// SEC 9.7: large messages leave a debt that takes minutes to pay.
func TestLongWaitForAByteLimitIsNoOutage(t *testing.T) {
	t.Parallel()
	Simulate(t, 50*time.Millisecond, func(t *Simulation) {
		hub, site := Interior(t, "H", VhostPolicy), Edge(t, "E")
		site.ConnectTo(hub.Group("sites", "edge", AnyAddress+`, "maxBytesPerSecond": 5000`))
		Start(hub, site)
		consumer := hub.Connect(t).Receiver("plain")
		consumer.AcceptAll()
		consumer.Grant(1000)
		sender := site.Connect(t).Sender(Named, "plain")
		for range 100 {
			sender.Send(Text(strings.Repeat("m", 100_000)))
		}
		time.Sleep(2 * time.Minute)
		t.ExpectReport(hub, "doctor", "", "FAIL")
		if reasons := fmt.Sprint(site.Query(t, "router.link", "blockedReason")); !strings.Contains(reasons, "by a rate limit") {
			t.Errorf("the site's links have the reasons %s, want the rate limit", reasons)
		}
	})
}

// streamedSize is the size of a message that routers forward while it arrives.
const streamedSize = 500_000

// SEC 9.7: a site that may not query its hub finds out by itself why its streamed messages wait.
func TestSiteExplainsItsStreamedMessages(t *testing.T) {
	t.Parallel()
	const stuck = "sent towards router H and not settled"
	for name, c := range map[string]struct {
		limit    string
		consumes bool
	}{
		"stuck consumer":                {"", false},
		"stuck consumer behind a limit": {`, "maxBytesPerSecond": 500000`, false},
		"limit":                         {`, "maxBytesPerSecond": 5000`, true},
	} {
		t.Run(name, func(t *testing.T) {
			Simulate(t, time.Millisecond, func(t *Simulation) {
				hub, site := Interior(t, "H", VhostPolicy), Edge(t, "E")
				site.ConnectTo(hub.Group("sites", "edge", BothLists("s", "plain")+c.limit))
				Start(hub, site)
				if consumer := hub.Connect(t).Receiver("plain"); c.consumes {
					consumer.AcceptAll()
					consumer.Grant(1000)
				}
				sender := site.Connect(t).Sender(Named, "plain")
				for range 40 {
					sender.Send(Text(LargeBody(streamedSize)))
					time.Sleep(100 * time.Millisecond)
				}
				time.Sleep(2 * time.Minute)
				if c.consumes {
					t.ExpectReport(site, "doctor", "", "FAIL")
					t.ExpectReport(site, "plain", "rate limit", stuck)
				} else {
					t.ExpectReport(site, "doctor", "FAIL .*"+stuck, "no address is blocked|rate limit")
				}
			})
		})
	}
}

// SEC 9.7: a limit that began a backlog is not blamed once the hub's consumer is slower than the limit.
func TestRateLimitDoesNotHideASlowConsumer(t *testing.T) {
	t.Parallel()
	Simulate(t, 50*time.Millisecond, func(t *Simulation) {
		hub, site := Interior(t, "H", VhostPolicy), Edge(t, "E")
		site.ConnectTo(hub.Group("sites", "edge", BothLists("s", "plain")+`, "maxMessagesPerSecond": 100`))
		Start(hub, site)
		consumer := hub.Connect(t).Receiver("plain")
		consumer.AcceptAll()
		for range 12 {
			sender := site.Connect(t).Sender(Named, "plain")
			for range 250 {
				sender.Send(Text("m"))
			}
		}
		for range 60 {
			consumer.Grant(20)
			time.Sleep(time.Second)
		}
		t.ExpectReport(site, "plain", "Router H", "rate limit")
	})
}

// SEC 9.7: each sender has its own link to a queue or link route, and its credit passes through the site.
func TestLimitIsNotMistakenForAFullQueue(t *testing.T) {
	t.Parallel()
	for _, to := range []string{"queue", "routed"} {
		t.Run(to, func(t *testing.T) {
			Simulate(t, 10*time.Millisecond, func(t *Simulation) {
				far, site := Standalone(t, MemoryQueueSection("routed")), Edge(t, "E")
				hub := Interior(t, "H", VhostPolicy, MemoryQueueSection("queue"),
					Section("connector", Attributes{"name": "far", "port": far.Listen(Attributes{"role": "broker"}), "role": "route-container"}),
					Section("linkRoute", Attributes{"prefix": "routed", "direction": "in", "connection": "far"}))
				site.ConnectTo(hub.Group("sites", "edge", BothLists("s", to)+`, "maxBytesPerSecond": 5000`))
				Start(far)
				Start(hub, site)
				time.Sleep(5 * time.Second)
				sender := site.Connect(t).Sender(Named, to)
				for sender.Within(3*time.Second, func() bool { return sender.Credit() > 0 }) {
					sender.Send(Text(LargeBody(100_000)))
				}
				t.ExpectReport(site, "doctor", "", "FAIL")
				t.ExpectReport(site, to, "Router H has slowed edge router E by a rate limit", "no credit for \\d")
			})
		})
	}
}

// SEC 9.7: small messages to another address keep the site at its limit.
func TestLimitOnOtherLinksHidesNoStuckStream(t *testing.T) {
	t.Parallel()
	Simulate(t, 10*time.Millisecond, func(t *Simulation) {
		hub, site := Interior(t, "H", VhostPolicy), Edge(t, "E")
		site.ConnectTo(hub.Group("sites", "edge", BothLists("s", "plain, other")+`, "maxMessagesPerSecond": 2`))
		Start(hub, site)
		hub.Connect(t).Receiver("plain")
		hub.Connect(t).Receiver("other").AcceptAll()
		site.Connect(t).Sender(Named, "plain").Send(Text(LargeBody(streamedSize)))
		time.Sleep(5 * time.Second)
		other := site.Connect(t).Sender(Named, "other")
		for range 200 {
			other.Send(Text("m"))
		}
		time.Sleep(45 * time.Second) // routers look for stuck deliveries every 30 s
		t.ExpectReport(site, "other", "by a rate limit", "^$")
		t.ExpectReport(site, "doctor", "FAIL +Address plain", "no address is blocked")
	})
}
