package distance

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// A burst is what several clients send to a slow consumer, as fast as their credit allows. It is
// larger than the routers' messageMemory.
type burst struct {
	clients, count, size int
	// aside says how a client sends a tiny message to a fast consumer after each message: on another
	// link, on the same anonymous link, or not at all.
	aside      string
	ownSinks   bool // each client has a slow consumer of its own
	presettled bool
}

// A bottleneck is the place where the messages of a burst have to wait.
type bottleneck struct {
	line     line
	from, to func(*chain) *Router
	slowSink bool
}

func atEdge(n *chain) *Router   { return n.edge }
func atSite(n *chain) *Router   { return n.site }
func atCentre(n *chain) *Router { return n.centre }

// RT F94a, F94b
func TestEveryBurstWaitsAtEveryBottleneck(t *testing.T) {
	t.Parallel()
	slow, fast := line{20 * time.Millisecond, 10_000}, line{2 * time.Millisecond, 1_000_000}
	for where, at := range map[string]bottleneck{
		"local consumer":   {fast, atSite, atSite, true},
		"distant consumer": {fast, atSite, atCentre, true},
		"first link":       {slow, atSite, atCentre, false},
		"second link":      {slow, atEdge, atCentre, false},
	} {
		for name, b := range map[string]burst{
			"two links":           {clients: 6, count: 70, size: 60_000, aside: "link", presettled: true},
			"two addresses":       {clients: 30, count: 8, size: 120_000, aside: "anonymous"},
			"many clients":        {clients: 60, count: 4, size: 120_000},
			"many light clients":  {clients: 250, count: 10, size: 10_000},
			"many consumers":      {clients: 50, count: 16, size: 30_000, ownSinks: true},
			"streamed":            {clients: 20, count: 2, size: 1_000_000},
			"streamed presettled": {clients: 20, count: 2, size: 1_000_000, presettled: true},
		} {
			Simulated(t, where+"/"+name, func(t *Simulation) { b.run(startChain(t, at.line), at) })
		}
	}
}

// run fails the test unless every message of the burst arrives, within each router's memory.
func (b burst) run(n *chain, at bottleneck) {
	sinks := make([]*Receiver, 1)
	if b.ownSinks {
		sinks = make([]*Receiver, b.clients)
	}
	for i := range sinks {
		sinks[i] = at.to(n).Connect(n.Simulation).Receiver(fmt.Sprint("images", i))
		if at.slowSink {
			consumeSteadily(n.Simulation, sinks[i], 1, min(time.Duration(b.size*len(sinks))*time.Microsecond, 150*time.Millisecond))
		} else {
			sinks[i].AcceptAll()
		}
	}
	at.from(n).Connect(n.Simulation).Receiver("fast").AcceptAll()
	time.Sleep(3 * time.Second)
	var clients []func()
	for i := range b.clients {
		clients = append(clients, b.attach(at.from(n).Connect(n.Simulation), fmt.Sprint("images", i%len(sinks))))
	}
	defer n.watchMemory()()
	var all sync.WaitGroup
	for _, send := range clients {
		all.Go(send)
	}
	all.Wait()
	for _, sink := range sinks {
		expectArrivals(sink, b.clients*b.count/len(sinks))
	}
}

// attach attaches the senders of one client, and returns the function that sends its messages.
func (b burst) attach(session *Session, address string) (send func()) {
	kind, options := Named, []SendOption(nil)
	if b.aside == "anonymous" {
		kind = Anonymous
	}
	if b.presettled {
		options = append(options, Presettled)
	}
	s := session.Sender(kind, address)
	s.Conn.Patience = 10 * time.Minute
	s.AwaitCredit()
	aside := s
	if b.aside == "link" {
		aside = session.Sender(Named, "fast")
	}
	return func() {
		var sent []*Delivery
		m := Text(LargeBody(b.size))
		for range b.count {
			s.Address = address
			sent = append(sent, s.Send(m, options...))
			if b.aside == "anonymous" {
				time.Sleep(20 * time.Millisecond) // the router reads each message separately
			}
			if b.aside != "" {
				aside.Address = "fast"
				sent = append(sent, aside.Send(Text("m"), options...))
			}
			if b.aside == "anonymous" {
				time.Sleep(20 * time.Millisecond)
			}
		}
		for i, d := range sent {
			if !d.Presettled && d.Outcome().Code != amqp.CodeAccepted {
				s.T.Errorf("message %d is %v", i, d.Outcome())
				return
			}
		}
	}
}
