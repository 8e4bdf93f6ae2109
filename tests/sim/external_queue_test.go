package sim

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

// An externalQueue is the workload of autolinks to one or two external brokers, which count every return and keep restarting (QUEUE 12).
// They may repeat any message, so it keeps its own accounts.
type externalQueue struct {
	brokers             []*standin.Broker
	accepted, processed sync.Map // by body
}

const (
	externalName  = "external"
	forbiddenBody = "forbidden" // the brokers refuse such a message by ending its session
)

func addExternalQueue(r *run) {
	q, name := &externalQueue{}, r.fullName(externalName)
	for _, n := range r.nodes {
		n.Sections = append(n.Sections, WaypointSection(name))
	}
	for i := range 1 + r.random.IntN(2) {
		b := q.startBroker(r, fmt.Sprint("external", i))
		operator := r.addApp(b.Name, &r.sending, func(a *app) { restartExternal(a, b) })
		operator.node.LinkTo(b, name, Attributes{"mode": Pick(r.random, "auto", "queue"), "externalAddress": externalName})
	}
	q.addClients(r)
}

func (q *externalQueue) startBroker(r *run, name string) *standin.Broker {
	b := r.ExternalBroker(standin.Options{
		Name: name, Product: Pick(r.random, standin.Artemis, standin.RabbitMQ),
		Defaults: standin.Settings{DeliveryLimit: 10, Forbidden: forbiddenBody, EndsSession: true},
	})
	q.brokers = append(q.brokers, b)
	return b
}

func (q *externalQueue) addClients(r *run) {
	for _, kind := range SenderKinds {
		r.addApp(fmt.Sprint("external-", kind), &r.sending, func(a *app) { q.produce(a, kind) })
	}
	for i := range 2 {
		r.addApp(fmt.Sprint("external-worker", i), &r.sending, q.work)
	}
	r.addApp("external-auditor", &r.reading, q.audit)
}

func restartExternal(a *app, b *standin.Broker) {
	for ; !a.ending(); a.think(40 * time.Second) {
		if !a.calm() {
			b.Kill()
			a.think(5 * time.Second)
			b.Start()
		}
	}
}

// produce sends more than the workers take. In a calm network, each message must be accepted, also beside a forbidden one. The
// exception is a router whose memory a flood has filled: it has no copies to resend after the forbidden message has ended the session.
func (q *externalQueue) produce(a *app, kind SenderKind) {
	for count, done := 0, false; !done; {
		done = a.try(func(s *Session) {
			l := s.Sender(kind, externalName)
			a.repeat(3*time.Second, func() {
				began, wasCalm, sent, endsSession := a.history.Now(), a.calm(), map[string]*Delivery{}, false
				for range 1 + a.random.IntN(8) {
					count++
					body := fmt.Sprint(kind, count)
					sent[body] = l.Send(Durable(body))
					if count%40 == 0 {
						l.Send(Durable(forbiddenBody))
						endsSession = true
					}
				}
				for body, d := range sent {
					switch got := d.Outcome(); {
					case got.Code == amqp.CodeAccepted:
						q.accepted.Store(body, began)
					case a.history.Flooded && endsSession && strings.Contains(got.String(), "it could not be sent again"):
					case wasCalm && a.calm():
						a.report(history.NeedlessRejection, began, "%s has the outcome %v", body, got)
					case got.Code != amqp.CodeRejected && kind == Named: // a router that has just started may not know an anonymous message's queue
						a.report(history.UnacceptedLost, began, "%s has the outcome %v", body, got)
					}
				}
			})
		})
	}
}

// work takes a few messages on each connection, so that any prefetch uses up the attempts of others. In a calm network it must get those
// that a broker has.
func (q *externalQueue) work(a *app) {
	a.repeat(4*time.Second, func() {
		a.try(func(s *Session) {
			l, began := s.Receiver(externalName), a.history.Now()
			for range 1 + a.random.IntN(3) {
				due := a.calm() && q.depth() > 0
				l.Grant(1)
				arrived := l.Within(10*time.Second, func() bool { return len(l.Inbox) > 0 })
				if !arrived && due && a.calm() && q.depth() > 0 {
					a.report(history.Stuck, began, "no message, although the brokers have %d", q.depth())
				}
				a.think(time.Second)
				q.process(l.Unread())
			}
		})
	})
}

func (q *externalQueue) process(deliveries []*Delivery) {
	for _, d := range deliveries {
		q.processed.Store(d.Body(), true)
		Accept(d)
	}
}

func (q *externalQueue) depth() (sum int) {
	for _, b := range q.brokers {
		sum += len(b.Stats(externalName).Ready)
	}
	return sum
}

// audit empties the queue when the others have left, and looks for each accepted message.
func (q *externalQueue) audit(a *app) {
	for !a.ending() {
		time.Sleep(time.Second)
	}
	a.try(func(s *Session) {
		l := s.Receiver(externalName)
		for got := l.Drain(100); len(got) > 0; got = l.Drain(100) {
			q.process(got)
		}
	})
	for body, sent := range q.accepted.Range {
		if _, found := q.processed.Load(body); !found {
			dropped := slices.ContainsFunc(q.brokers, func(b *standin.Broker) bool { return slices.Contains(b.Stats(externalName).Dropped, body.(string)) })
			a.report(history.AcceptedLost, sent.(history.Time), "%s; dropped at the delivery limit: %v", body, dropped)
		}
	}
}

// TestExternalQueueUnderFaults runs that workload alone, which is cheap enough for many more layouts.
func TestExternalQueueUnderFaults(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 8, func(t *testing.T, seed uint64) {
		simulateSeed(t, seed, "", func(r *run) {
			if !slices.Contains(r.workloads, "external brokers") {
				addExternalQueue(r)
			}
			r.apps = slices.DeleteFunc(r.apps, func(a *app) bool { return !strings.HasPrefix(a.name, externalName) })
			r.warmUps, r.preparations = nil, nil
			r.varySettings()
		})
	})
}
