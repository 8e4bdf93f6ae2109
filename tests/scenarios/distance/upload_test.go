package distance

import (
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file cover RT F94a and F94b for many clients that each stream a message at their own pace.

// upload sends a message of size bytes from each of some new clients of the edge router. One client starts every stagger.
func (n *chain) upload(clients, size, bytesPerSecond int, stagger time.Duration, options ...SendOption) (uploads []*Delivery) {
	m := Text(LargeBody(size))
	for i := range clients {
		s := n.edge.Connect(n.Simulation).Sender(Named, "files")
		s.Conn.Patience = time.Hour
		s.AwaitCredit()
		d := s.Prepare(m, options...)
		if i > 0 {
			d.Payload = uploads[0].Payload // saves the test's memory
		}
		uploads = append(uploads, d)
	}
	for i, d := range uploads {
		go n.pace(d, bytesPerSecond, time.Duration(i)*stagger)
	}
	return uploads
}

// pace sends a prepared message after a delay, at bytesPerSecond as far as its session window allows.
func (n *chain) pace(d *Delivery, bytesPerSecond int, delay time.Duration) {
	const part = 32_000
	time.Sleep(delay)
	for d.Offset < len(d.Payload) && n.Context().Err() == nil {
		d.SendUpTo(min(d.Offset+part, len(d.Payload)))
		time.Sleep(part * time.Second / time.Duration(bytesPerSecond))
	}
}

func awaitUploads(uploads []*Delivery) {
	for _, d := range uploads {
		d.ExpectOutcome(amqp.CodeAccepted)
	}
	time.Sleep(time.Second) // the clients' last pause
}

// Together the uploads are faster than the line or the consumer, so the routers hold most of them back for a long time.
func TestUploadsWaitForTheirTurn(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		kbits, clients, size, bytesPerSecond int
		isSinkSlow                           bool
	}{
		"fast clients, slow line":     {10_000, 40, 3_000_000, 1_000_000, false},
		"slow clients, slow consumer": {1_000_000, 60, 1_500_000, 100_000, true},
	} {
		t.Run(name, func(t *testing.T) {
			Simulate(t, time.Millisecond, func(t *Simulation) {
				n := startChain(t, line{10 * time.Millisecond, c.kbits})
				if sink := n.centre.Connect(t).Receiver("files"); c.isSinkSlow {
					consumeSteadily(t, sink, 1, 1200*time.Millisecond)
				} else {
					sink.AcceptAll()
				}
				time.Sleep(5 * time.Second)
				awaitUploads(n.upload(c.clients, c.size, c.bytesPerSecond, 400*time.Millisecond))
			})
		})
	}
}

// The uploads have all begun before they fill the edge router. Another message is in flight over the uplink meanwhile.
func TestUploadsToAStoppedConsumerEndWithoutTheUplink(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startChain(t, line{2 * time.Millisecond, 1_000_000})
		sink, orders := n.centre.Connect(t).Receiver("files"), n.centre.Connect(t).Receiver("orders")
		time.Sleep(5 * time.Second)
		order := n.edge.Connect(t).Sender(Named, "orders").Send(Text("m"))
		unsettled := orders.Fetch("m")
		uploads := n.upload(24, 3_000_000, 500_000, 0)
		time.Sleep(time.Minute)
		if used := memoryUsed(n.edge.Agent(t)); !Matches(used, AtMost(smallMemory)) {
			t.Errorf("the edge router still uses %v bytes", used)
		}
		Accept(unsettled)
		order.ExpectOutcome(amqp.CodeAccepted)
		uploads[0].ExpectOutcome(amqp.CodeReleased)
		sink.AcceptAll() // no fragment is left at its router, whose abort would detach it
		time.Sleep(5 * time.Second)
		awaitUploads(n.upload(4, 3_000_000, 500_000, 0))
	})
}

// The consumer gets one message at a time, so the others wait for longer than a presettled message does at a stalled link.
func TestPresettledUploadsWaitForTheirTurn(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const clients = 16
		n := startChain(t, line{2 * time.Millisecond, 1_000_000})
		sink := n.centre.Connect(t).Receiver("files")
		sink.AcceptAll()
		time.Sleep(5 * time.Second)
		n.upload(clients, 3_000_000, 100_000, 0, Presettled)
		time.Sleep(3 * time.Minute)
		if got := received(sink); got != clients {
			t.Errorf("the consumer has got %d messages", got)
		}
	})
}

// Half of the uploads go to a consumer without credit. The other consumer's small messages must not make them count as moving.
func TestSmallMessagesDoNotHideStoppedUploads(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startChain(t, line{2 * time.Millisecond, 1_000_000})
		n.centre.Connect(t).Receiver("files")
		n.centre.Connect(t).Receiver("files").AcceptAll()
		time.Sleep(5 * time.Second)
		small := n.edge.Connect(t).Sender(Named, "files")
		small.Conn.Patience = time.Minute
		uploads := n.upload(16, 3_000_000, 500_000, 0)
		for range 40 {
			time.Sleep(2 * time.Second)
			small.Send(Text("m"))
		}
		if used := memoryUsed(n.edge.Agent(t)); !Matches(used, AtMost(smallMemory/2)) {
			t.Errorf("the edge router still uses %v bytes", used)
		}
		for _, d := range uploads {
			d.Outcome()
		}
	})
}

// The first MiB of all uploads together would exceed every level of RT F94b.
func TestSlowUploadsDoNotPauseAnotherSender(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const clients = 16
		n := startChain(t, line{2 * time.Millisecond, 1_000_000})
		n.centre.Connect(t).Receiver("orders").AcceptAll()
		for range clients {
			n.centre.Connect(t).Receiver("files").AcceptAll()
		}
		time.Sleep(3 * time.Second)
		orders := n.edge.Connect(t).Sender(Named, "orders")
		uploads := n.upload(clients, 1_500_000, 40_000, 0)
		var longest time.Duration
		for range 30 {
			time.Sleep(time.Second)
			began := time.Now()
			orders.Put(Text(LargeBody(50_000)))
			longest = max(longest, time.Since(began))
		}
		if longest > time.Second {
			t.Errorf("the other sender has waited for %v", longest)
		}
		awaitUploads(uploads)
	})
}

// RT F94c. If a client were paused, its router would not read the credit for which the other client's uploads wait.
// The clients' other messages need buffers meanwhile, and may be refused.
func TestClientsUploadToEachOther(t *testing.T) {
	t.Parallel()
	for name, otherSize := range map[string]int{
		"beside messages of one frame":      100,
		"beside messages of several frames": 100_000,
	} {
		t.Run(name, func(t *testing.T) {
			Simulate(t, time.Millisecond, func(t *Simulation) {
				n := startChain(t, line{0, 10_000_000})
				time.Sleep(time.Minute)
				clients := map[string]*Session{"east": n.site.Connect(t), "west": n.centre.Connect(t)}
				for name, client := range clients {
					client.Conn.Patience = time.Hour
					consumeSteadily(t, client.Receiver(name), 1, 1200*time.Millisecond)
					client.Conn.Session().Receiver(name + ".other").AcceptAll()
				}
				time.Sleep(5 * time.Second)
				var uploads []*Delivery
				var others []*Sender
				for name, peer := range map[string]string{"east": "west", "west": "east"} {
					for range 12 {
						s := clients[name].Conn.Session().Sender(Named, peer)
						s.AwaitCredit()
						uploads = append(uploads, s.Prepare(Text(LargeBody(3_000_000))))
					}
					others = append(others, clients[name].Conn.Session().Sender(Named, peer+".other"))
				}
				for i, d := range uploads {
					go n.pace(d, 1_000_000, time.Duration(i%12)*20*time.Millisecond) // a client's incomplete messages have a limit
				}
				var sending sync.WaitGroup
				for _, s := range others {
					s.AwaitCredit()
					sending.Go(func() {
						for range 50 {
							n.pace(s.Prepare(Text(LargeBody(otherSize))), 1_000_000, 100*time.Millisecond)
						}
					})
				}
				sending.Wait()
				awaitUploads(uploads)
			})
		})
	}
}

// The worker has a backlog of its own and an upload, as in the test above. Its other messages must still wait.
func TestUploadingWorkerIsPausedForItsOtherMessages(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const count = 240
		r := startSmallRouter(t)
		results := r.Connect(t).Receiver("results")
		consumeSteadily(t, results, 1, 50*time.Millisecond)
		r.Connect(t).Receiver("files").AcceptAll()
		worker := r.Connect(t)
		worker.Conn.Patience = time.Hour
		consumeSteadily(t, worker.Receiver("jobs"), 1, time.Second)
		jobs, m := r.Connect(t).Sender(Named, "jobs"), Text(LargeBody(100_000))
		for range 40 {
			jobs.Send(m)
		}
		files, out := worker.Conn.Session().Sender(Named, "files"), worker.Sender(Named, "results")
		files.AwaitCredit()
		upload := files.Prepare(Text(LargeBody(3_000_000)))
		for i := range count {
			upload.SendUpTo(200_000 + i*10_000)
			out.Send(m, Presettled)
		}
		upload.Finish()
		expectArrivals(results, count)
	})
}

// RT F63. The consumer takes one upload at a time. The routers' windows stop the others before half of the memory is used.
func TestFewLongUploadsStayWithinTheMemory(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startChain(t, line{2 * time.Millisecond, 1_000_000})
		n.centre.Connect(t).Receiver("files").AcceptAll()
		agent := n.centre.Agent(t)
		time.Sleep(5 * time.Second)
		uploads := n.upload(8, 8_000_000, 1_000_000, 0)
		for range 20 {
			time.Sleep(time.Second)
			if used := memoryUsed(agent); !Matches(used, AtMost(smallMemory)) {
				t.Errorf("the consumer's router uses %v bytes", used)
			}
		}
		awaitUploads(uploads)
	})
}

// RT F94c. A service with a backlog of requests has one large reply waiting for a requester without credit.
func TestWaitingReplyBlocksNoOtherReply(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := startSmallRouter(t)
		r.Connect(t).Receiver("stopped")
		r.Connect(t).Receiver("healthy").AcceptAll()
		service := r.Connect(t)
		consumeSteadily(t, service.Receiver("requests"), 1, time.Second)
		requests := r.Connect(t).Sender(Named, "requests")
		for range 90 {
			requests.Send(Text(LargeBody(100_000)))
		}
		time.Sleep(time.Second)
		replies := service.Sender(Anonymous, "stopped")
		replies.Send(Text(LargeBody(200_000)))
		replies.Address = "healthy"
		for range 20 {
			replies.Put(Text("m"))
		}
	})
}

// RT F63a. The consumer takes one upload at a time, and the other uploads close the window that the first one needs.
// Uploads for which the memory does not suffice are released.
func TestUploadsInOneSessionDoNotStarveTheFirst(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		from   func(*chain) *Router
		size   int
		allFit bool
	}{
		"one router":                {func(n *chain) *Router { return n.centre }, 2_500_000, true},
		"two routers":               {atSite, 5_000_000, true},
		"one router, out of space":  {func(n *chain) *Router { return n.centre }, 8_000_000, false},
		"two routers, out of space": {atSite, 16_000_000, false},
	} {
		t.Run(name, func(t *testing.T) {
			Simulate(t, time.Millisecond, func(t *Simulation) {
				n := startChain(t, line{2 * time.Millisecond, 1_000_000})
				n.centre.Connect(t).Receiver("files").AcceptAll()
				time.Sleep(5 * time.Second)
				client := c.from(n).Connect(t)
				client.Conn.Patience = time.Minute
				var uploads []*Delivery
				for range 4 {
					s := client.Sender(Named, "files")
					s.AwaitCredit()
					uploads = append(uploads, s.Prepare(Text(LargeBody(c.size))))
				}
				for part := 16_000; uploads[0].Offset < len(uploads[0].Payload); part += 16_000 {
					for _, d := range uploads {
						d.SendUpTo(min(part, len(d.Payload)))
					}
					time.Sleep(4 * time.Millisecond)
				}
				for _, d := range uploads {
					if got := d.Outcome(); got.Code != amqp.CodeAccepted && (c.allFit || got.Code != amqp.CodeReleased) {
						t.Errorf("an upload has the outcome %v", got)
					}
				}
			})
		})
	}
}

// RT F63a. The window is closed for a consumer without credit. The session's other upload does not hold those bytes back.
func TestWindowStaysClosedForAnotherConsumer(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startChain(t, line{2 * time.Millisecond, 1_000_000})
		n.centre.Connect(t).Receiver("far").AcceptAll()
		late := n.site.Connect(t).Receiver("near")
		time.Sleep(5 * time.Second)
		client := n.site.Connect(t)
		client.Conn.Patience = time.Hour
		far, near := client.Sender(Named, "far"), client.Sender(Named, "near")
		far.AwaitCredit()
		near.AwaitCredit()
		first, second := far.Prepare(Text(LargeBody(1_000_000))), near.Prepare(Text(LargeBody(20_000_000)))
		first.SendUpTo(500_000)
		go n.pace(second, 10_000_000, 0)
		time.Sleep(30 * time.Second)
		if used := memoryUsed(n.site.Agent(t)); !Matches(used, AtMost(smallMemory*5/8)) {
			t.Errorf("the router uses %v bytes", used)
		}
		late.AcceptAll()
		first.Finish()
		awaitUploads([]*Delivery{first, second})
	})
}
