package distance

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// This file tests that the router does not take back the credit that it has granted (RT E9, E46b, F63, F93, F94a).

// sendAndClose sends count presettled messages within the sender's credit, at 160 MB/s, and closes the connection. It fails the test if
// a frame has to wait for the session window, because Proton and rhea would discard that frame at the close.
func sendAndClose(t *Simulation, s *Sender, count, size int) {
	s.Conn.Patience = time.Hour
	m := Text(LargeBody(size))
	for i := range count {
		s.AwaitCredit()
		for d := s.Prepare(m, Presettled); d.Offset < len(d.Payload); time.Sleep(100 * time.Microsecond) {
			end := min(d.Offset+16_000, len(d.Payload))
			write := func() bool {
				return d.TryWriteTransfer(&amqp.Transfer{More: end < len(d.Payload)}, d.Payload[d.Offset:end])
			}
			if !Locked(s.Conn, write) {
				t.Fatalf("message %d waits for the session window", i)
			}
			d.Offset = end
		}
	}
	s.Conn.Close()
}

// Each burst exceeds the messageMemory of 16 MiB.
func TestWhatIsSentWithinCreditArrives(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		address     string
		from        func(*chain) *Router
		kind        SenderKind
		count, size int
	}{
		"whole messages":            {"images", atCentre, Named, 250, 100_000},
		"streams":                   {"images", atCentre, Named, 40, 600_000},
		"streams, anonymous":        {"images", atCentre, Anonymous, 40, 600_000},
		"streams to another router": {"images", atSite, Named, 60, 600_000},
		"whole messages to a queue": {"queue", atCentre, Named, 250, 100_000},
		"streams to a queue":        {"queue", atCentre, Named, 40, 600_000},
	} {
		Simulated(t, name, func(t *Simulation) {
			n := startChain(t, line{2 * time.Millisecond, 1_000_000})
			n.centre.Agent(t).ChangeQueue("queue", "maxSize", 4<<20)
			sink := n.centre.Connect(t).Receiver(c.address)
			consumeSteadily(t, sink, 1, time.Duration(c.size)*200*time.Nanosecond)
			time.Sleep(3 * time.Second)
			defer n.watchMemory()()
			sendAndClose(t, c.from(n).Connect(t).Sender(c.kind, c.address), c.count, c.size)
			expectArrivals(sink, c.count)
		})
	}
}

// Proton takes a window that shrinks below its frames in flight for an unlimited one. The test client does the same, because it writes all
// its frames before it reads the router's flow.
func TestClientThatOverrunsItsWindowIsPaused(t *testing.T) {
	t.Parallel()
	for name, distribution := range map[string]string{"one consumer": "balanced", "multicast": "multicast"} {
		Simulated(t, name, func(t *Simulation) {
			const count, memory = 70, 56 << 20
			r := Standalone(t, Section("address", Attributes{"prefix": "images", "distribution": distribution}))
			r.Settings = Attributes{"messageMemory": fmt.Sprint(memory)}
			Start(r)
			sink := r.Connect(t).Receiver("images")
			consumeSteadily(t, sink, 1, 150*time.Millisecond)
			all := sendAhead(t, r.Connect(t).Sender(Named, "images"), Text(LargeBody(1_000_000)), count)
			time.Sleep(time.Second)
			if used := memoryUsed(r.Agent(t)); !Matches(used, AtMost(memory)) {
				t.Errorf("the router uses %v bytes of %d", used, memory)
			}
			expectAccepted(t, sink, all)
		})
	}
}

// The pause of a client that overruns its window ends even if its consumer never takes a message.
func TestOverrunForAStoppedConsumerEnds(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t)
		r.Settings = Attributes{"messageMemory": "56M"}
		Start(r)
		r.Connect(t).Receiver("images")
		client := r.Connect(t)
		all := sendAhead(t, client.Sender(Named, "images"), Text(LargeBody(1_000_000)), 60)
		all[0].ExpectOutcome(amqp.CodeReleased)
		client.Agent().Rows("router", "id")
	})
}

// QUEUE 3.12. The service's acknowledgements wait in its socket, behind its messages to a slow consumer.
func TestPauseDoesNotCountTowardsAckTimeout(t *testing.T) {
	t.Parallel()
	for name, isTransacted := range map[string]bool{"acknowledgement": false, "commit": true} {
		for where, at := range map[string]func(*chain) *Router{"local": atCentre, "relayed": atEdge} {
			Simulated(t, name+"/"+where, func(t *Simulation) {
				n := startChain(t, line{2 * time.Millisecond, 1_000_000})
				n.centre.Agent(t).ChangeQueue("queue", "ackTimeout", 2000)
				consumeSteadily(t, at(n).Connect(t).Receiver("archive"), 1, 150*time.Millisecond)
				producer := n.centre.Connect(t).Sender(Named, "queue")
				producer.Put(Text("first"))
				service := at(n).Connect(t)
				service.Conn.Patience = time.Minute
				jobs, bulk := service.Receiver("queue"), service.Sender(Named, "archive")
				job := jobs.Fetch("first")
				finish := func() { Accept(job) }
				if isTransacted {
					txn := service.Controller().Declare()
					txn.Acknowledge(job)
					finish = txn.Commit
				}
				timeToSend(bulk, 200, 100_000, Presettled)
				finish()
				producer.Put(Text("second"))
				jobs.Fetch("second")
				jobs.ExpectUsable()
				jobs.ExpectTimeOut() // the timer runs again after the pause
			})
		}
	}
}

// RT F93
func TestPresettledBacklogOutlastsAHesitation(t *testing.T) {
	t.Parallel()
	for where, from := range map[string]func(*chain) *Router{"one router": atCentre, "two routers": atSite} {
		for _, size := range []int{100, 100_000, 300_000} {
			Simulated(t, fmt.Sprint(where, "/", size), func(t *Simulation) {
				count := min(1000, 20_000_000/size)
				n := startChain(t, line{2 * time.Millisecond, 1_000_000})
				sink := n.centre.Connect(t).Receiver("readings")
				sink.Grant(1)
				time.Sleep(3 * time.Second)
				s := from(n).Connect(t).Sender(Named, "readings")
				s.Conn.Patience = time.Minute
				time.AfterFunc(3*time.Second, sink.AcceptAll)
				timeToSend(s, count, size, Presettled)
				expectArrivals(sink, count)
			})
		}
	}
}

// RT E46b
func TestLaterCreditIsLimitedByBytes(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ size, whileInFlight int }{{1000, 249}, {100_000, 41}, {1_000_000, 4}} {
		Simulated(t, fmt.Sprint(c.size), func(t *Simulation) {
			r := Standalone(t)
			Start(r)
			sink := r.Connect(t).Receiver("images")
			sink.Grant(1000)
			s, m := r.Connect(t).Sender(Named, "images"), Text(LargeBody(c.size))
			expectCredit := func(want int) {
				t.Helper()
				time.Sleep(time.Second)
				if got := Locked(s.Conn, s.Credit); int(got) != want {
					t.Errorf("the sender has %d credit, want %d", got, want)
				}
			}
			expectCredit(250)
			s.Send(m)
			oldest := sink.Receive(1)
			for range 260 {
				s.Send(m)
				Accept(sink.Receive(1)...)
			}
			expectCredit(c.whileInFlight)
			Accept(oldest...)
			expectCredit(250)
		})
	}
}
