package distance

import (
	"cmp"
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
	streamed   int  // if not 0, the size of every second message
	ownSinks   bool // each client has a slow consumer of its own
	oneSink    bool // those consumers share a connection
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
			"two links":              {clients: 6, count: 70, size: 60_000, aside: "link", presettled: true},
			"two addresses":          {clients: 30, count: 8, size: 120_000, aside: "anonymous"},
			"many anonymous clients": {clients: 60, count: 4, size: 120_000, aside: "anonymous"},
			"many clients":           {clients: 60, count: 4, size: 120_000},
			"many light clients":     {clients: 250, count: 10, size: 10_000},
			"many consumers":         {clients: 50, count: 16, size: 30_000, ownSinks: true},
			"mixed sizes":            {clients: 40, count: 4, size: 60_000, streamed: 400_000},
			"streamed presettled":    {clients: 20, count: 2, size: 1_000_000, presettled: true},
		} {
			Simulated(t, where+"/"+name, func(t *Simulation) { b.run(startChain(t, at.line), at) })
		}
	}
}

// Each link has a backlog only now and then, but their connection's backlog is large.
func TestBurstWaitsForManyLinksOfOneConsumer(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		fast := line{2 * time.Millisecond, 1_000_000}
		burst{clients: 50, count: 12, size: 60_000, ownSinks: true, oneSink: true}.run(startChain(t, fast), bottleneck{fast, atSite, atSite, true})
	})
}

// run fails the test unless every message of the burst arrives, within each router's memory.
func (b burst) run(n *chain, at bottleneck) {
	sinks := make([]*Receiver, 1)
	if b.ownSinks {
		sinks = make([]*Receiver, b.clients)
	}
	var consumer *Session
	for i := range sinks {
		if consumer == nil || !b.oneSink {
			consumer = at.to(n).Connect(n.Simulation)
		}
		sinks[i] = consumer.Receiver(fmt.Sprint("images", i))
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
		messages := []*amqp.Message{Text(LargeBody(b.size)), Text(LargeBody(cmp.Or(b.streamed, b.size)))}
		for i := range b.count {
			s.Address = address
			sent = append(sent, s.Send(messages[i%2], options...))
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

func startSmallRouter(t *Simulation, sections ...string) *Router {
	r := Standalone(t, sections...)
	r.Settings = Attributes{"messageMemory": fmt.Sprint(smallMemory)}
	Start(r)
	time.Sleep(time.Minute) // a router that has just started considers every address to be moving
	return r
}

// RT F94a, QUEUE 9.3. The queue is full most of the time, so its broker revokes credit.
func TestBurstWaitsForAFullQueue(t *testing.T) {
	t.Parallel()
	for name, options := range map[string][]SendOption{"unsettled": nil, "presettled": {Presettled}} {
		Simulated(t, name, func(t *Simulation) {
			const senders, count = 30, 12
			t.DiskLatency = 30 * time.Millisecond
			r := startSmallRouter(t, StoreSection(t), Section("queue", Attributes{"name": "images", "maxSize": "8M"}))
			sink := r.Connect(t).Receiver("images")
			consumeSteadily(t, sink, 10, 100*time.Millisecond)
			(&chain{Simulation: t}).sendAtOnce(r, Named, "images", senders, count, 120_000, options...)
			expectArrivals(sink, senders*count)
		})
	}
}

// RT F94a. The queue takes no message for longer than the router leaves memory to a peer without progress.
func TestBurstWaitsForAQueueThatDrainsInBatches(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const count = 250
		r, store := startBesideQueue(t, 0, Section("queue", Attributes{"name": "images", "maxCount": 20}))
		sink := store.Connect(t).Receiver("images")
		consumeSteadily(t, sink, 20, 15*time.Second)
		(&chain{Simulation: t}).sendAtOnce(r, Anonymous, "images", 1, count, 60<<10)
		sink.Receive(count)
	})
}

// The upload's consumer has no backlog that waits for it, so the upload does not keep its client from being paused.
func TestClientIsPausedDuringAnUnrelatedUpload(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		const count = 240
		r := startSmallRouter(t)
		r.Connect(t).Receiver("files").AcceptAll()
		sink := r.Connect(t).Receiver("images")
		consumeSteadily(t, sink, 1, 50*time.Millisecond)
		client := r.Connect(t)
		client.Conn.Patience = 10 * time.Minute
		files, images := client.Sender(Named, "files"), client.Sender(Named, "images")
		files.AwaitCredit()
		upload, image := files.Prepare(Text(LargeBody(3_000_000))), Text(LargeBody(100_000))
		for i := range count {
			upload.SendUpTo(200_000 + i*10_000)
			images.Send(image, Presettled)
		}
		upload.Finish()
		expectArrivals(sink, count)
	})
}

// The worker cannot be paused, and keeps the messages in flight above every level of RT F94b.
func TestLightSenderIsNotPausedForOthersFlights(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		n := startChain(t, line{2 * time.Millisecond, 1_000_000})
		sink := n.centre.Connect(t).Receiver("images")
		n.centre.Connect(t).Receiver("orders").AcceptAll()
		sink.Grant(200)
		time.Sleep(3 * time.Second)
		worker := n.site.Connect(t)
		worker.Agent().Rows("router", "id")
		timeToSend(worker.Sender(Named, "images"), 200, 100_000)
		sink.Receive(200)
		light, began := n.site.Connect(t).Sender(Named, "orders"), time.Now()
		if light.Put(Text("m")); time.Since(began) > time.Second {
			t.Errorf("the light sender has waited for %v", time.Since(began))
		}
	})
}

// The messages for the workers share reads with those that have to wait.
func TestPauseStrandsNoMessageOfAnotherAddress(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		const clients, count = 30, 10
		r := startSmallRouter(t)
		slow, leaving, staying := r.Connect(t).Receiver("images"), r.Connect(t).Receiver("work"), r.Connect(t).Receiver("work")
		leaving.AcceptAll()
		staying.AcceptAll()
		var all sync.WaitGroup
		for range clients {
			client := r.Connect(t)
			client.Conn.Patience = 10 * time.Minute
			images, work := client.Sender(Named, "images"), client.Sender(Named, "work")
			all.Go(func() {
				time.Sleep(time.Second)
				for range count {
					images.Send(Text(LargeBody(60_000)), Presettled)
					SendPresettled(work, 3)
				}
			})
		}
		consumeSteadily(t, slow, 1, 150*time.Millisecond)
		time.Sleep(5*time.Second + 25*time.Millisecond)
		leaving.Detach()
		all.Wait()
		expectArrivals(slow, clients*count)
		if got := received(leaving) + received(staying); got != clients*count*3 {
			t.Errorf("the workers have got %d messages", got)
		}
	})
}

// startWithFullQueue starts a router whose queue "images" has no consumer, and more senders than the memory allows.
// The queue "orders" is healthy. prepare is called with another client before the burst.
func startWithFullQueue(t *Simulation, prepare func(client *Session)) (client *Session, orders *Receiver) {
	t.DiskLatency = time.Millisecond
	r := startSmallRouter(t, StoreSection(t), Section("queue", Attributes{"name": "images", "maxSize": "8M"}), Section("queue", Attributes{"name": "orders"}))
	client, orders = r.Connect(t), r.Connect(t).Receiver("orders")
	client.Conn.Patience, orders.Conn.Patience = time.Minute, time.Minute
	orders.AcceptAll()
	prepare(client)
	var senders []*Sender
	for range 40 {
		s := r.Connect(t).Sender(Named, "images")
		s.AwaitCredit()
		senders = append(senders, s)
	}
	m := Text(LargeBody(15_000))
	for range 48 {
		for _, s := range senders {
			s.Buffer(m)
		}
	}
	time.Sleep(time.Second)
	return client, orders
}

func TestFullQueueDoesNotSlowTheSendersOfAnother(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		var s *Sender
		startWithFullQueue(t, func(client *Session) { s = client.Sender(Named, "orders") })
		time.Sleep(25 * time.Second)
		began := time.Now()
		for range 2000 {
			s.Send(Text(LargeBody(1000)))
			time.Sleep(200 * time.Microsecond)
		}
		if s.Put(Text("last")); time.Since(began) > 3*time.Second {
			t.Errorf("the messages have taken %v", time.Since(began))
		}
	})
}

// The pause lasts longer than an anonymous sender's unused route to a queue is kept.
func TestPausedAnonymousSenderKeepsItsRoutes(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		var s *Sender
		client, orders := startWithFullQueue(t, func(client *Session) {
			s = client.Sender(Anonymous, "images")
			s.Put(Text("first"))
		})
		s.Send(Text(LargeBody(40_000)), Presettled)
		time.Sleep(100 * time.Millisecond)
		began := time.Now()
		client.Conn.Batch(func() {
			s.Send(Text("second"), Presettled)
			s.Address = "orders"
			s.Send(Text("order"), Presettled)
		})
		if orders.Expect("order"); time.Since(began) < 10*time.Second {
			t.Errorf("the client was paused for only %v", time.Since(began))
		}
	})
}

// RT F94b. The consumer settles nothing until it has more messages than its senders may have in flight.
// Another anonymous sender adds to that batch, and gets outcomes from a healthy address.
func TestOutcomesOfAnotherAddressDoNotDelayABatch(t *testing.T) {
	t.Parallel()
	for name, from := range map[string]func(*chain) *Router{"edge router": atEdge, "interior router": atSite} {
		Simulated(t, name, func(t *Simulation) {
			const senders, count = 4, 40
			n := startChain(t, line{2 * time.Millisecond, 1_000_000})
			n.centre.Connect(t).Receiver("events").AcceptAll()
			sink := n.centre.Connect(t).Receiver("batch")
			sink.Grant(1000)
			time.Sleep(3 * time.Second)
			other := from(n).Connect(t).Sender(Anonymous, "events")
			for range senders {
				sendAhead(t, from(n).Connect(t).Sender(Anonymous, "batch"), Text(LargeBody(100_000)), count)
			}
			const rounds = 15
			for range rounds {
				for _, other.Address = range []string{"events", "batch"} {
					other.Send(Text(LargeBody(4200)))
				}
				time.Sleep(time.Second)
			}
			if got := received(sink); got != senders*count+rounds {
				t.Errorf("the consumer has got %d messages", got)
			}
		})
	}
}
