package sim

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"

	"qdrouter/amqp"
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
		queue := r.declare(r.place(false), history.Queue, "small", Attributes{"maxCount": 10})
		r.addProducers(production{to: queue, paused: true})
		r.addConsumers(queue, 1, &r.reading, nil)
	}},
	{"no broker", 1, func(r *run) {
		service := &history.Destination{Name: "service", Kind: history.Routed}
		r.destinations = append(r.destinations, service.Name)
		r.addProducers(production{to: service})
		r.addConsumers(service, 2, &r.reading, nil)
	}},
	{"transacted forwarding", 2, addForwarding},
	{"topic", 3, addTopic},
	{"wildcards", 2, addWildcards},
	{"declared subscription", 1, addDeclaredSubscription},
	{"subscriber with dead connections", 1, addAbandoningSubscriber},
	{"brokers that meet", 2, addMeeting},
	{"request and reply", 2, addRequestReply},
	{"create and delete", 1, func(r *run) { r.addApp("deployer", &r.sending, deployTopics) }},
	{"odd clients", 1, addOddClients},
	{"client ids", 1, addClientIDs},
}

func (r *run) chooseWorkloads() {
	if r.hosting == threeClusters {
		r.workloads = append(r.workloads, "groups")
		addGroups(r)
	}
	for len(r.workloads) < 3 {
		w := Pick(r.random, workloads...)
		if r.random.IntN(3) < w.weight && !slices.Contains(r.workloads, w.name) && (r.tenant == "" || isTenantWorkload(w.name)) {
			r.workloads = append(r.workloads, w.name)
			w.add(r)
		}
	}
}

// addForwarding adds consumers that acknowledge a message and send another in one transaction.
func addForwarding(r *run) {
	at := r.place(false)
	input, output := r.declare(at, history.Queue, "input", nil), r.declare(at, history.Queue, "output", nil)
	r.addProducers(production{to: input})
	kind := Pick(r.random, SenderKinds...)
	r.addConsumers(input, 1+r.random.IntN(2), &r.forwarding, func(a *app, s *Session, how *consumption) {
		c, l := s.Controller(), s.Sender(kind, output.Name)
		l.ExpectAttached()
		how.transacted = true
		how.process = func(d *Delivery, receipt *history.Receipt) {
			a.transact(c, func(x *Txn, record *history.Transaction) {
				receipt.Txn = record
				x.Acknowledge(d)
				l.Send(a.compose(&history.Send{To: output, Txn: record}), x.Enlist)
			})
		}
	})
	r.addConsumers(output, 1, &r.reading, nil)
}

func addTopic(r *run) {
	topic := r.declare(r.place(!Chance(r.random, 3)), history.Topic, "news", nil)
	r.addProducers(production{to: topic})
	for i := range 2 {
		r.addApp(fmt.Sprint("durable-subscriber", i), &r.reading, func(a *app) { subscribeDurably(a, &subscription{topic: topic, name: a.name + "-1"}) })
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
		r.addApp("subscriber-"+n.ID, &r.reading, func(a *app) {
			for !a.ending() {
				time.Sleep(time.Second)
			}
			subscribeDurably(a, sub)
		})
		a := r.apps[len(r.apps)-1]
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

func addRequestReply(r *run) {
	requests := r.declare(r.place(false), history.Queue, "requests", nil)
	for i := range 2 {
		r.addApp(fmt.Sprint("requester", i), &r.sending, func(a *app) {
			for !a.ending() {
				a.try(func(s *Session) { request(a, s, requests) })
			}
		})
	}
	r.addConsumers(requests, 1, &r.forwarding, func(a *app, s *Session, how *consumption) {
		blocked := map[string]bool{}
		how.process = func(d *Delivery, receipt *history.Receipt) {
			receipt.Finished = 0 // the reply is part of the processing, and may block
			if address := d.Message.Properties.ReplyTo.V; !blocked[address] {
				blocked[address] = !reply(a, s, address)
			}
			receipt.Finished = a.history.Now()
			Accept(d)
		}
	})
}

// A replyQueue is a temporary queue as the service knows it.
type replyQueue struct {
	*history.Destination
	created history.Time
}

// request sends requests whose replies go to a temporary queue, and polls that queue. It leaves with replies outstanding.
func request(a *app, s *Session, requests *history.Destination) {
	replies := &history.Destination{Name: s.Temporary("temporary-queue"), Kind: history.Temporary}
	if !strings.Contains(replies.Name, "~q~") {
		replies.Kind = history.Routed // no broker was online (QUEUE 8.1)
	}
	a.temporaries.Store(replies.Name, replyQueue{replies, a.history.Now()})
	in, out := s.Receiver(replies.Name, WithCapability("temporary-queue")), s.Sender(Named, requests.Name)
	in.ExpectAttached()
	out.ExpectAttached()
	reader := a.history.AddReader(&history.Reader{Name: a.name + "'s replies", Router: a.node.ID, Of: replies})
	for n := a.random.IntN(30); n >= 0 && !a.ending(); n-- {
		out.AwaitCredit()
		record := &history.Send{To: requests}
		m := a.compose(record)
		m.Properties.ReplyTo = amqp.Some(replies.Name)
		a.recordOutcome(record, out.Send(m))
		a.think(4 * time.Second)
		for _, d := range in.Drain(100) {
			a.recordReceipt(reader, d)
			Accept(d)
		}
	}
}

// reply sends a reply on a link of its own, as a JMS service does. A requester that has left is no error. It reports false if the
// send never ends.
func reply(a *app, s *Session, address string) bool {
	value, _ := a.temporaries.Load(address)
	to := value.(replyQueue)
	record := &history.Send{To: to.Destination}
	if record.To.Kind == history.Routed {
		l := s.Sender(Anonymous, address) // a named sender would wait for the requester, as with 1.19
		l.Send(a.compose(record), Presettled)
		l.Detach()
		return true
	}
	l := s.Sender(Named, address, WithCapability("temporary-queue"))
	defer l.SendDetach()
	m := a.compose(record)
	m.Body = record.ID // one frame
	d := l.Prepare(m)
	sent := false
	err := l.Conn.Wait(func() bool {
		sent = sent || d.TryWriteTransfer(&amqp.Transfer{}, d.Payload)
		return l.PeerDetach != nil || d.Answered()
	})
	if err != nil {
		l.ExpectUsable()
		a.report(history.ReplyBlocked, to.created, "the reply to %s (sent: %v)", address, sent)
		return false
	}
	if Locked(l.Conn, d.Answered) {
		a.recordOutcome(record, d)
	}
	return true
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

// deployTopics does what a deployment script does: it creates a topic, subscribes at once and leaves. Later it deletes the topic.
func deployTopics(a *app) {
	for n := 1; !a.ending(); n++ {
		topic := &history.Destination{Name: fmt.Sprint("deployed-", n), Kind: history.Topic, Created: a.history.Now()}
		sub := &subscription{topic: topic, name: fmt.Sprint("audit-", n)}
		began := a.history.Now()
		_, topic.Unconfirmed = a.manage("CREATE", topic.Name, "exists").Get("warning")
		for !subscribeToNewTopic(a, sub, began) {
			a.think(a.retry)
		}
		a.think(5 * time.Second)
		for !a.tryAt(Pick(a.random, a.nodes...), func(s *Session) { a.sendOne(s.Sender(Anonymous, topic.Name), &history.Send{To: topic}) }) {
		}
		for !a.try(func(s *Session) { catchUp(a, s, sub) }) {
		}
		readAnywhere(a, topic.Name)
		deleteUnderPublisher(a, topic)
	}
}

// readAnywhere reads a topic through the agent of any router, which must answer in a calm network.
func readAnywhere(a *app, topic string) {
	a.tryAt(Pick(a.random, a.nodes...), func(s *Session) {
		wasCalm := a.calm()
		reply, err := s.Agent().Call("READ", "topic", topic, nil)
		if name, _ := reply.Get("name"); name != topic && (err == nil || (wasCalm && a.calm())) {
			a.Fatalf("READ of %s returned %v and the error %v", topic, reply, err)
		}
	})
}

// subscribeToNewTopic subscribes and leaves, and reports whether it could. A router that a fault has kept from hearing of the topic, whose
// creation began at a time, may refuse that with the reason.
func subscribeToNewTopic(a *app, sub *subscription, began history.Time) (subscribed bool) {
	a.try(func(s *Session) {
		l := sub.request(s)
		if l.Refused() && a.hadFaultSince(began) && strings.Contains(l.ExpectRefusal().Description, "there is no topic") && !a.calm() {
			return
		}
		sub.confirm(a, l).Suspend()
		subscribed = true
	})
	return subscribed
}

// manage repeats a request about a topic until it succeeds, or fails with a text that shows that an earlier attempt did.
// A DELETE is first sent to any router, which forwards it.
// It returns the reply to a CREATE that has succeeded.
func (a *app) manage(operation, topic, repeated string) (reply amqp.Map) {
	done, broker := false, a.hosting.brokerNames()[0]
	if operation == "DELETE" {
		a.tryAt(Pick(a.random, a.nodes...), func(s *Session) {
			_, err := s.Agent().Call(operation, "topic", topic, nil)
			done = err == nil
		})
	}
	for !done {
		a.tryAt(a.leader(broker), func(s *Session) {
			var err error
			if operation == "CREATE" {
				reply, err = s.Agent().Create("topic", topic, Attributes{"broker": broker})
			} else {
				_, err = s.Agent().Call(operation, "topic", topic, nil)
			}
			done = err == nil || strings.Contains(err.Error(), repeated)
			if !done && a.calm() {
				a.Fatalf("refused: %v", err)
			}
		})
		if !done {
			a.think(2 * time.Second)
		}
	}
	return reply
}

// catchUp reads a subscription up to a new message.
func catchUp(a *app, s *Session, sub *subscription) {
	wasCalm := a.calm()
	l := sub.attach(a, s)
	l.Grant(100)
	last := &history.Send{To: sub.topic}
	sent := s.Sender(Anonymous, sub.topic.Name).Send(a.compose(last))
	for l.Within(3*time.Second, func() bool { return len(l.Inbox) > 0 }) {
		d := l.Receive(1)[0]
		a.recordReceipt(sub.reader, d)
		Accept(d)
	}
	sub.reader.Emptied = wasCalm && a.calm()
	l.Suspend()
	a.recordOutcome(last, sent)
}

func deleteUnderPublisher(a *app, topic *history.Destination) {
	publisher := &app{run: a.run, name: a.name + "-publisher", random: a.random, retry: a.retry}
	deleted := false
	publisher.tryAt(Pick(a.random, a.nodes...), func(s *Session) {
		l := s.Sender(Named, topic.Name, AskForBroker)
		l.ExpectAttached()
		wasCalm := a.calm()
		a.manage("DELETE", topic.Name, "status 404")
		deleted = true
		since := a.history.Now()
		if !l.Within(10*time.Second, func() bool { return l.PeerDetach != nil }) && l.HasBroker() && wasCalm && a.calm() {
			a.report(history.NotDetached, since, "the publisher of %s", topic.Name)
		}
	})
	if !deleted {
		a.manage("DELETE", topic.Name, "status 404")
	}
}
