package sim

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// TestEdgeRoutesUnderFaults attaches clients at an edge router during random faults (EDGE 2.12, 2.13). In the end, each link to a link-routed
// address is at the broker or has been detached, and each link to a plain address reaches the network. Only a restarted edge router may
// have needed to correct a link.
func TestEdgeRoutesUnderFaults(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 16, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		Simulate(t, Pick(random, time.Millisecond, 40*time.Millisecond), func(s *Simulation) {
			w := &routedSite{t: s, random: random}
			w.start()
			for range 6 {
				heal := w.disturb()
				w.attachClients()
				heal()
				w.attachClients()
			}
			time.Sleep(time.Minute)
			w.check()
		})
	})
}

const routedQueue = "site/billing"

// A routedSite is one run of TestEdgeRoutesUnderFaults.
type routedSite struct {
	t                 *Simulation
	random            *rand.Rand
	broker, hub, edge *Router

	restarted     bool
	routed, plain []*Sender
	selective     []*Receiver // of routedQueue; they select nothing
}

func (w *routedSite) start() {
	w.broker, w.edge = Standalone(w.t, QueueSection(routedQueue)), Edge(w.t, "E")
	var port int
	w.hub, port = RestrictingHub(w.t,
		Section("connector", Attributes{"name": "b", "role": "route-container", "port": w.broker.Listen(Attributes{"role": "broker"})}),
		Section("linkRoute", Attributes{"prefix": routedQueue, "direction": "in", "connection": "b"}),
		Section("linkRoute", Attributes{"prefix": routedQueue, "direction": "out", "connection": "b"}))
	w.edge.ConnectTo(Pick(w.random, port, w.hub.Listen(Attributes{"role": "edge"})))
	Start(w.broker, w.hub, w.edge)
	time.Sleep(5 * time.Second)
	w.broker.Publish(routedQueue, "first")
}

func (w *routedSite) disturb() (heal func()) {
	fault, uplink := Pick(w.random, "silence", "delay", "cut", "kill", "restart"), simnet.Between(w.edge.ID, w.hub.ID)
	w.t.Log(fault)
	switch fault {
	case "silence":
		return w.t.Network.Block(uplink)
	case "delay":
		return w.t.Network.Delay(uplink, UpTo(w.random, 3*time.Second))
	case "kill":
		r := Pick(w.random, w.hub, w.broker)
		if r == w.broker {
			return w.t.CutOff(r)
		}
		r.Process.Kill()
		return func() { Start(r) }
	case "restart":
		w.edge.Process.Kill()
		w.restarted, w.routed, w.plain, w.selective = true, nil, nil, nil
		defer Start(w.edge)
	}
	return w.t.CutOff(w.edge)
}

func (w *routedSite) attachClients() {
	s := w.edge.Connect(w.t)
	for range 3 {
		time.Sleep(UpTo(w.random, Pick(w.random, 100*time.Millisecond, 8*time.Second)))
		w.routed = append(w.routed, AttachSenders(s, routedQueue, 1)...)
		w.plain = append(w.plain, AttachSenders(s, fmt.Sprint("site/plain", w.random.IntN(20)), 1)...)
		w.selective = append(w.selective, s.RequestReceiver(routedQueue, WithSelector("kind = 'none'")))
	}
}

func (w *routedSite) check() {
	for _, l := range w.selective {
		if l.Usable() {
			l.AcceptAll()
		}
	}
	want := []string{"first"}
	for i, l := range append(w.routed, w.edge.Connect(w.t).Sender(Named, routedQueue)) {
		if l.Usable() || i == len(w.routed) {
			want = append(want, fmt.Sprint(i))
			l.Put(Durable(fmt.Sprint(i)))
		} else if why := l.AwaitDetach(); why == "" || (!w.restarted && l.PeerDetach.Error.Condition == amqp.ErrCondDetachForced) {
			w.t.Errorf("sender %d was detached with %q, want a refusal or a loss", i, why)
		}
	}
	w.broker.ExpectQueued(routedQueue, want...)
	s := w.hub.Connect(w.t)
	for _, l := range w.plain {
		s.Receiver(l.Address).AcceptAll()
		l.Put(Text("plain"))
	}
}
