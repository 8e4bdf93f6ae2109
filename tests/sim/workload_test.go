package sim

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"

	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// workloads is the table of workloads. Each declares its own destinations and adds its applications. A new workload is a new row.
var workloads = []struct {
	name   string
	weight int // 1 to 3
	add    func(*run)
}{
	{"work queue", 1, func(r *run) {
		queue := r.declare(r.place(true), history.Queue, "work", nil)
		r.addProducers(production{to: queue})
		r.addConsumers(queue, Pick(r.random, 1, 1, 3), &r.reading, nil)
	}},
	{"every style of sender", 3, func(r *run) {
		p := production{to: r.declare(r.place(false), history.Queue, "ordered", nil)}
		r.addProducer(p, streaming, Anonymous)
		r.addProducer(p, buffering, Named)
		r.addProducer(p, presettling, Pick(r.random, SenderKinds...))
		r.addConsumers(p.to, 1, &r.reading, nil)
	}},
	{"transacted forwarding", 2, addForwarding},
	{"topic", 3, addTopic},
	{"selectors", 1, func(r *run) {
		queue := r.declare(r.place(true), history.Queue, "selected", nil)
		r.addProducers(production{to: queue})
		for _, colour := range colours {
			r.addReader(&history.Reader{Name: queue.Name, Of: queue, Colour: colour}, 1, &r.reading, nil)
		}
	}},
	{"dead letters and expiry", 3, addDeadLetters},
	{"groups", 1, addGroups},
	{"single active consumer", 1, func(r *run) {
		queue := r.declare(r.place(false), history.Queue, "exclusive", Attributes{"singleActiveConsumer": true})
		r.addProducers(production{to: queue, groups: Pick(r.random, 0, 40)})
		r.addConsumers(queue, 2, &r.reading, nil)
	}},
	{"delays", 1, func(r *run) {
		queue := r.declare(r.place(true), history.Queue, "delayed", nil)
		r.addProducers(production{to: queue, delay: 10 * time.Second})
		r.addConsumers(queue, 1, &r.reading, nil)
	}},
	{"releases and time-outs", 1, addPoison},
	{"last values", 1, addLastValues},
	{"full queue", 1, func(r *run) {
		queue := r.declare(r.place(false), history.Queue, "small", Attributes{"maxCount": 10, "maxSize": 4 * len(padding)})
		queue.Pauses = true
		r.addProducers(production{to: queue})
		r.addConsumers(queue, 1, &r.reading, nil)
	}},
	{"no broker", 1, addService},
	{"wildcards", 2, addWildcards},
	{"declared subscription", 1, addDeclaredSubscription},
	{"subscriber with dead connections", 1, addAbandoningSubscriber},
	{"brokers that meet", 2, addMeeting},
	{"request and reply", 2, addRequestReply},
	{"create and delete", 1, func(r *run) { r.addApp("deployer", &r.sending, deployTopics) }},
	{"odd clients", 1, addOddClients},
	{"client ids", 1, addClientIDs},
	{"browser", 1, addBrowser},
	{"external brokers", 3, addExternalQueue},
}

// chooseWorkloads adds the three backlog workloads, and three from the table. Consecutive seeds take one of those in turn, so that the fixed
// seeds have each.
func (r *run) chooseWorkloads() {
	addBulk(r)
	addExpiringBacklog(r)
	addPresettledBacklog(r)
	if r.hosting == threeClusters {
		r.workloads = append(r.workloads, "groups")
		addGroups(r)
	}
	inTurn := workloads[r.seed%uint64(len(workloads))]
	for w := inTurn; len(r.workloads) < 3; w = Pick(r.random, workloads...) {
		if (w.name == inTurn.name || r.random.IntN(3) < w.weight) && !slices.Contains(r.workloads, w.name) && (r.tenant == "" || isTenantWorkload(w.name)) {
			r.workloads = append(r.workloads, w.name)
			w.add(r)
		}
	}
}

// addService adds senders and consumers of a plain address.
func addService(r *run) {
	service := &history.Destination{Name: "service", Kind: history.Routed}
	r.destinations = append(r.destinations, service.Name)
	r.addProducers(production{to: service})
	r.addProducer(production{to: service}, mixingSizes(), Pick(r.random, SenderKinds...))
	r.addApp("service-interrupter", &r.sending, func(a *app) { interruptMessages(a, service) })
	for _, consumer := range r.addConsumers(service, 2, &r.reading, nil) {
		service.Brokers = append(service.Brokers, history.Peer(consumer.node.ID))
		r.peers = append(r.peers, consumer.node)
	}
}

// addForwarding adds consumers that acknowledge a message and send another in one transaction.
func addForwarding(r *run) {
	at := r.place(true)
	input, output := r.declare(at, history.Queue, "input", nil), r.declare(at, history.Queue, "output", nil)
	r.addProducers(production{to: input})
	kind := Pick(r.random, SenderKinds...)
	r.addConsumers(input, 1+r.random.IntN(2), &r.forwarding, func(a *app, s *Session, how *consumption) {
		c, l := s.Controller(), s.Sender(kind, output.Name)
		l.ExpectAttached()
		how.transacted = true
		how.process = func(d *Delivery, receipt *history.Receipt) {
			a.transact(c, output, func(x *Txn, record *history.Transaction) {
				receipt.Txn = record
				x.Acknowledge(d)
				a.send(l, &history.Send{To: output, Txn: record}, x.Enlist)
			})
		}
	})
	r.addConsumers(output, 1, &r.reading, nil)
}

func addTopic(r *run) {
	topic := r.declare(r.place(!Chance(r.random, 3)), history.Topic, "news", nil)
	r.addProducers(production{to: topic})
	for i, colour := range []string{"", colours[0]} {
		r.addApp(fmt.Sprint("durable-subscriber", i), &r.reading, func(a *app) {
			subscribeDurably(a, &subscription{topic: topic, name: a.name + "-1", colour: colour})
		})
	}
	r.addApp("transient-subscriber", &r.reading, func(a *app) { subscribeTransiently(a, topic, topic.Name) })
	shared := &subscription{topic: topic, name: "workers", shared: true}
	for i := range Pick(r.random, 0, 2) {
		r.addApp(fmt.Sprint("shared-subscriber", i), &r.reading, func(a *app) { subscribeDurably(a, shared) })
	}
}

// addMeeting adds a topic whose brokers each get a subscription while they run alone. The subscribers return only at the end.
func addMeeting(r *run) {
	at := r.place(true)
	topic := r.declare(at, history.Topic, "merged", nil)
	r.addProducers(production{to: topic})
	for _, n := range at.nodes {
		sub := &subscription{topic: topic, name: "early-" + n.ID}
		a := r.addApp("subscriber-"+n.ID, &r.reading, func(a *app) {
			for !a.ending() {
				time.Sleep(time.Second)
			}
			subscribeDurably(a, sub)
		})
		if r.hosting.isClustered() { // a member cannot run alone
			continue
		}
		r.preparations = append(r.preparations, func() {
			n.start()
			for !a.tryAt(n, func(s *Session) { sub.attach(a, s).Suspend() }) {
			}
			n.running.Swap(nil).Terminate(nil)
		})
	}
}

// addOddClients adds clients with queues of their own, whose messages nothing accounts for. In a calm network, each of their requests
// must have an answer.
func addOddClients(r *run) {
	at := r.place(false)
	dead := r.declare(at, history.Queue, "odd-dead", nil).Name
	queue := r.declare(at, history.Queue, "odd-queue", Attributes{"maxDeliveryAttempts": 3, "deadLetterAddress": dead}).Name
	topics := []string{r.declare(at, history.Topic, "odd-topic", nil).Name, r.declare(r.place(false), history.Topic, "odd-other", nil).Name}
	for i := range 3 {
		r.addApp(fmt.Sprint("odd-client", i), &r.sending, func(a *app) {
			for checked := false; !checked; {
				a.try(func(s *Session) {
					c := newOddClient(a.random, s, []string{queue, queue, dead}, topics)
					for range a.random.IntN(400) {
						c.step()
						if !Chance(a.random, 3) {
							a.think(300 * time.Millisecond)
						}
					}
					if a.ending() {
						time.Sleep(calmAfter)
						for _, request := range c.unanswered() {
							a.report(history.Stuck, a.history.Now(), "%s", request)
						}
						checked = true
					}
					if Chance(a.random, 2) {
						runtime.Goexit() // without a close frame
					}
				})
			}
		})
	}
}

// addBrowser adds a queue that does not change during the faults. Each browse shows every message once, or ends with an error (QUEUE 3.17).
func addBrowser(r *run) {
	const count = 20
	queue, want := r.declare(r.place(true), history.Queue, "browsed", nil).Name, slices.Sorted(slices.Values(Numbers(0, count)))
	browse := func(a *app, s *Session) {
		defer func() {
			if strings.Contains(a.failure, string(queuelink.Unavailable)) && !a.calm() {
				a.failure = ""
			}
		}()
		var got []string
		l, start := s.Receiver(queue, Browsing), a.history.Now()
		for next := l.Drain(1); len(next) > 0; next = l.Drain(1) {
			Accept(next...)
			got = append(got, Bodies(next)...)
			a.think(time.Second)
		}
		if !slices.Equal(slices.Sorted(slices.Values(got)), want) {
			a.report(history.ProtocolViolation, start, "a browse of %d messages has shown %v", count, got)
		}
	}
	a := r.addApp("browser", &r.reading, func(a *app) {
		a.repeat(time.Second, func() { a.try(func(s *Session) { browse(a, s) }) })
		a.try(func(s *Session) {
			l := s.Receiver(queue)
			l.Grant(count)
			Accept(l.Receive(count)...)
		})
	})
	r.warmUps = append(r.warmUps, func() {
		a.try(func(s *Session) { s.Sender(Named, queue).Put(Numbered(count)...) })
	})
}
