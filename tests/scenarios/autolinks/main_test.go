// Package autolinks tests the private links to the queues of external brokers (QUEUE 12).
package autolinks

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { Main(m) }

const jobs = "jobs"

var waypoint = WaypointSection(jobs)

// A way is a chain of routers from the broker's to the client's. E and F are edge routers, and so is "bare", which has no address section.
type way struct {
	name    string
	routers []string
}

var (
	ways = []way{
		{"same router", []string{"A"}},
		{"same edge", []string{"E"}},
		{"second router", []string{"A", "B"}},
		{"third router", []string{"A", "B", "C"}},
		{"edge", []string{"A", "B", "E"}},
		{"bare edge", []string{"A", "B", "bare"}},
		{"broker at an edge", []string{"E", "A", "B"}},
		{"edge to edge", []string{"E", "A", "F"}},
	}
	remoteWays = ways[2:]
	// At the waypoint, the clients of a bare edge router reach each other directly.
	phasedWays  = slices.Concat(ways[:5], ways[6:])
	relayedWays = ways[3:]
)

// A network has the routers of a way, which are not started yet.
type network struct {
	*Simulation
	routers   []*Router
	far, near *Router // the broker's and the client's
}

func forWays(t *testing.T, name string, ways []way, test func(*network)) {
	for _, w := range ways {
		Simulated(t, path.Join(name, w.name), func(s *Simulation) {
			n := &network{Simulation: s}
			for _, id := range w.routers {
				n.near = n.addRouter(id, n.near)
			}
			n.far = n.routers[0]
			if n.near == n.far && n.far.Mode == "edge" {
				n.addRouter("A", n.far)
			}
			test(n)
		})
	}
}

// everyWay is all of a test that needs no table of its own.
func everyWay(t *testing.T, test func(*network)) {
	t.Parallel()
	forWays(t, "", ways, test)
}

// addRouter adds a router beside another, which may be nil.
func (n *network) addRouter(id string, beside *Router) (r *Router) {
	switch id {
	case "bare":
		r = Edge(n, id)
	case "E", "F":
		r = Edge(n, id, waypoint)
	default:
		r = Interior(n, id, waypoint)
	}
	switch {
	case beside == nil:
	case beside.Mode == "edge":
		beside.Join(r)
	default:
		r.Join(beside)
	}
	n.routers = append(n.routers, r)
	return r
}

// addBroker adds an Artemis with a pair of autolinks.
func (n *network) addBroker(name string, at *Router, queue standin.Settings, autoLink Attributes) *standin.Broker {
	b := n.ExternalBroker(standin.Options{Name: name, Product: standin.Artemis, Defaults: queue})
	at.LinkTo(b, jobs, autoLink)
	return b
}

// startWith starts the network with the broker X.
func (n *network) startWith(queue standin.Settings, autoLink Attributes) *standin.Broker {
	defer n.start()
	return n.addBroker("X", n.far, queue, autoLink)
}

func (n *network) start() {
	Start(n.routers...)
	converge()
}

// converge waits for connectors and routes.
func converge() { time.Sleep(20 * time.Second) }

// rest waits for the frames in flight.
func rest() { time.Sleep(time.Second) }

func (n *network) sender(kind SenderKind, options ...LinkOption) *Sender {
	return n.near.Connect(n).Sender(kind, jobs, options...)
}

func (n *network) receiver(options ...LinkOption) *Receiver {
	return n.near.Connect(n).Receiver(jobs, options...)
}

func (n *network) expect(what string, got, want any) {
	n.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		n.Errorf("%s: %v, want %v", what, got, want)
	}
}

// expectSharing checks the sharedReason of an active autolink at the broker's router. nil means private links.
func (n *network) expectSharing(autoLink string, reason any) {
	n.Helper()
	n.far.Agent(n).Await("router.config.autoLink", autoLink, Attributes{"operStatus": "active", "sharedReason": reason})
}

// send sends the messages Number(from) to Number(to-1), or buffers them until it has credit.
func send(l *Sender, from, to int, options ...SendOption) (sent []*Delivery) {
	for i := from; i < to; i++ {
		sent = append(sent, l.Buffer(Number(i), options...))
	}
	rest()
	return sent
}

func (n *network) expectAccepted(sent []*Delivery) {
	n.Helper()
	for _, d := range sent {
		d.ExpectOutcome(amqp.CodeAccepted)
	}
}

func (n *network) expectRejected(sent []*Delivery, condition amqp.Symbol) {
	n.Helper()
	for _, d := range sent {
		if got := d.Outcome(); !got.RejectedWith(condition) {
			n.Fatalf("delivery %d has the outcome %v, want %s", d.ID, got, condition)
		}
	}
}

func sorted(bodies ...[]string) []string {
	return slices.SortedFunc(slices.Values(slices.Concat(bodies...)), func(a, b string) int { return cmp.Or(len(a)-len(b), cmp.Compare(a, b)) })
}

// traffic is a steady flow from a sender to a consumer at the client's router.
type traffic struct {
	*network
	consumer *Receiver
	sent     []*Delivery
	stop     func()
}

func (n *network) startTraffic(kind SenderKind, interval time.Duration) *traffic {
	x, l := &traffic{network: n, consumer: n.receiver()}, n.sender(kind)
	x.consumer.AcceptAll()
	var sending sync.WaitGroup
	running, cancel := context.WithCancel(n.Context())
	x.stop = func() {
		cancel()
		sending.Wait()
	}
	n.Cleanup(x.stop)
	sending.Go(func() {
		for ; running.Err() == nil; time.Sleep(interval) {
			if Locked(l.Conn, l.Credit) > 0 {
				x.sent = append(x.sent, l.Buffer(Number(len(x.sent))))
			}
		}
	})
	time.Sleep(100 * interval)
	return x
}

// finish checks that all messages are accepted and consumed, and returns the number of repeats.
func (x *traffic) finish() (repeats int) {
	x.Helper()
	x.stop()
	converge()
	x.expectAccepted(x.sent)
	x.consumer.ExpectUsable()
	got := sorted(Bodies(x.consumer.Unread()))
	distinct := len(slices.Compact(got))
	x.expect("messages consumed", distinct, len(x.sent))
	return len(got) - distinct
}
