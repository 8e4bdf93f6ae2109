package distance

import (
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file cover RT F24a, and E46a with several consumers.

func TestSlowConsumerBesideADistantOneGetsNoLongBacklog(t *testing.T) {
	t.Parallel()
	forLayouts(t, "balanced", long, func(n *sites) {
		f := n.flood(n.site, n.centre, "a", 1024, 4)
		time.Sleep(6 * time.Second)
		slow := n.site.Connect(n.Simulation).Receiver("a")
		slow.Grant(1 << 20)
		time.Sleep(5 * time.Second)
		if got := received(slow); got > 250 {
			n.Errorf("a consumer that settles nothing has %d messages", got)
		}
		slow.Detach()
		time.Sleep(6 * time.Second)
		if got := rates(time.Second, f)[0] / float64(long.bytesPerSecond()); got < 0.85 {
			n.Errorf("the payload then takes %.2f of the link", got)
		}
	})
}

// A workshop has a sender with an enlarged window, a fast consumer behind a long link, and a slow one that takes 100 messages a second.
type workshop struct {
	out        *Sender
	fast, slow *Receiver
	size       int
}

func (w *workshop) stopFast() { w.fast.Conn.Do(func() { w.fast.AutoAccept = false }) }

// run sends all that it can, and returns how many messages the slow consumer has accepted, and its longest backlog.
func (w *workshop) run(d time.Duration) (accepted, backlog int) {
	const step = 10 * time.Millisecond
	for range d / step {
		for range Locked(w.out.Conn, w.out.Credit) {
			w.out.Send(Text(LargeBody(w.size)))
		}
		time.Sleep(step)
		if w.slow != nil && received(w.slow) > 0 {
			accepted, backlog = accepted+1, max(backlog, received(w.slow))
			Accept(w.slow.Receive(1)...)
		}
	}
	return accepted, backlog
}

func TestBalanceWithAnEnlargedWindow(t *testing.T) {
	t.Parallel()
	for name, at := range map[string]struct{ sender, fast, slow string }{
		"the sender's router chooses": {"hub", "far", "hub"},
		"it chooses an edge":          {"hub", "farEdge", "edge"},
		"a relay chooses":             {"near", "far", "edge"},
		"a neighbour chooses an edge": {"near", "farEdge", "edge"},
		"an edge sends":               {"edge", "far", "near"},
		"a distant router chooses":    {"far", "hub", "hub"},
	} {
		Simulated(t, name, func(t *Simulation) {
			hub := Interior(t, "hub")
			routers := map[string]*Router{
				"hub": hub, "near": Interior(t, "near").Join(hub), "far": Interior(t, "far").Join(hub),
				"edge": Edge(t, "edge").Join(hub), "farEdge": Edge(t, "farEdge").Join(hub),
			}
			long.impose(t, simnet.Between("hub", "far"))
			long.impose(t, simnet.Between("hub", "farEdge"))
			Start(hub, routers["near"], routers["far"], routers["edge"], routers["farEdge"])
			time.Sleep(10 * time.Second)
			w := workshop{size: 1024, fast: (&sites{Simulation: t}).sink(routers[at.fast], "a"), out: routers[at.sender].Connect(t).Sender(Named, "a")}
			w.run(6 * time.Second)
			w.slow = routers[at.slow].Connect(t).Receiver("a")
			w.slow.Grant(1 << 20)
			if _, backlog := w.run(5 * time.Second); backlog == 0 || backlog > 250 {
				t.Errorf("the slow consumer has a backlog of %d", backlog)
			}
			w.stopFast()
			w.size *= 2
			w.run(2 * time.Minute)
			if accepted, backlog := w.run(5 * time.Second); accepted < 450 || backlog > 250 {
				t.Errorf("beside a consumer that has stopped, the other has accepted %d messages, with a backlog of %d", accepted, backlog)
			}
		})
	}
}

func TestCostKeepsAnEnlargedWindowFromAStandby(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		hub := Interior(t, "hub")
		primary, port := Interior(t, "primary").Join(hub), hub.Listen(Attributes{"role": "inter-router"})
		standby := Interior(t, "standby", Section("connector", Attributes{"host": "127.0.0.1", "port": port, "role": "inter-router", "cost": 10_000}))
		long.impose(t, simnet.Between("hub", "primary"))
		Start(hub, primary, standby)
		(&sites{Simulation: t}).sink(primary, "a")
		spare := standby.Connect(t).Receiver("a")
		spare.Grant(1 << 20)
		time.Sleep(10 * time.Second)
		w := workshop{size: 1024, out: hub.Connect(t).Sender(Named, "a")}
		w.run(8 * time.Second)
		if got := received(spare); got > 0 {
			t.Errorf("the standby has %d messages", got)
		}
	})
}

// Much of an edge router's lent credit is unused when its enlargement ends.
func TestEnlargementOfAnEdgeEndsOnce(t *testing.T) {
	t.Parallel()
	onLayout(t, "short messages", "edge", line{long.trip, 100_000}, func(n *sites) {
		w := workshop{size: 100, fast: n.sink(n.centre, "a"), out: n.site.Connect(n.Simulation).Sender(Named, "a")}
		w.run(6 * time.Second)
		w.stopFast()
		w.run(15 * time.Second)
		held := received(w.fast)
		w.run(15 * time.Second)
		if more := received(w.fast) - held; more > 0 {
			n.Errorf("the consumer that has stopped got %d more messages", more)
		}
	})
}

func TestEndedEnlargementLeavesNoDebt(t *testing.T) {
	t.Parallel()
	onLayout(t, "to a queue and back", "interior", long, func(n *sites) {
		agent := n.centre.Agent(n.Simulation)
		w := workshop{size: 1024, fast: n.sink(n.centre, "a"), out: n.site.Connect(n.Simulation).Sender(Named, "a")}
		w.run(6 * time.Second)
		w.stopFast()
		time.Sleep(40 * time.Second)
		agent.MustCreate("queue", "a", nil)
		time.Sleep(10 * time.Second)
		sendAll(w.out, 1000)
		agent.Must("DELETE", "queue", "a", Attributes{"ifEmpty": false})
		time.Sleep(40 * time.Second)
		w.fast.Detach()
		n.sink(n.centre, "a")
		time.Sleep(10 * time.Second)
		sendAll(w.out, 1000)
	})
}
