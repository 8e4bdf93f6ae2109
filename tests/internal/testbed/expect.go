package testbed

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
)

// AwaitOnline waits until the router reaches the brokers of other routers.
func (r *Router) AwaitOnline(hosts ...*Router) {
	r.T.Helper()
	a := r.Agent(r.T)
	defer a.Requests.Conn.Cut()
	for _, host := range hosts {
		a.Await("knownBroker", host.ID+":broker", client.Attributes{"online": true})
	}
}

// AwaitOffline waits until the router no longer reaches the broker of another router.
func (r *Router) AwaitOffline(host *Router) {
	r.T.Helper()
	a := r.Agent(r.T)
	defer a.Requests.Conn.Cut()
	a.Await("knownBroker", host.ID+":broker", client.Attributes{"online": false})
}

// AwaitAbsence waits until the router has no entity of a name.
func (r *Router) AwaitAbsence(entityType, name string) {
	r.T.Helper()
	a := r.Agent(r.T)
	defer a.Requests.Conn.Cut()
	rig.Eventually(r.T, client.Patience, func() bool {
		_, err := a.Call("READ", entityType, name, nil)
		return err != nil && strings.Contains(err.Error(), "404")
	}, func() string { return "router " + r.ID + " still has the " + entityType + " " + name })
}

// ExpectError checks that err contains a text.
func (t *Simulation) ExpectError(err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("got the error %v, want one with %q", err, want)
	}
}

// ExpectWaiting checks that new clients of a name wait, and do not reach each other as at an ordinary address.
func (r *Router) ExpectWaiting(name string) {
	r.T.Helper()
	s := r.Connect(r.T)
	defer s.Conn.Cut()
	s.RequestReceiver(name)
	s.Sender(client.Named, name).ExpectNoCredit()
	if d := s.Sender(client.Anonymous, name).Send(client.Durable("bypass")); d.Link.Within(time.Second, d.Answered) {
		r.T.Fatalf("an anonymous message to %q has the outcome %v, want it to wait", name, d.Outcome())
	}
}

// ExpectOrdinary checks that a message passes between two clients at once, and is released when it has no consumer.
func (r *Router) ExpectOrdinary(name string) {
	r.T.Helper()
	s := r.Connect(r.T)
	defer s.Conn.Cut()
	consumer := s.RequestReceiver(name)
	s.Sender(client.Named, name).Put(client.Text("direct"))
	consumer.Expect("direct")
	consumer.Detach()
	s.Sender(client.Anonymous, name).Send(client.Text("unwanted")).ExpectOutcome(amqp.CodeReleased)
}

// Publish sends durable messages on a new connection, and waits until they are accepted.
func (r *Router) Publish(name string, bodies ...string) {
	r.T.Helper()
	s := r.Connect(r.T)
	l := s.Sender(client.Named, name)
	for _, body := range bodies {
		l.PutWithRetry(client.Durable(body))
	}
	s.Conn.Close()
}

// Consume takes exactly the given messages from a queue or subscription, and disconnects.
func (r *Router) Consume(name string, options []client.LinkOption, want ...string) {
	r.T.Helper()
	s := client.DialAs(r.T, r.Clients, "archive").Session()
	l := s.Receiver(name, options...)
	l.ExpectAttached()
	l.AcceptAll()
	l.Expect(want...)
	time.Sleep(time.Second)
	l.Check(l.Unread(), nil)
	s.Conn.Close()
}

// ConsumeInAnyOrder is consume for messages that are at several brokers.
func (r *Router) ConsumeInAnyOrder(name string, options []client.LinkOption, want ...string) {
	r.T.Helper()
	s := client.DialAs(r.T, r.Clients, "archive").Session()
	l := s.Receiver(name, options...)
	l.AcceptAll()
	time.Sleep(10 * time.Second)
	got := l.Unread()
	slices.SortFunc(got, func(a, b *client.Delivery) int {
		return slices.Compare(client.Bodies([]*client.Delivery{a}), client.Bodies([]*client.Delivery{b}))
	})
	l.Check(got, slices.Sorted(slices.Values(want)))
	s.Conn.Close()
}

// ExpectQueued consumes exactly the given messages from a queue.
func (r *Router) ExpectQueued(queue string, want ...string) {
	r.T.Helper()
	r.Consume(queue, nil, want...)
}

// ExpectArchived creates or resumes a durable subscription to a topic, and consumes exactly the given messages from it.
func (r *Router) ExpectArchived(topic string, want ...string) {
	r.T.Helper()
	r.Consume(topic, []client.LinkOption{client.DurableSubscriber(topic)}, want...)
}

// Archive creates the durable subscription that [Router.ExpectArchived] reads.
func (r *Router) Archive(topic string) {
	r.T.Helper()
	r.ExpectArchived(topic)
}

// ExpectEvent checks that a router has recorded an event whose reason contains the text.
func ExpectEvent(t *Simulation, at *Router, what, text string) {
	t.Helper()
	events := at.Query(t, "event", "what", "reason")
	if !slices.ContainsFunc(events, func(e client.Attributes) bool {
		return e["what"] == what && strings.Contains(fmt.Sprint(e["reason"]), text)
	}) {
		t.Errorf("the events are %v, want %q with %q", events, what, text)
	}
}

// AwaitCost waits until the route to another interior router has the given cost.
func (r *Router) AwaitCost(to *Router, cost int) {
	r.T.Helper()
	r.Agent(r.T).Await("router.node", "router.node/"+to.ID, client.Attributes{"cost": cost})
}

// AwaitNeighbours waits until an interior router has a direct route to each interior peer, and a connection from each edge router.
func (r *Router) AwaitNeighbours(peers ...*Router) {
	for _, peer := range peers {
		if peer.Mode != "edge" {
			AwaitMesh(r, peer)
			continue
		}
		rig.Eventually(r.T, client.Patience, func() bool {
			return slices.ContainsFunc(peer.Query(r.T, "connection", "container"), func(c client.Attributes) bool { return c["container"] == r.ID })
		}, func() string { return peer.ID + " has no connection to " + r.ID })
	}
}

// AwaitMesh waits until each of the routers has a direct route to all others.
func AwaitMesh(routers ...*Router) {
	for i, r := range routers {
		for _, other := range routers[:i] {
			r.AwaitCost(other, 1)
			other.AwaitCost(r, 1)
		}
	}
}

// AwaitTopic waits until clients at a port can publish to a topic.
func AwaitTopic(t testing.TB, port int, address string) {
	t.Helper()
	s := client.Dial(t, port).Session()
	s.Sender(client.Anonymous, address).PutWithRetry(client.Text("probe"))
	s.Conn.Close()
}

// AwaitQueue waits until clients at a port can reach an empty queue, and leaves the queue empty.
func AwaitQueue(t testing.TB, port int, address string) {
	t.Helper()
	s := client.Dial(t, port).Session()
	s.Sender(client.Anonymous, address).PutWithRetry(client.Text("probe"))
	r := s.Receiver(address, client.WithReceiverSettleMode(amqp.RcvSettleModeSecond))
	d := r.Fetch("probe")
	d.Update(amqp.StateAccepted)
	d.AwaitSettlement()
	s.Conn.Close()
}

// ExpectOnce checks that a tool's output contains each phrase exactly once.
func ExpectOnce(t *testing.T, out string, phrases ...string) {
	t.Helper()
	for _, phrase := range phrases {
		if n := strings.Count(out, phrase); n != 1 {
			t.Errorf("%q appears %d times, want once:\n%s", phrase, n, out)
		}
	}
}

// ExpectRolledBackBy checks that a commit has failed with a reason that names a limit.
func ExpectRolledBackBy(t *Simulation, limit string, got client.Outcome) {
	if t.Helper(); !got.RejectedWith(client.CondRollback) || !strings.Contains(got.String(), limit) {
		t.Errorf("commit: outcome %v, want a rollback that names %s", got, limit)
	}
}

// ExpectNear checks a count to within 5%.
func ExpectNear(t testing.TB, what string, got, want int) {
	t.Helper()
	if math.Abs(float64(got-want)) > 0.05*float64(want) {
		t.Errorf("%s: %d, want within 5%% of %d", what, got, want)
	}
}

// WaitingMessages returns the messages of a queue that no consumer has acquired. It returns none if
// the broker lacks the queue, as a cluster's follower does.
func WaitingMessages(b *broker.Broker, queue string) (list []broker.Browsed) {
	_ = b.BrowseSelected(queue, broker.Selection{}, func(m *broker.Browsed) bool {
		list = append(list, *m)
		return true
	})
	return list
}
