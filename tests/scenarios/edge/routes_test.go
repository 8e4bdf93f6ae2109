package edge

import (
	"bytes"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

const (
	routed   = "site/billing"
	unlisted = "site/orders" // a restricted edge router must look it up, as any must at a Dispatch interior router
	later    = "site/later"  // has no link route at first
	noRoute  = amqp.Symbol("qd:no-route-to-dest")
)

// A network is a chain: edge router, hub, the router with the link routes, and an external broker.
type network struct {
	*Simulation
	edge, hub, far, broker *Router
}

func route(pattern, direction string) string {
	return Section("linkRoute", Attributes{"pattern": pattern, "direction": direction, "connection": "broker"})
}

func start(t *Simulation, restricted bool, atEdge ...string) *network {
	n := &network{Simulation: t, edge: Edge(t, "E", atEdge...), broker: Standalone(t, QueueSection(routed), QueueSection(unlisted), QueueSection(later))}
	var port int
	if n.hub, port = RestrictingHub(t); restricted {
		n.edge.ConnectTo(port)
	} else {
		n.edge.Join(n.hub)
	}
	n.far = Interior(t, "F", route(routed, "in"), route(routed, "out"), route("*/orders", "in"), route("*/orders", "out"),
		Section("connector", Attributes{"name": "broker", "role": "route-container", "port": n.broker.Listen(Attributes{"role": "broker"})})).Join(n.hub)
	Start(n.broker, n.hub, n.far, n.edge)
	time.Sleep(15 * time.Second)
	return n
}

func (n *network) silence() (heal func()) { return n.Network.Block(simnet.Between("E", "H")) }

func (n *network) cut() (heal func()) {
	defer time.Sleep(time.Second)
	return n.CutOff(n.edge)
}

func (n *network) restartCutOff() (heal func()) {
	heal = n.cut()
	KillAndWait(n.edge)
	Start(n.edge)
	return heal
}

func (n *network) addRoute() {
	for _, direction := range []string{"in", "out"} {
		n.far.Agent(n.Simulation).MustCreate("router.config.linkRoute", direction, Attributes{"prefix": later, "direction": direction, "connection": "broker"})
	}
	time.Sleep(4 * time.Second)
}

func (n *network) session() *Session { return n.edge.Connect(n.Simulation) }

// EDGE 2.12, 2.13.
func TestAttachDuringAnOutage(t *testing.T) {
	t.Parallel()
	const waits, refused, corrected = 0, 1, 2
	copies := []string{Section("linkRoute", Attributes{"prefix": routed, "direction": "in"}), Section("linkRoute", Attributes{"prefix": routed, "direction": "out"})}
	for _, c := range []struct {
		name, address string
		restricted    bool
		atEdge        []string
		outage        func(*network) (heal func())
		want          int
	}{
		{"silent", routed, false, nil, (*network).silence, waits},
		{"silent, with copies", routed, false, copies, (*network).silence, waits},
		{"silent, restricted", routed, true, nil, (*network).silence, waits},
		{"busy", routed, false, nil, func(n *network) func() { return n.Network.Delay(simnet.Between("E", "H"), 2*time.Second) }, waits},
		{"cut", routed, false, nil, (*network).cut, refused},
		{"cut, restricted", routed, true, nil, (*network).cut, refused},
		{"restarted", routed, false, nil, (*network).restartCutOff, corrected},
		{"restarted, with copies", routed, false, copies, (*network).restartCutOff, refused},
		{"silent, new route", later, false, nil, func(n *network) func() { defer n.addRoute(); return n.silence() }, corrected},
		{"cut, new route", later, false, nil, func(n *network) func() { defer n.addRoute(); return n.cut() }, corrected},
		{"silent, unlisted", unlisted, true, nil, (*network).silence, corrected},
		{"cut, unlisted", unlisted, true, nil, (*network).cut, corrected},
		{"cut, looked up before", unlisted, true, nil, func(n *network) func() {
			n.edge.Publish(unlisted, "earlier")
			n.edge.ExpectQueued(unlisted, "earlier")
			return n.cut()
		}, refused},
		{"the broker is away", routed, false, nil, func(n *network) func() { defer time.Sleep(5 * time.Second); return n.CutOff(n.broker) }, corrected},
		{"the hub has restarted alone", routed, false, nil, func(n *network) func() {
			heal := n.CutOff(n.far)
			KillAndWait(n.hub)
			Start(n.hub)
			n.hub.AwaitNeighbours(n.edge)
			time.Sleep(time.Second)
			return heal
		}, refused},
	} {
		Simulated(t, c.name, func(t *Simulation) {
			n := start(t, c.restricted, c.atEdge...)
			heal := c.outage(n)
			n.broker.Publish(c.address, "not selected")
			s := n.session()
			sender, receiver := AttachSenders(s, c.address, 1)[0], s.RequestReceiver(c.address, WithSelector("kind = 'a'"))
			time.Sleep(6 * time.Second)
			if c.want == corrected { // the address counts as an ordinary one, which has no selectors
				receiver.ExpectRefusalWith(amqp.ErrCondNotImplemented, "a selector needs one")
				receiver = s.Receiver(c.address)
				receiver.Grant(10)
			}
			heal()
			for _, l := range []*Link{sender.Link, receiver.Link} {
				l.Await("the answer", l.IsAnswered)
				switch c.want {
				case refused:
					l.ExpectRefusalWith(noRoute, "")
				case corrected:
					l.ExpectFailure(amqp.ErrCondDetachForced)
				}
			}
			if time.Sleep(20 * time.Second); c.want != waits {
				sender = s.Sender(Named, c.address)
			}
			sender.Put(Durable("sent"))
			n.broker.ExpectQueued(c.address, "not selected", "sent")
		})
	}
}

// EDGE 2.12.
func TestAttachNeedsNoLookup(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		lookup := amqp.AppendValue([]byte("opcode"), uint32(1))
		t.Network.Observe(func(segment []byte) {
			if bytes.Contains(segment, lookup) {
				t.Errorf("the edge router has made a lookup: %q", segment)
			}
		})
		n := start(t, false)
		for _, address := range []string{"local", routed} {
			n.session().Sender(Named, address).ExpectAttached()
		}
	})
}

// EDGE 2.13.
func TestPlainLinksOfAnOutageJoinTheNetwork(t *testing.T) {
	t.Parallel()
	for name, lists := range map[string]string{
		"by the list":     AnyAddress,
		"by a lookup":     BothLists("s", "site/*, _$qd.*, E"),
		"without lookups": BothLists("s", "site/*, _$qd.edge*, E"),
	} {
		Simulated(t, name, func(t *Simulation) {
			hub, _ := RestrictingHub(t, RouterVhost("edge", lists))
			edge := Edge(t, "E")
			edge.ConnectTo(hub.Listen(Attributes{"role": "edge", "policyVhost": "edge"}))
			Start(edge)
			s := edge.Connect(t)
			up := s.Sender(Named, "site/up")
			s.Receiver("site/down").AcceptAll()
			Start(hub)
			hub.Connect(t).Receiver("site/up").AcceptAll()
			up.Put(Text("up"))
			hub.Publish("site/down", "down")
		})
	}
}

// EDGE 2.11, 2.12.
func TestRemovedRouteIsForgotten(t *testing.T) {
	t.Parallel()
	for name, outage := range map[string]func(*network) func(){"connected": func(*network) func() { return Nothing }, "cut off": (*network).cut} {
		Simulated(t, name, func(t *Simulation) {
			n := start(t, false)
			heal := outage(n)
			KillAndWait(n.broker)
			time.Sleep(5 * time.Second)
			heal()
			time.Sleep(time.Minute)
			n.cut()
			n.edge.ExpectOrdinary(routed)
		})
	}
}

// EDGE 2.11.
func TestRestrictedEdgeLearnsOnlyItsRoutes(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		t.Network.Observe(func(segment []byte) {
			if bytes.Contains(segment, []byte("payroll")) {
				t.Errorf("the hub has revealed a route: %q", segment)
			}
		})
		hub, port := RestrictingHub(t, route("payroll/#", "in"), route("site/#", "in"))
		edge := Edge(t, "E")
		edge.ConnectTo(port)
		Start(hub, edge)
		time.Sleep(time.Second)
		hub.AddSection(route("payroll/#", "out"))
		time.Sleep(time.Second)
		KillAndWait(hub)
		edge.Connect(t).Sender(Named, routed).ExpectRefusalWith(noRoute, "is link-routed")
	})
}

// EDGE 3.10.
func TestUnseenMessagesAreReleased(t *testing.T) {
	t.Parallel()
	for name, leave := range map[string]func(*Receiver){
		"detach": func(r *Receiver) { r.Detach() },
		"end":    func(r *Receiver) { r.Session.End() },
		"close":  func(r *Receiver) { r.Conn.Close() },
		"crash":  func(r *Receiver) { r.Conn.Cut() },
	} {
		Simulated(t, name, func(t *Simulation) {
			hub := Interior(t, "H")
			edge := Edge(t, "E").Join(hub)
			Start(hub, edge)
			t.SlowDown(edge, 100*time.Millisecond)
			worker, sender := edge.Connect(t).Receiver("q"), hub.Connect(t).Sender(Named, "q")
			seen, queued := sender.Send(Text("seen")), sender.Send(Text("queued"))
			time.Sleep(time.Second)
			worker.Fetch("seen")
			inFlight := sender.Send(Text("in flight"))
			leave(worker)
			seen.ExpectOutcome(amqp.CodeModified)
			queued.ExpectOutcome(amqp.CodeReleased)
			inFlight.ExpectOutcome(amqp.CodeReleased)
		})
	}
}

// EDGE 3.10.
func TestSeenMessageIsNotReleasedByANewQueue(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H", QueueSection("other"))
		edge := Edge(t, "E").Join(hub)
		Start(hub, edge)
		worker := edge.Connect(t).Receiver("q")
		seen := hub.Connect(t).Sender(Named, "q").Send(Text("seen"))
		worker.Fetch("seen")
		hub.AddSection(QueueSection("q"))
		seen.ExpectOutcome(amqp.CodeModified)
	})
}

// RT L41.
func TestAnonymousMessagesTakeLinkRoutes(t *testing.T) {
	t.Parallel()
	for name, address := range map[string]string{"reported": routed, "looked up before": unlisted} {
		Simulated(t, name, func(t *Simulation) {
			n := start(t, true)
			if address == unlisted {
				n.session().Sender(Named, address).ExpectAttached()
			}
			n.session().Sender(Anonymous, address).Put(Durable("sent"))
			n.broker.ExpectQueued(address, "sent")
		})
	}
}
