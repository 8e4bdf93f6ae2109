// Package distance tests long and slow links between routers.
package distance

import (
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/testsize"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { Main(m) }

// A line is a wide-area link.
type line struct {
	trip  time.Duration
	kbits int
}

func (l line) bytesPerSecond() int { return l.kbits * 1000 / 8 }

func (l line) impose(t *Simulation, paths simnet.Paths) {
	t.Network.Delay(paths, l.trip/2)
	t.Network.Limit(paths, l.bytesPerSecond())
}

// layouts are the ways from a site to the centre. In "relayed", the line is the second hop.
var layouts = []string{"interior", "edge", "relayed"}

// sites are two routers with a line between them. The centre has the queues "q1" and "q2", and link routes to a broker with "routed.1" and "routed.2".
type sites struct {
	*Simulation
	site, centre *Router
	paths        simnet.Paths // of the line
}

// forLayouts runs a test on each layout. The short run has only "relayed", which includes both kinds of connection.
func forLayouts(t *testing.T, name string, l line, test func(*sites)) {
	for _, layout := range testsize.Pick([]string{"relayed"}, layouts) {
		onLayout(t, name, layout, l, test)
	}
}

func onLayout(t *testing.T, name, layout string, l line, test func(*sites)) {
	t.Run(name+"/"+layout, func(t *testing.T) {
		t.Parallel()
		Simulate(t, 100*time.Microsecond, func(t *Simulation) { test(connectSites(t, layout, l)) })
	})
}

func connectSites(t *Simulation, layout string, l line) *sites {
	broker := Standalone(t, QueueSection("routed.1"), QueueSection("routed.2"))
	n := &sites{Simulation: t, paths: simnet.Between("C", "S"), centre: Interior(t, "C", QueueSection("q1"), QueueSection("q2"),
		Section("connector", Attributes{"name": "b", "role": "route-container", "port": broker.Listen(Attributes{"role": "broker"})}),
		Section("linkRoute", Attributes{"prefix": "routed", "direction": "in", "connection": "b"}),
		Section("linkRoute", Attributes{"prefix": "routed", "direction": "out", "connection": "b"}))}
	all := []*Router{broker, n.centre}
	switch layout {
	case "interior":
		n.site = Interior(t, "S").Join(n.centre)
	case "edge":
		n.site = Edge(t, "S").Join(n.centre)
	case "compressed":
		n.site = Edge(t, "S", Section("connector", Attributes{"role": "edge", "compression": true, "port": n.centre.Listen(Attributes{"role": "edge"})}))
	case "chain": // as "relayed", from an interior router
		all = append(all, Interior(t, "S").Join(n.centre))
		n.site = Interior(t, "E").Join(all[2])
	default:
		all = append(all, Interior(t, "S").Join(n.centre))
		n.site = Edge(t, "E").Join(all[2])
	}
	l.impose(t, n.paths)
	Start(append(all, n.site)...)
	n.site.AwaitOnline(n.centre)
	time.Sleep(10 * time.Second)
	return n
}

// sink returns a consumer that accepts everything.
func (n *sites) sink(at *Router, address string) *Receiver {
	r := at.Connect(n.Simulation).Receiver(address)
	r.AcceptAll()
	r.Grant(1 << 30)
	return r
}

func received(r *Receiver) int { return Locked(r.Conn, func() int { return len(r.Inbox) }) }

// A flood is a sender that uses all its credit until the test ends, and its consumer.
type flood struct {
	*Sender
	sink *Receiver
	size int
}

func (n *sites) flood(from, to *Router, address string, size int, priority uint8) *flood {
	return n.floodWith(from, to, address, strings.Repeat("x", size), priority)
}

func (n *sites) floodWith(from, to *Router, address, body string, priority uint8) *flood {
	f := &flood{sink: n.sink(to, address), Sender: from.Connect(n.Simulation).Sender(Named, address), size: len(body)}
	m := Text(body)
	m.Header = &amqp.Header{Priority: amqp.Some(priority)}
	f.AwaitCredit()
	f.Conn.Patience = time.Hour
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for n.Context().Err() == nil {
			if f.Within(100*time.Millisecond, func() bool { return f.Credit() > 0 }) {
				f.Send(m)
			}
		}
	}()
	n.Cleanup(func() { <-ended })
	return f
}

// rates returns the bytes of payload a second that each flood delivers during the next period.
func rates(period time.Duration, floods ...*flood) (each []float64) {
	for _, f := range floods {
		each = append(each, float64(received(f.sink)))
	}
	time.Sleep(period)
	for i, f := range floods {
		each[i] = (float64(received(f.sink)) - each[i]) * float64(f.size) / period.Seconds()
	}
	return each
}
