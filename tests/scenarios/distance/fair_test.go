package distance

import (
	"fmt"
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
)

// The tests in this file cover RT F90.

var narrow = line{20 * time.Millisecond, 10_000}

func TestQuietClientGoesNext(t *testing.T) {
	t.Parallel()
	for bulk, size := range map[string]int{"plain1": 64 << 10, "q1": 16_000, "routed.1": 16_000, "streamed": 300_000} {
		forLayouts(t, bulk, narrow, func(n *sites) {
			n.sink(n.centre, "plain2")
			s := n.site.Connect(n.Simulation)
			plain, queue, agent := s.Sender(Named, "plain2"), s.Sender(Named, "q2"), s.AgentAt("_topo/0/C/$management")
			controller := s.Controller()
			requests := map[string]func(){
				"address":    func() { plain.Put(Text("m")) },
				"queue":      func() { queue.Put(Text("m")) },
				"management": func() { agent.Must("READ", "queue", "q2", nil) },
				"commit": func() {
					x := controller.Declare()
					queue.Send(Text("m"), x.Enlist)
					x.Commit()
				},
			}
			for range 3 {
				n.flood(n.site, n.centre, bulk, size, 4)
			}
			time.Sleep(2 * time.Second)
			for name, request := range requests {
				for range 5 {
					began := time.Now()
					request()
					if took := time.Since(began); took > 150*time.Millisecond {
						n.Errorf("%s: a request has taken %v", name, took)
					}
					time.Sleep(130 * time.Millisecond)
				}
			}
		})
	}
}

func TestBusyClientsShareByWeight(t *testing.T) {
	t.Parallel()
	type sender struct {
		address  string
		size     int
		priority uint8
	}
	for name, senders := range map[string][]sender{
		"addresses":         {{"a", 8000, 4}, {"b", 8000, 4}},
		"queues":            {{"q1", 8000, 4}, {"q2", 8000, 4}},
		"sizes":             {{"a", 64 << 10, 4}, {"b", 2000, 4}},
		"three and a queue": {{"a", 40_000, 4}, {"b", 40_000, 4}, {"c", 40_000, 4}, {"q1", 4000, 4}},
		"link routes":       {{"routed.1", 1000, 4}, {"routed.2", 30_000, 4}, {"a", 8000, 4}},
		"a stream":          {{"a", 200_000, 4}, {"b", 8000, 4}},
		"priorities":        {{"a", 8000, 2}, {"b", 8000, 5}, {"q1", 8000, 3}},
	} {
		for _, direction := range []string{"up", "down"} {
			forLayouts(t, name+"/"+direction, narrow, func(n *sites) {
				from, to := n.site, n.centre
				if direction == "down" {
					from, to = to, from
				}
				var floods []*flood
				weights := 0
				for _, s := range senders {
					floods, weights = append(floods, n.flood(from, to, s.address, s.size, s.priority)), weights+1<<s.priority
					time.Sleep(500 * time.Millisecond)
				}
				for i, got := range rates(6*time.Second, floods...) {
					if want := float64(narrow.bytesPerSecond() << senders[i].priority / weights); got < 0.9*want || got > 1.1*want {
						n.Errorf("%v has %.0f bytes a second, want %.0f", senders[i], got, want)
					}
				}
			})
		}
	}
}

func TestReconnectingSenderKeepsItsOrder(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"plain", "q1", "routed.1"} {
		for _, kind := range SenderKinds {
			forLayouts(t, fmt.Sprint(address, "/", kind), line{20 * time.Millisecond, 1000}, func(n *sites) {
				const connections, each = 4, 30
				in := n.sink(n.centre, address)
				n.flood(n.site, n.centre, "other", 8000, 4)
				for c := range connections {
					out := n.site.Connect(n.Simulation).Sender(kind, address)
					for i := range each {
						out.Send(Text(fmt.Sprintf("%4000d", c*each+i)), Presettled)
					}
					out.Conn.Close()
				}
				for i, d := range in.Receive(connections * each) {
					if got := strings.TrimSpace(d.Body()); got != fmt.Sprint(i) {
						n.Fatalf("message %s is in place %d", got, i)
					}
				}
			})
		}
	}
}

// RT F93.
func TestNetworkSlowsAPresettledSender(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		line
		count int
		pause time.Duration
	}{
		"long":   {line{600 * time.Millisecond, 50_000}, 20_000, 0},
		"slow":   {line{100 * time.Millisecond, 128}, 3000, 0},
		"paused": {line{80 * time.Millisecond, 4000}, 10_000, 1500 * time.Millisecond},
	} {
		for _, layout := range layouts[:2] {
			onLayout(t, name, layout, c.line, func(n *sites) {
				in, out := n.sink(n.centre, "readings"), n.site.Connect(n.Simulation).Sender(Named, "readings")
				for i := range c.count {
					if i == c.count/4 {
						time.AfterFunc(c.pause, n.Network.Block(n.paths))
					}
					out.Send(Text(LargeBody(100)), Presettled)
				}
				in.Receive(c.count)
			})
		}
	}
}

// Here the sender leaves only after another client has sent, so the link has stopped watching its flow.
func TestSenderThatReconnectsAfterAPauseKeepsItsOrder(t *testing.T) {
	t.Parallel()
	onLayout(t, "plain", "interior", line{20 * time.Millisecond, 1000}, func(n *sites) {
		const backlog = 100
		in := n.sink(n.centre, "plain")
		n.sink(n.centre, "other")
		first, other := n.site.Connect(n.Simulation).Sender(Named, "plain"), n.site.Connect(n.Simulation).Sender(Named, "other")
		first.AwaitCredit()
		other.AwaitCredit()
		for i := range backlog {
			first.Send(Text(fmt.Sprintf("%4000d", i)), Presettled)
		}
		time.Sleep(100 * time.Millisecond)
		other.Send(Text("m"), Presettled)
		time.Sleep(100 * time.Millisecond)
		first.Conn.Close()
		n.site.Connect(n.Simulation).Sender(Named, "plain").Send(Text(fmt.Sprint(backlog)), Presettled)
		for i, d := range in.Receive(backlog + 1) {
			if got := strings.TrimSpace(d.Body()); got != fmt.Sprint(i) {
				n.Fatalf("message %s is in place %d", got, i)
			}
		}
	})
}

func TestLateClientDoesNotClaimTheTimeBeforeIt(t *testing.T) {
	t.Parallel()
	slow := line{20 * time.Millisecond, 400}
	onLayout(t, "two addresses", "interior", slow, func(n *sites) {
		early := n.flood(n.site, n.centre, "a", 1000, 4)
		time.Sleep(20 * time.Second)
		late := n.flood(n.site, n.centre, "b", 1000, 4)
		time.Sleep(time.Second)
		if each := rates(5*time.Second, early, late); min(each[0], each[1]) < 0.4*float64(slow.bytesPerSecond()) {
			n.Errorf("the early and the late client have %.0f bytes a second, want about half of %d each", each, slow.bytesPerSecond())
		}
	})
}
