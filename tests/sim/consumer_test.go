package sim

import (
	"cmp"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// quietPeriod is how long a consumer that is ending waits for another message. It is longer than any delivery delay at the end of a run.
const quietPeriod = 20 * time.Second

// A consumption says how a consumer works.
type consumption struct {
	prefetch int
	work     time.Duration // the longest processing time
	stay     time.Duration // the longest time before it leaves in good order; 0 = it stays

	// process handles and acknowledges one message; nil = it is accepted.
	process    func(d *Delivery, r *history.Receipt)
	transacted bool // process does so in a transaction
}

// chooseConsumption returns a consumer that keeps up, or one that builds a backlog.
func (a *app) chooseConsumption() consumption {
	return consumption{
		prefetch: Pick(a.random, 1, 10, 1000),
		work:     Pick(a.random, 20*time.Millisecond, 300*time.Millisecond, 2*time.Second),
		stay:     Pick(a.random, 0, 0, 40*time.Second),
	}
}

// recordReceipt records that the application starts to process a delivery.
func (a *app) recordReceipt(from *history.Reader, d *Delivery) *history.Receipt {
	id, rest, _ := strings.Cut(d.Body(), " ")
	if rest != "" && rest != padding && rest != shortPadding {
		a.report(history.ForeignMessage, a.history.Now(), "the body of %s is damaged", id)
	}
	_, direct := d.Message.DeliveryAnnotations.Get(hopMarker)
	r := &history.Receipt{
		ID: id, From: from, Consumer: a.name, Router: a.node.ID, Direct: direct, Redelivered: d.Header().DeliveryCount > 0,
		Arrived: a.history.Now() - time.Since(d.Arrived),
	}
	if reason, ok := d.Message.MessageAnnotations.Get(amqp.Symbol("x-opt-dead-letter-reason")); ok {
		r.Discard = fmt.Sprint(reason)
	}
	a.history.AddReceipt(r)
	return r
}

// consume processes messages as a JMS listener does. It reports whether it has emptied the reader because the application is ending;
// otherwise its stay is over.
func (a *app) consume(l *Receiver, from *history.Reader, c consumption) (emptied bool) {
	leave := time.Now().Add(UpTo(a.random, c.stay+1))
	l.Grant(c.prefetch)
	for lastMessage := time.Now(); c.stay == 0 || a.ending() || time.Now().Before(leave); {
		if !a.ending() {
			lastMessage = time.Now()
		}
		if !l.Within(time.Second, func() bool { return len(l.Inbox) > 0 }) {
			if a.ending() && time.Since(lastMessage) > quietPeriod {
				return true
			}
			continue
		}
		l.ExpectUsable()
		d := l.Receive(1)[0]
		r := a.recordReceipt(from, d)
		if c.transacted {
			r.Txn = &history.Transaction{Result: history.Aborted} // until one is declared
		}
		if !a.ending() {
			a.think(c.work)
		}
		if c.process == nil && from.Of.Kind == history.Queue && !a.ending() && Chance(a.random, 200) {
			a.crash(r)
		}
		l.ExpectUsable()
		r.Finished = a.history.Now()
		a.signal(acknowledging, from.Of)
		switch {
		case c.process != nil:
			c.process(d, r)
		case c.prefetch == 1 && from.Of.Kind == history.Queue && !from.Of.Sharded && from.Discards == nil && Chance(a.random, 20):
			r.Refusal = history.Modified // without a prefetch, the message must keep its place
			FailDelivery(d)
		default:
			Accept(d)
		}
		lastMessage = time.Now()
		l.Replenish(c.prefetch)
	}
	return false
}

// crash ends the attempt without a close frame while a message is being processed. The pause lets earlier acknowledgements arrive.
func (a *app) crash(r *history.Receipt) {
	time.Sleep(3 * time.Second)
	r.Crashed = true
	runtime.Goexit()
}

// A preparation attaches what else a consumer needs, and sets its consumption's process function.
type preparation func(*app, *Session, *consumption)

// addConsumers adds competing consumers of a queue. prepare may be nil.
func (r *run) addConsumers(queue *history.Destination, count int, s *stage, prepare preparation) []*app {
	return r.addReader(&history.Reader{Name: queue.Name, Of: queue}, count, s, prepare)
}

// addReader is addConsumers for any reader that has an address as its name, and is emptied in the end.
func (r *run) addReader(reader *history.Reader, count int, s *stage, prepare preparation) (apps []*app) {
	// An acknowledgement that is rolled back returns its message behind the prefetch.
	reader.Ordered = (count == 1 || reader.Of.Exclusive) && prepare == nil && reader.Discards == nil
	reader.Emptied = true
	r.history.AddReader(reader)
	r.queues = append(r.queues, r.fullName(reader.Name))
	for i := range count {
		a := r.addApp(fmt.Sprintf("%s-consumer%d%s", reader.Name, i, reader.Colour), s, func(a *app) {
			c := a.chooseConsumption()
			if reader.Of.Bulk && r.hasLittleMemory { // a prefetch beyond messageMemory is an overload, in which a router may refuse messages
				c.prefetch = min(c.prefetch, 10)
			}
			for emptied := false; !emptied; a.think(5 * time.Second) {
				for !a.try(func(s *Session) {
					if prepare != nil {
						prepare(a, s, &c)
					}
					a.signal(attaching, reader.Of)
					l := s.Receiver(reader.Name, selecting(reader.Colour))
					l.ExpectAttached()
					a.Cleanup(a.history.AddAttachment(&history.Attachment{To: reader.Of, Consumer: a.name, Router: a.node.ID}))
					emptied = a.consume(l, reader, c)
				}) {
				}
			}
		})
		if prepare == nil {
			a.only = reader.Of
		}
		apps = append(apps, a)
	}
	return apps
}

// selecting asks for the messages of one colour, or with "" for all.
func selecting(colour string) LinkOption {
	if colour == "" {
		return func(*amqp.Attach) {}
	}
	return WithSelector("colour = '" + colour + "'")
}

// A subscription is a durable subscription as its consumers know it.
type subscription struct {
	topic    *history.Destination
	name     string
	shared   bool
	colour   string // that it selects
	wildcard string // subscribed to in place of the topic

	mu     sync.Mutex
	reader *history.Reader // nil until an attach is confirmed
}

// attach attaches a consumer of the subscription, and records the confirmation.
func (sub *subscription) attach(a *app, s *Session) *Receiver { return sub.confirm(a, sub.request(s)) }

func (sub *subscription) request(s *Session) *Receiver {
	option := DurableSubscriber(sub.name)
	if sub.shared {
		option = SharedSubscriber(sub.name, true)
	}
	return s.Receiver(cmp.Or(sub.wildcard, sub.topic.Name), option, selecting(sub.colour), AskForBroker)
}

func (sub *subscription) confirm(a *app, l *Receiver) *Receiver {
	l.ExpectAttached()
	sub.mu.Lock()
	defer sub.mu.Unlock()
	if sub.reader == nil {
		sub.reader = a.history.AddReader(&history.Reader{Name: sub.name, Of: sub.topic, Colour: sub.colour, Durable: true, Ordered: !sub.shared, Unbacked: !l.HasBroker()})
	}
	if sub.reader.Unbacked && l.HasBroker() {
		sub.reader.Unbacked = false
		sub.reader.Backed = a.history.Now()
	}
	return l
}

func (sub *subscription) markEmptied() {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	sub.reader.Emptied = true
}

// subscribeDurably consumes from a durable subscription, and is often absent. Now and then it unsubscribes, and starts another one.
func subscribeDurably(a *app, sub *subscription) {
	c := a.chooseConsumption()
	c.stay = Pick(a.random, 0, 5*time.Second, 40*time.Second)
	absence := Pick(a.random, 5*time.Second, time.Minute)
	for generation, emptied := 1, false; !emptied; {
		left := a.try(func(s *Session) {
			a.signal(attaching, sub.topic)
			l := sub.attach(a, s)
			emptied = a.consume(l, sub.reader, c)
			switch {
			case emptied:
				sub.markEmptied()
			case sub.shared || !Chance(a.random, 4):
				l.Suspend()
			default:
				old := sub.reader
				generation++
				sub = &subscription{topic: sub.topic, wildcard: sub.wildcard, colour: sub.colour, name: fmt.Sprint(a.name, "-", generation)}
				a.unsubscribe(l, old)
			}
		})
		if left && !emptied {
			a.think(absence)
		}
	}
}

// unsubscribe closes the link of a durable subscription, and records it if that is confirmed.
func (a *app) unsubscribe(l *Receiver, subscription *history.Reader) {
	l.ExpectUsable()
	l.Detach()
	if l.PeerDetach.Closed && l.PeerDetach.Error == nil {
		a.unsubscribed.Store(subscription.Name, subscription.Confirmed)
	}
}

// subscribeTransiently has a new non-durable subscription on each link.
func subscribeTransiently(a *app, topic *history.Destination, address string) {
	c := a.chooseConsumption()
	for emptied := false; !emptied; {
		a.try(func(s *Session) {
			colour := Pick(a.random, "", "", colours[0])
			a.signal(attaching, topic)
			l := s.Receiver(address, Subscriber, selecting(colour), AskForBroker)
			l.ExpectAttached()
			reader := a.history.AddReader(&history.Reader{Name: a.name, Router: a.node.ID, Of: topic, Colour: colour, Ordered: true, Unbacked: !l.HasBroker()})
			emptied = a.consume(l, reader, c)
			reader.Emptied = emptied
		})
	}
}
