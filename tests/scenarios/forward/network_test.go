package forward

import (
	"slices"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

var (
	outbox = ForwardingQueue("outbox", "orders", nil)
	orders = QueueSection("orders")
)

// A network is two brokers with a hub between them.
type network struct {
	*Simulation
	hub            *Router
	source, target *Spoke
}

func configure(t *Simulation, sourceKind, targetKind string, atSource, atTarget []string) *network {
	hub := Interior(t, "H")
	return &network{t, hub, NewSpoke(hub, "S", sourceKind, atSource...), NewSpoke(hub, "T", targetKind, atTarget...)}
}

func (n *network) start() *network {
	Start(slices.Concat([]*Router{n.hub}, n.target.Members, n.source.Members)...)
	n.hub.AwaitOnline(n.source.Host(), n.target.Host())
	time.Sleep(3 * time.Second)
	return n
}

// start starts a network whose source is at an edge router.
func start(t *Simulation, atSource []string, atTarget ...string) *network {
	return configure(t, "edge", "interior", atSource, atTarget).start()
}

// put sends numbers to the outbox. They have no message id, and are not marked as durable.
func (n *network) put(from, to int) {
	n.Helper()
	s := n.source.Host().Connect(n.Simulation)
	messages := Numbered(to)[from:]
	for i, body := range Numbers(from, to) {
		messages[i] = Text(body)
	}
	s.Sender(Named, "outbox").Put(messages...)
	s.Conn.Close()
}

func await(r *Router, queue string, want Attributes) {
	r.T.Helper()
	a := r.Agent(r.T)
	defer a.Requests.Conn.Cut()
	a.Await("queue", queue, want)
}

func (n *network) awaitOutbox(depth int) {
	n.Helper()
	await(n.source.Host(), "outbox", Attributes{"msgDepth": depth})
}

// expect checks that the outbox has moved exactly these messages.
func (n *network) expect(want ...string) []*Delivery {
	n.Helper()
	n.awaitOutbox(0)
	s := n.target.Host().Connect(n.Simulation)
	defer s.Conn.Close()
	l := s.Receiver("orders")
	l.AcceptAll()
	time.Sleep(2 * time.Second)
	return l.Check(l.Unread(), want)
}

// cut separates the source from the hub.
func (n *network) cut() (heal func()) {
	heal = n.Network.Block(n.source.Link)
	n.Network.Reset(n.source.Link)
	return heal
}

// causeDoubt moves the messages 0 to 9 and cuts the source off. That has the outcome of only the first.
func (n *network) causeDoubt() (heal func()) {
	n.put(0, 1)
	n.awaitOutbox(0)
	unblock := n.Network.Block(n.source.Downlink)
	defer unblock()
	n.put(1, 10)
	await(n.target.Host(), "orders", Attributes{"msgDepth": 10})
	return n.cut()
}
