package distance

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// This file tests that the router does not take back the credit that it has granted (RT E9, E46c, F63, F93, F94a).

// sendPaced sends a message at 160 MB/s, and reports whether a frame had to wait for the session window.
func sendPaced(s *Sender, m *amqp.Message, options ...SendOption) (hasWaited bool) {
	s.Conn.Patience = time.Hour
	s.AwaitCredit()
	for d := s.Prepare(m, options...); d.Offset < len(d.Payload); time.Sleep(100 * time.Microsecond) {
		end := min(d.Offset+16_000, len(d.Payload))
		frame, part := &amqp.Transfer{More: end < len(d.Payload)}, d.Payload[d.Offset:end]
		if !Locked(s.Conn, func() bool { return d.TryWriteTransfer(frame, part) }) {
			hasWaited = true
			d.WriteTransfer(frame, part)
		}
		d.Offset = end
	}
	return hasWaited
}

// sendAndClose sends count presettled messages within the sender's credit, and closes the connection. It fails the test if a frame has to
// wait for the session window, because Proton and rhea would discard that frame at the close.
func sendAndClose(t *Simulation, s *Sender, count, size int) {
	m := Text(LargeBody(size))
	for i := range count {
		if sendPaced(s, m, Presettled) {
			t.Fatalf("message %d has waited for the session window", i)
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

// The client cannot be paused, because another router awaits the rest of its upload in another session.
func TestWindowSlowsPresettledStreamsBesideAnUpload(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startChain(t, line{2 * time.Millisecond, 1_000_000})
		n.centre.Connect(t).Receiver("far").AcceptAll()
		sink := n.site.Connect(t).Receiver("near")
		consumeSteadily(t, sink, 1, 200*time.Millisecond)
		time.Sleep(3 * time.Second)
		client := n.site.Connect(t)
		far, near := client.Sender(Named, "far"), client.Conn.Session().Sender(Named, "near")
		far.Prepare(Text(LargeBody(1_000_000))).SendUpTo(500_000)
		defer n.watchMemory()()
		for range 40 {
			sendPaced(near, Text(LargeBody(1_000_000)), Presettled)
		}
		expectArrivals(sink, 40)
	})
}

// The session's own backlog never moves.
func TestWindowReopensAfterAShortage(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := startSmallRouter(t)
		slow := r.Connect(t).Receiver("slow")
		r.Connect(t).Receiver("stopped")
		timeToSend(r.Connect(t).Sender(Named, "slow"), 50, 100_000)
		s := r.Connect(t).Sender(Named, "stopped")
		s.AwaitCredit()
		s.Send(Text(LargeBody(2_000_000)))
		time.Sleep(time.Second)
		slow.AcceptAll()
		time.Sleep(time.Minute)
		healthy := Reach(s.Session, Named, r.Connect(t).Receiver("healthy"))
		sendAndClose(t, healthy, 100, 100_000)
	})
}

// Proton takes a window that shrinks below its frames in flight for an unlimited one. The test client does the same, because it writes all
// its frames before it reads the router's flow.
func TestClientThatOverrunsItsWindowIsPaused(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ distribution, role string }{
		"one consumer": {"balanced", "normal"}, "multicast": {"multicast", "normal"}, "route container": {"balanced", "route-container"},
	} {
		Simulated(t, name, func(t *Simulation) {
			const count, memory = 70, 56 << 20
			r := Standalone(t, Section("address", Attributes{"prefix": "images", "distribution": c.distribution}))
			r.Settings = Attributes{"messageMemory": fmt.Sprint(memory)}
			port := r.Listen(Attributes{"role": c.role})
			Start(r)
			sink := r.Connect(t).Receiver("images")
			consumeSteadily(t, sink, 1, 150*time.Millisecond)
			all := sendAhead(t, Dial(t, port).Session().Sender(Named, "images"), Text(LargeBody(1_000_000)), count)
			time.Sleep(time.Second)
			if used := memoryUsed(r.Agent(t)); !Matches(used, AtMost(memory)) {
				t.Errorf("the router uses %v bytes of %d", used, memory)
			}
			expectAccepted(t, sink, all)
		})
	}
}

// The pause of a client that overruns its window ends even if its consumers never take a message, and each holds less than its share.
func TestOverrunForStoppedConsumersEnds(t *testing.T) {
	t.Parallel()
	for _, consumers := range []int{1, 80} {
		Simulated(t, fmt.Sprint(consumers), func(t *Simulation) {
			r := Standalone(t)
			r.Settings = Attributes{"messageMemory": "56M"}
			Start(r)
			for range consumers {
				r.Connect(t).Receiver("images")
			}
			client := r.Connect(t)
			sendAhead(t, client.Sender(Named, "images"), Text(LargeBody(1_000_000)), 70)
			time.Sleep(time.Second)
			client.Conn.Patience = time.Minute
			client.Conn.Session().Agent().Rows("router", "id")
		})
	}
}

// QUEUE 3.12. The connection is paused for under a second in every ten.
func TestHungConsumerTimesOutBetweenPauses(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := startSmallRouter(t, Section("queue", Attributes{"name": "jobs", "durable": false, "ackTimeout": 15000}))
		consumeSteadily(t, r.Connect(t).Receiver("archive"), 1, 70*time.Millisecond)
		r.Connect(t).Sender(Named, "jobs").Put(Text("first"))
		service := r.Connect(t)
		jobs := service.Receiver("jobs")
		jobs.Fetch("first")
		for range 3 {
			timeToSend(service.Sender(Named, "archive"), 130, 100_000, Presettled)
			time.Sleep(10 * time.Second)
		}
		if jobs.Usable() {
			t.Error("the consumer is still attached after 30 s")
		}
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
					txn := service.Conn.Session().Controller().Declare()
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

// RT F93. One client of a service takes a reply every half second.
func TestSlowClientDoesNotBlockAnAnonymousReplier(t *testing.T) {
	t.Parallel()
	for where, at := range map[string]func(*chain) *Router{"one router": atCentre, "two routers": atSite} {
		Simulated(t, where, func(t *Simulation) {
			const count = 3000
			n := startChain(t, line{2 * time.Millisecond, 1_000_000})
			slow, healthy := n.centre.Connect(t).Receiver("slow"), n.centre.Connect(t).Receiver("healthy")
			consumeSteadily(t, slow, 1, 500*time.Millisecond)
			time.Sleep(3 * time.Second)
			service := Reach(at(n).Connect(t), Anonymous, healthy)
			service.Address = "slow"
			if took := timeToSend(service, count, 500, Presettled); took > 20*time.Second {
				t.Errorf("the service has waited %v for the slow client", took)
			}
			slow.AcceptAll()
			expectArrivals(slow, count)
		})
	}
}

// RT F94c. Another client keeps memory tight. If both clients were paused, each would hide the credit that the other waits for.
func TestClientsStreamPresettledMessagesToEachOther(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const count = 24
		r := Standalone(t)
		r.Settings = Attributes{"messageMemory": "64M"}
		Start(r)
		r.Connect(t).Receiver("stopped")
		timeToSend(r.Connect(t).Sender(Named, "stopped"), 150, 120_000)
		east, west := r.Connect(t), r.Connect(t)
		sinks := []*Receiver{east.Receiver("east"), west.Receiver("west")}
		start := time.Now()
		for _, s := range []*Sender{east.Sender(Named, "west"), west.Sender(Named, "east")} {
			timeToSend(s, count, 300_000, Presettled)
		}
		for _, sink := range sinks {
			consumeSteadily(t, sink, 1, 20*time.Millisecond)
		}
		for _, sink := range sinks {
			expectArrivals(sink, count)
		}
		if took := time.Since(start); took > 3*time.Second {
			t.Errorf("the exchange has taken %v", took)
		}
	})
}

// Above half of the memory, the router would keep no copies of other clients' messages to queues (QUEUE 3.3).
func TestPresettledUploaderLeavesHalfOfTheMemory(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"images", "queue"} {
		Simulated(t, address, func(t *Simulation) {
			r := startSmallRouter(t, Section("queue", Attributes{"name": "queue", "durable": false, "maxSize": "2M"}))
			sink := r.Connect(t).Receiver(address)
			consumeSteadily(t, sink, 1, 100*time.Millisecond)
			timeToSend(r.Connect(t).Sender(Named, address), 60, 500_000, Presettled)
			time.Sleep(time.Second)
			if used := memoryUsed(r.Agent(t)); !Matches(used, AtMost(smallMemory/2)) {
				t.Errorf("the router uses %v bytes of %d", used, smallMemory)
			}
			expectArrivals(sink, 60)
		})
	}
}

// Each message is too long for the outbox, and the first ones make memory scarce.
func TestLongMessagesWaitForADistantQueue(t *testing.T) {
	t.Parallel()
	for name, options := range map[string][]SendOption{"unsettled": nil, "presettled": {Presettled}} {
		Simulated(t, name, func(t *Simulation) {
			const count = 8
			n := startChain(t, line{2 * time.Millisecond, 100_000})
			sink := n.centre.Connect(t).Receiver("queue")
			sink.AcceptAll()
			s, m := n.site.Connect(t).Sender(Named, "queue"), Text(LargeBody(2_500_000))
			for range count {
				sendPaced(s, m, options...)
			}
			expectArrivals(sink, count)
		})
	}
}

// RT E46c. The consumer takes 260 messages, and one more waits for it or is unsettled.
func TestLaterCreditIsLimitedByBytes(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		size, want int
		options    []SendOption
	}{
		"small":     {1000, 249, []SendOption{Presettled}},
		"medium":    {100_000, 41, []SendOption{Presettled}},
		"large":     {1_000_000, 4, []SendOption{Presettled}},
		"unsettled": {100_000, 249, nil},
	} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t)
			Start(r)
			sink := r.Connect(t).Receiver("images")
			s, m := r.Connect(t).Sender(Named, "images"), Text(LargeBody(c.size))
			expectCredit := func(want int) {
				t.Helper()
				time.Sleep(10 * time.Millisecond)
				if got := Locked(s.Conn, s.Credit); int(got) != want {
					t.Errorf("the sender has %d credit, want %d", got, want)
				}
			}
			takeOne := func() {
				sink.Grant(1)
				if d := sink.Receive(1); c.options == nil {
					Accept(d...)
				}
			}
			expectCredit(250)
			s.Send(m, c.options...)
			for range 260 {
				s.Send(m, c.options...)
				time.Sleep(10 * time.Millisecond)
				takeOne()
			}
			expectCredit(c.want)
			takeOne()
			expectCredit(250)
		})
	}
}

// The sender's window is closed, and it has credit. Resent messages could only reach the same consumer.
func TestUploadsWaitForTheOnlyConsumer(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := startSmallRouter(t)
		r.Connect(t).Conn.SessionWithWindow(4).Receiver("images").Grant(100)
		s := r.Connect(t).Sender(Named, "images")
		all := sendAhead(t, s, Text(LargeBody(1_000_000)), 8)
		time.Sleep(time.Minute)
		for i, d := range all {
			if Locked(s.Conn, d.Answered) {
				t.Errorf("message %d is %v", i, d.Outcome())
			}
		}
	})
}
