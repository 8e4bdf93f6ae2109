package distance

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file cover RT E46a.

var long = line{400 * time.Millisecond, 20_000}

func TestOneSenderFillsALongLink(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		address string
		down    bool
		size    int
		share   float64 // of the payload; the rest is the protocol's
	}{
		"to an address":   {"a", false, 1024, 0.85},
		"from an address": {"a", true, 1024, 0.85},
		"short, up":       {"a", false, 200, 0.55},
		"short, down":     {"a", true, 200, 0.55},
		"to a queue":      {"q1", false, 1024, 0.9},
	} {
		forLayouts(t, name, long, func(n *sites) {
			from, to := n.site, n.centre
			if c.down {
				from, to = to, from
			}
			f := n.flood(from, to, c.address, c.size, 4)
			time.Sleep(6 * time.Second)
			if got := rates(2*time.Second, f)[0] / float64(long.bytesPerSecond()); got < c.share {
				n.Errorf("the payload takes %.2f of the link, want %.2f", got, c.share)
			}
		})
	}
}

// QUEUE 3.18. The consumer renews its credit at half, which still covers a round trip.
func TestConsumerFillsALongLinkAndLeavesTheRest(t *testing.T) {
	t.Parallel()
	forLayouts(t, "prefetch 3000", long, func(n *sites) {
		const stored, prefetch, step, rounds, size = 16_000, 3000, 300, 40, 1024
		out := n.centre.Connect(n.Simulation).Sender(Named, "q1")
		body := func(i int) string { return fmt.Sprintf("%*d", size, i) }
		for i := range stored {
			out.Send(Text(body(i)))
		}
		in := n.site.Connect(n.Simulation).Receiver("q1")
		var half time.Time
		for round := range rounds {
			if round == rounds/2 {
				half = time.Now()
			}
			in.Replenish(prefetch)
			Accept(in.Receive(step)...)
		}
		if got := rounds / 2 * step * size / time.Since(half).Seconds() / float64(long.bytesPerSecond()); got < 0.9 {
			n.Errorf("the payload takes %.2f of the link", got)
		}
		time.Sleep(3 * time.Second)
		ExpectDeliveryCount(n.centre.Connect(n.Simulation).Receiver("q1").Fetch(body(rounds*step+received(in))), 0)
	})
}

// QUEUE 3.18.
func TestDistantSenderGetsNoMoreThanItsQueueTakes(t *testing.T) {
	t.Parallel()
	for _, limit := range []string{"maxCount", "flowStopCount"} {
		onLayout(t, limit, "interior", long, func(n *sites) {
			n.centre.Agent(n.Simulation).MustCreate("queue", "small", Attributes{limit: 600})
			n.sink(n.centre, "small")
			if got := sendAll(n.site.Connect(n.Simulation).Sender(Named, "small"), 10_000); got > 600 {
				n.Errorf("the window is %d", got)
			}
		})
	}
}

func TestReplicationOfShortCommitsKeepsUp(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		second := Interior(t, "B", Section("replicationBridge", Attributes{"name": "bridge", "source": "events"}))
		first := Interior(t, "A", Section("replicationSource", Attributes{"name": "events", "bridgeRouter": "B"}),
			Section("queue", Attributes{"name": "q", "generateQueueEvents": 2})).Join(second)
		long.impose(t, simnet.Between("A", "B"))
		Start(first, second)
		second.Agent(t).Await("replicationBridge", "bridge", Attributes{"state": "running"})
		const count = 5000
		out := first.Connect(t).Sender(Named, "q")
		for range count {
			out.Put(Text("m"))
			time.Sleep(500 * time.Microsecond)
		}
		time.Sleep(long.trip)
		if q, _ := second.Process.(*SimProcess).Broker("broker").Queue("q"); q.Count != count {
			t.Errorf("the replica has %d of %d messages", q.Count, count)
		}
	})
}

// sendAll sends short messages as fast as credit allows, and returns the most that lacked an outcome.
func sendAll(l *Sender, count int) (most int) {
	var pending []*Delivery
	for range count {
		pending = append(pending, l.Send(Text("m")))
		l.Conn.Do(func() {
			for len(pending) > 0 && pending[0].PeerState != nil {
				pending = pending[1:]
			}
		})
		most = max(most, len(pending))
	}
	l.Put(Text("m"))
	time.Sleep(time.Second)
	return most
}

func TestWhichWindowsStayFixed(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		listener    Attributes
		local, slow bool
		grows       bool
	}{
		"default":       {listener: Attributes{}, grows: true},
		"linkCapacity":  {listener: Attributes{"linkCapacity": 250}},
		"same router":   {listener: Attributes{}, local: true},
		"slow consumer": {listener: Attributes{}, slow: true},
	} {
		Simulated(t, name, func(t *Simulation) {
			far := Interior(t, "far")
			near := Interior(t, "near").Join(far)
			port := near.Listen(c.listener)
			Start(far, near)
			t.Network.Delay(simnet.Around("near"), 50*time.Millisecond)
			if c.local {
				far = near
			}
			const count = 3000
			in := far.Connect(t).Receiver("a")
			if c.slow {
				go func() {
					for range count + 1 {
						Accept(in.Fetch("m"))
					}
				}()
			} else {
				in.AcceptAll()
			}
			if got := sendAll(Dial(t, port).Session().Sender(Named, "a"), count); got < 250 || (got > 250) != c.grows {
				t.Errorf("the window is %d", got)
			}
		})
	}
}

func TestEnlargedWindowIsBoundedInBytesAndLeavesTheSessionOpen(t *testing.T) {
	t.Parallel()
	onLayout(t, "larger messages", "interior", long, func(n *sites) {
		session := n.site.Connect(n.Simulation)
		in, out := n.sink(n.centre, "a"), session.Sender(Named, "a")
		const size = 16_000
		window := sendAll(out, 40_000)
		in.Conn.Do(func() { in.AutoAccept = false })
		if taken := useCredit(out, size); window*size < 100<<20 || taken*size > 16<<20 {
			n.Errorf("the router has taken %d of %d messages", taken, window)
		}
		n.sink(n.site, "b")
		session.Sender(Named, "b").Put(Text("m"))
	})
}

// useCredit sends until the sender has to wait, and returns the number of messages.
func useCredit(l *Sender, size int, options ...SendOption) (count int) {
	for ; l.Within(50*time.Millisecond, func() bool { return l.Credit() > 0 }); count++ {
		l.Send(Text(LargeBody(size)), options...)
	}
	return count
}

func (n *sites) expectDepth(queue string, want int) {
	n.Helper()
	if q, _ := n.centre.Process.(*SimProcess).Broker("broker").Queue(queue); int(q.Count) != want {
		n.Errorf("%s has %d messages, want %d", queue, q.Count, want)
	}
}

func TestStopDeliversAnEnlargedWindowOfLargerMessages(t *testing.T) {
	t.Parallel()
	onLayout(t, "presettled", "interior", line{long.trip, 10_000}, func(n *sites) {
		const short = 20_000
		out := n.site.Connect(n.Simulation).Sender(Named, "q1")
		sendAll(out, short-1)
		large := useCredit(out, 4000, Presettled)
		n.site.Process.(*SimProcess).Terminate(n.Simulation)
		n.expectDepth("q1", short+large)
	})
}

func TestEnlargedWindowWithRejectionsIsResumed(t *testing.T) {
	t.Parallel()
	onLayout(t, "every second", "interior", long, func(n *sites) {
		const count = 12_000
		out := n.site.Connect(n.Simulation).Sender(Named, "q1")
		out.Conn.Patience = time.Minute
		var valid []*Delivery
		for i := range count {
			out.Send(Annotated("m", "x-opt-delivery-delay", "bad"))
			valid = append(valid, out.Send(Text("m")))
			if i == count-1000 {
				time.Sleep(300 * time.Millisecond)
				n.Network.Reset(n.paths)
			}
		}
		for _, d := range valid {
			d.ExpectOutcome(amqp.CodeAccepted)
		}
		n.expectDepth("q1", count)
	})
}

func TestDistantConsumerThatPausesKeepsTheOrder(t *testing.T) {
	t.Parallel()
	onLayout(t, "600 ms", "interior", long, func(n *sites) {
		const step, rounds = 300, 30
		body := func(i int) string { return fmt.Sprintf("%1024d", i) }
		out := n.centre.Connect(n.Simulation).Sender(Named, "q1")
		for i := range step * rounds {
			out.Send(Text(body(i)))
		}
		in := n.site.Connect(n.Simulation).Receiver("q1")
		for round := range rounds {
			in.Replenish(1000)
			if round%9 == 8 {
				time.Sleep(600 * time.Millisecond)
			}
			got := in.Receive(step)
			for i, text := range Bodies(got) {
				if text != body(round*step+i) {
					n.Fatalf("message %d is %s", round*step+i, strings.TrimSpace(text))
				}
			}
			Accept(got...)
		}
	})
}

// RT F93.
func TestPresettledBurstWaitsForASlowerConsumer(t *testing.T) {
	t.Parallel()
	onLayout(t, "several windows", "interior", line{80 * time.Millisecond, 100_000}, func(n *sites) {
		const step, rounds = 300, 200
		in := n.centre.Connect(n.Simulation).Receiver("a")
		out := n.site.Connect(n.Simulation).Sender(Named, "a")
		out.AwaitCredit()
		var sending sync.WaitGroup
		defer sending.Wait()
		sending.Go(func() { SendPresettled(out, step*rounds) })
		for range rounds {
			in.Grant(step)
			in.Receive(step)
			time.Sleep(10 * time.Millisecond)
		}
	})
}

// The enlarged windows of a router share a quarter of its messageMemory, and each takes at most half of what is free.
func TestClosedSendersLeaveTheirWindowsToOthers(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		centre := Interior(t, "C")
		site := Interior(t, "S").Join(centre)
		site.Settings = Attributes{"messageMemory": "4M"}
		n := &sites{Simulation: t, site: site, centre: centre}
		long.impose(t, simnet.Between("C", "S"))
		Start(centre, site)
		n.sink(centre, "a")
		var windows []int
		for range 3 {
			out := site.Connect(t).Sender(Named, "a")
			windows = append(windows, sendAll(out, 6000))
			out.Conn.Close()
		}
		if first, last := windows[0], windows[2]; first < 1000 || last < first*3/4 {
			t.Errorf("one sender after another has had the windows %v", windows)
		}
	})
}
