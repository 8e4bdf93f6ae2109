package distance

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file cover RT F93a, F94a and F94b.

const smallMemory = 16 << 20

// A chain is an edge router and two interior routers with little memory: E, S and C. The line is between S and C.
type chain struct {
	*Simulation
	edge, site, centre *Router
}

func startChain(t *Simulation, l line) *chain {
	n := &chain{Simulation: t, centre: Interior(t, "C", QueueSection("queue"))}
	n.site = Interior(t, "S").Join(n.centre)
	n.edge = Edge(t, "E").Join(n.site)
	for _, r := range n.routers() {
		r.Settings = Attributes{"messageMemory": fmt.Sprint(smallMemory)}
	}
	l.impose(t, simnet.Between("C", "S"))
	Start(n.routers()...)
	n.edge.AwaitOnline(n.centre)
	time.Sleep(5 * time.Second)
	return n
}

func (n *chain) routers() []*Router { return []*Router{n.centre, n.site, n.edge} }

func memoryUsed(a *Agent) any { return a.Rows("router", "messageMemoryUsed")[0]["messageMemoryUsed"] }

// watchMemory fails the test if a router exceeds its messageMemory before the returned function is called.
func (n *chain) watchMemory() (stop func()) {
	done := make(chan struct{})
	var watchers sync.WaitGroup
	for _, r := range n.routers() {
		agent := r.Agent(n.Simulation)
		watchers.Go(func() {
			for {
				if used := memoryUsed(agent); !Matches(used, AtMost(smallMemory)) {
					n.Errorf("router %s uses %v bytes of %d", r.ID, used, smallMemory)
					return
				}
				select {
				case <-done:
					return
				case <-time.After(200 * time.Millisecond):
				}
			}
		})
	}
	return func() { close(done); watchers.Wait() }
}

// sendAtOnce attaches senders, and then lets each send count messages as fast as its credit allows. It fails the test unless all
// unsettled messages are accepted.
func (n *chain) sendAtOnce(at *Router, kind SenderKind, address string, senders, count, size int, options ...SendOption) {
	var sessions []*Session
	for range senders {
		session := at.Connect(n.Simulation)
		session.Agent().Rows("router", "id") // a client that has received something earlier is paused too
		sessions = append(sessions, session)
	}
	time.Sleep(5 * time.Second)
	var links []*Sender
	for _, session := range sessions {
		s := session.Sender(kind, address)
		s.Conn.Patience = 10 * time.Minute
		s.AwaitCredit()
		links = append(links, s)
	}
	var all sync.WaitGroup
	body := LargeBody(size)
	for _, s := range links {
		all.Go(func() {
			var sent []*Delivery
			for range count {
				sent = append(sent, s.Send(Text(body), options...))
			}
			for i, d := range sent {
				if !d.Presettled && d.Outcome().Code != amqp.CodeAccepted {
					n.Errorf("message %d is %v", i, d.Outcome())
					return
				}
			}
		})
	}
	all.Wait()
}

// expectArrivals waits until r has count messages, and fails if none arrives for ten seconds.
func expectArrivals(r *Receiver, count int) {
	r.T.Helper()
	for got := received(r); got < count; got = received(r) {
		if !r.Within(10*time.Second, func() bool { return len(r.Inbox) > got }) {
			r.T.Fatalf("%d of %d messages have arrived", got, count)
		}
	}
}

func TestMessagesWithinCreditWaitForASlowLink(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fromEdge             bool
		kind                 SenderKind
		address              string
		senders, count, size int
		options              []SendOption
	}{
		"unsettled":             {false, Named, "images", 6, 100, 60_000, nil},
		"presettled":            {false, Named, "images", 6, 100, 60_000, []SendOption{Presettled}},
		"anonymous":             {false, Anonymous, "images", 6, 100, 60_000, nil},
		"many senders":          {false, Named, "images", 80, 8, 60_000, nil},
		"streamed":              {false, Named, "images", 8, 8, 500_000, nil},
		"to a queue":            {false, Named, "queue", 8, 75, 60_000, nil},
		"in transit":            {true, Named, "images", 6, 100, 60_000, nil},
		"presettled in transit": {true, Anonymous, "images", 6, 100, 60_000, []SendOption{Presettled}},
	} {
		Simulated(t, name, func(t *Simulation) {
			n := startChain(t, line{20 * time.Millisecond, 10_000})
			sink := n.centre.Connect(t).Receiver(c.address)
			sink.AcceptAll()
			time.Sleep(3 * time.Second)
			from := n.site
			if c.fromEdge {
				from = n.edge
			}
			defer n.watchMemory()()
			n.sendAtOnce(from, c.kind, c.address, c.senders, c.count, c.size, c.options...)
			expectArrivals(sink, c.senders*c.count)
		})
	}
}

// consumeSteadily gives r a little credit at each interval, until the test ends.
func consumeSteadily(t *Simulation, r *Receiver, credit int, interval time.Duration) {
	r.Conn.Do(func() { r.AutoAccept = true })
	var consumer sync.WaitGroup
	consumer.Go(func() {
		for t.Context().Err() == nil {
			r.Grant(credit)
			time.Sleep(interval)
		}
	})
	t.Cleanup(consumer.Wait)
}

func TestDistantConsumerSlowsAPresettledSender(t *testing.T) {
	t.Parallel()
	for _, kind := range []SenderKind{Named, Anonymous} {
		for _, toEdge := range []bool{false, true} {
			Simulated(t, fmt.Sprint(kind, "/", toEdge), func(t *Simulation) {
				const count = 6000
				n := startChain(t, line{150 * time.Millisecond, 100_000})
				from, to := n.edge, n.centre
				if toEdge {
					from, to = to, from
				}
				sink := to.Connect(t).Receiver("readings")
				consumeSteadily(t, sink, 20, 100*time.Millisecond)
				time.Sleep(3 * time.Second)
				defer n.watchMemory()()
				n.sendAtOnce(from, kind, "readings", 1, count, 3000, Presettled)
				expectArrivals(sink, count)
				if !sink.Inbox[0].PeerSettled {
					t.Error("the consumer has got the message unsettled")
				}
			})
		}
	}
}

func TestDistantConsumerSlowsASenderOfLargePresettledMessages(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		const count = 100
		n := startChain(t, line{2 * time.Millisecond, 1_000_000})
		sink := n.centre.Connect(t).Receiver("images")
		consumeSteadily(t, sink, 1, 100*time.Millisecond)
		time.Sleep(3 * time.Second)
		defer n.watchMemory()()
		s, m := n.site.Connect(t).Sender(Named, "images", WithSenderSettleMode(amqp.SndSettleModeSettled)), Text(LargeBody(250_000))
		for range count {
			d := s.Prepare(m) // as go-amqp does, only the last frame is marked as settled
			d.SendUpTo(len(d.Payload) - 1)
			d.Presettled = true
			d.Finish()
		}
		expectArrivals(sink, count)
	})
}

// The burst exceeds the memory.
func TestPausedQpidJMSClientMayWriteAllItsMessages(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		r := Standalone(t)
		r.Settings = Attributes{"messageMemory": fmt.Sprint(smallMemory)}
		Start(r)
		sink := r.Connect(t).Receiver("images")
		consumeSteadily(t, sink, 1, 100*time.Millisecond)
		s := DialAs(t, r.Clients, "job", AsQpidJMS).Session().Sender(Named, "images")
		if took := timeToSend(s, 250, 120_000, Presettled); took > time.Second {
			t.Errorf("the sender has waited %v for its session window", took)
		}
		expectArrivals(sink, 250)
	})
}

func TestSlowConsumerDoesNotDelayABalancedAddress(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		slowIsLocal bool
		count, size int
	}{"at an edge router": {false, 4000, 1000}, "streamed": {false, 300, 140_000}, "at the hub": {true, 4000, 1000}} {
		Simulated(t, name, func(t *Simulation) {
			hub := Interior(t, "H")
			hub.Settings = Attributes{"messageMemory": fmt.Sprint(smallMemory)}
			a, b := Edge(t, "A").Join(hub), Edge(t, "B").Join(hub)
			if c.slowIsLocal {
				line{300 * time.Millisecond, 100_000}.impose(t, simnet.Between("H", "A"))
			}
			Start(hub, a, b)
			if c.slowIsLocal {
				b = hub
			}
			fast, slow := a.Connect(t).Receiver("work"), b.Connect(t).Receiver("work")
			fast.AcceptAll()
			consumeSteadily(t, slow, 1, 100*time.Millisecond)
			time.Sleep(30 * time.Second)
			s := hub.Connect(t).Sender(Named, "work")
			if took := timeToSend(s, c.count, c.size, Presettled); took > 5*time.Second {
				t.Errorf("the sender has needed %v", took)
			}
		})
	}
}

// timeToSend sends count messages, at most 2,000 a second, and returns how long that has taken.
func timeToSend(s *Sender, count, size int, options ...SendOption) time.Duration {
	s.AwaitCredit()
	began, m := time.Now(), Text(LargeBody(size))
	for i := range count {
		s.Send(m, options...)
		time.Sleep(time.Until(began.Add(time.Duration(i/20) * 10 * time.Millisecond)))
	}
	return time.Since(began)
}

// The stopped consumer holds over a quarter of messageMemory: at the senders' router, or unsettled at another.
func TestStoppedConsumerDoesNotSlowDistantSenders(t *testing.T) {
	t.Parallel()
	for _, presettled := range []bool{true, false} {
		Simulated(t, fmt.Sprint(presettled), func(t *Simulation) {
			n := startChain(t, line{100 * time.Millisecond, 1_000_000})
			n.centre.Connect(t).Receiver("orders").AcceptAll()
			size, options := 4000, []SendOption(nil)
			if presettled {
				n.site.Connect(t).Receiver("stopped")
				size, options = 100, []SendOption{Presettled}
			} else {
				n.centre.Connect(t).Receiver("stopped").Grant(1000)
			}
			time.Sleep(3 * time.Second)
			timeToSend(n.site.Connect(t).Sender(Named, "stopped"), 150, 40_000)
			time.Sleep(6 * time.Second)
			s := n.site.Connect(t).Sender(Named, "orders")
			s.AwaitCredit()
			began, m := time.Now(), Text(LargeBody(size))
			for range 4000 {
				s.Send(m, options...)
			}
			if took := time.Since(began); took > time.Second {
				t.Errorf("the sender has needed %v", took)
			}
		})
	}
}

// The worker's backlog stays below three quarters of messageMemory.
func TestWorkerWithABacklogStillAcknowledges(t *testing.T) {
	t.Parallel()
	for _, far := range []bool{false, true} {
		Simulated(t, fmt.Sprint(far), func(t *Simulation) {
			n := startChain(t, line{2 * time.Millisecond, 1_000_000})
			at := n.site
			if far {
				at = n.centre
			}
			consumeSteadily(t, at.Connect(t).Receiver("out"), 1, time.Second)
			worker := n.site.Connect(t)
			worker.Receiver("in").AcceptAll()
			time.Sleep(3 * time.Second)
			in := n.site.Connect(t).Sender(Named, "in")
			in.Put(Text("m"))
			timeToSend(worker.Sender(Named, "out"), 180, 60_000)
			began := time.Now()
			if in.Put(Text("m")); time.Since(began) > time.Second {
				t.Errorf("the worker's outcome has taken %v", time.Since(began))
			}
		})
	}
}

// A sender that also has other consumers does not wait for one that has stopped, or whose router is cut off.
func TestStoppedDistantConsumerFreesAPresettledSender(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(*chain, *Receiver){
		"no credit": func(_ *chain, r *Receiver) { r.Grant(0) },
		"left":      func(_ *chain, r *Receiver) { r.Conn.Cut() },
		"cut off":   func(n *chain, _ *Receiver) { n.Cleanup(n.Network.Block(simnet.Between("C", "S"))) },
	} {
		Simulated(t, name, func(t *Simulation) {
			n := startChain(t, line{20 * time.Millisecond, 100_000})
			far, near := n.centre.Connect(t).Receiver("far"), n.edge.Connect(t).Receiver("near")
			far.AcceptAll()
			near.AcceptAll()
			time.Sleep(3 * time.Second)
			s := n.edge.Connect(t).Sender(Anonymous, "far")
			stop(n, far)
			began, m := time.Now(), Text(LargeBody(5000))
			for range 1000 {
				s.Send(m, Presettled)
			}
			s.Address = "near"
			s.Put(Text("m"))
			if took := time.Since(began); took > 8*time.Second {
				t.Errorf("the sender has waited for %v", took)
			}
		})
	}
}

// A presettled sender's rate does not depend on the round trip, also if linkCapacity limits its unsettled messages.
func TestPresettledSenderFillsALongLine(t *testing.T) {
	t.Parallel()
	for _, capacity := range []int{0, 100} {
		Simulated(t, fmt.Sprint(capacity), func(t *Simulation) {
			const count, size = 10_000, 1000
			centre := Interior(t, "C")
			site := Interior(t, "S").Join(centre)
			port := site.Listen(Attributes{"linkCapacity": capacity})
			line{300 * time.Millisecond, 40_000}.impose(t, simnet.Between("C", "S"))
			Start(centre, site)
			sink := centre.Connect(t).Receiver("readings")
			sink.Grant(count)
			s := Dial(t, port).Session().Sender(Named, "readings")
			s.Conn.Patience = time.Minute
			s.AwaitCredit()
			began, m := time.Now(), Text(LargeBody(size))
			for range count {
				s.Send(m, Presettled)
			}
			expectArrivals(sink, count)
			if took := time.Since(began); took > 3500*time.Millisecond {
				t.Errorf("the messages have taken %v, and the line needs 2.4 s", took)
			}
		})
	}
}

// QUEUE 9.3
func TestDepartedUserIsHeldToItsQuota(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		r := Standalone(t, VhostPolicy, Section("broker", Attributes{"maxMemoryPerUser": "2M"}), Section("queue", Attributes{"name": "jobs", "maxSize": "100K"}))
		r.Settings = Attributes{"messageMemory": fmt.Sprint(smallMemory)}
		port := r.Group("app", "normal", AnyAddress+`, "allowAnonymousSender": true`)
		Start(r)
		sent := 0
		for range 100 {
			s := Dial(t, port).Session().Sender(Anonymous, "jobs")
			for i := 0; i < 10 && s.Within(200*time.Millisecond, func() bool { return s.Credit() > 0 }); i++ {
				s.Send(Text(LargeBody(50_000)), Presettled)
				sent++
			}
			s.Conn.Close()
			time.Sleep(10 * time.Millisecond)
		}
		if used := memoryUsed(r.Agent(t)); !Matches(used, AtMost(smallMemory/2)) {
			t.Errorf("the user has left %v bytes", used)
		}
		t.ExpectReport(r, "doctor", "Closed senders of anonymous clients", "slow consumer")
		if other := r.Connect(t).Sender(Anonymous, "jobs"); !other.Within(2*time.Second, func() bool { return other.Credit() == 250 }) {
			t.Error("another user's sender lacks credit")
		}
		late := Dial(t, port).Session().Sender(Anonymous, "jobs")
		late.ExpectNoCredit()
		sink := r.Connect(t).Receiver("jobs")
		sink.AcceptAll()
		expectArrivals(sink, sent)
		late.Await("all its credit", func() bool { return late.Credit() == 250 })
	})
}
