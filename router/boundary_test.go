package router

import (
	"slices"
	"strings"
	"testing"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

func asProduct(product string) func(*ConnOptions, *amqp.ConnConfig) {
	return func(o *ConnOptions, cfg *amqp.ConnConfig) {
		if o.Role == RoleRouteContainer {
			cfg.Properties = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("product"), Value: product}})
		}
	}
}

// SEC 12.2: a sender's states reach only a peer that is not a broker.
func TestSendersStatesAtABroker(t *testing.T) {
	received := amqp.AppendReceived(nil, amqp.Received{})
	for product, want := range map[string]string{"RabbitMQ": "nothing; ", "ActiveMQ": "nothing; nothing settled", "another": "received 0 0; received 0 0 settled"} {
		g, client, broker := routedWith(t, asProduct(product))
		near, far := routedSender(t, client, broker)
		far.grant(2)
		for i, body := range []string{"one frame", strings.Repeat("x", 100_000)} {
			d := near.transfer(&amqp.OutDelivery{State: received}, plain(body))
			g.run()
			d.sendDisposition(client, received, true)
			g.run()
			if got := stateText(far.got[i].state) + "; " + strings.Join(far.got[i].dispositions, ", "); got != want {
				t.Errorf("%s got %q for message %d, want %q", product, got, i, want)
			}
		}
	}
}

// SEC 12.1
func TestUnknownDefaultOutcomeDoesNotReachABroker(t *testing.T) {
	g, client, broker := routedWith(t, asProduct("ActiveMQ"))
	client.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("lr"), DefaultOutcome: amqp.Raw{0, 0x53, 0x99, 0x45}}})
	g.run()
	if got := broker.routerLinks[0].answer.Source.DefaultOutcome; !got.IsNull() {
		t.Errorf("the broker got the default outcome %x", got)
	}
}

// routeCoordinator is routeTo that also routes links to a coordinator.
type routeCoordinator struct{ routeTo }

func (r routeCoordinator) Route(q *LinkQuery) *RoutedLink {
	if q.Attach.Coordinator == nil {
		return r.routeTo.Route(q)
	}
	q.Attach = q.Attach.Clone()
	return &RoutedLink{Conn: r.p.c, Attach: q.Attach.Clone(), Answer: func(far *amqp.Attach) *amqp.Attach { return far.Clone() }}
}

// SEC 12.4
func TestOnlyOpenTransactionsReachABroker(t *testing.T) {
	for name, finish := range map[string]func(*end){
		"discharge": func(e *end) { e.transfer(&amqp.OutDelivery{}, queuelink.RollbackRequest("t")) },
		"detach":    (*end).close,
	} {
		t.Run(name, func(t *testing.T) {
			g, client, broker := routedWith(t, asProduct("ActiveMQ"))
			g.r.SetLinkRouting(routeCoordinator{routeTo{g, broker}})
			near, far := routedSender(t, client, broker)
			far.grant(3)
			broker.onAttach = func(e *end) { e.l.Attach(&amqp.Attach{Source: e.answer.Source, Coordinator: e.answer.Coordinator}) }
			controller := client.attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Coordinator: &amqp.Coordinator{}})
			g.run()
			coordinator := broker.routerLinks[1]
			coordinator.grant(2)
			post := func(body string) {
				g.run()
				near.transfer(&amqp.OutDelivery{State: queuelink.State("t", nil)}, plain(body))
				g.run()
			}
			controller.send("declare")
			post("early")
			coordinator.sendDisposition(0, 0, queuelink.Declared([]byte("t")), true)
			post("in time")
			finish(controller)
			post("late")
			wantBodies(t, far, "in time")
		})
	}
}

// SEC 12.5: x-cc is found although it follows the first frames of a stream, and sections that it should precede.
func TestLateCCInAStream(t *testing.T) {
	section := func(code uint64, key amqp.Symbol, value any) []byte {
		return amqp.AppendValue(nil, amqp.Described{Descriptor: code, Value: amqp.Map{{Key: key, Value: value}}})
	}
	for _, to := range []string{"lr", "plain"} {
		for key, want := range map[string]int{"audit": 1, "payroll": 0} {
			list := address.NewList([]string{to, "/queues/audit"})
			g, _ := underRights(t, Rights{Sources: list, Targets: list})
			client, broker := g.peer(nil), g.peer(func(o *ConnOptions, cfg *amqp.ConnConfig) {
				o.Role = RoleRouteContainer
				asProduct("RabbitMQ")(o, cfg)
			})
			broker.onAttach = func(e *end) { e.l.Attach(&amqp.Attach{Source: e.answer.Source, Target: e.answer.Target}) }
			g.r.SetLinkRouting(routeTo{g, broker})
			var near, far *end
			if to == "lr" {
				near, far = routedSender(t, client, broker)
				far.grant(1)
			} else {
				far, near = broker.receiver(to, 1), client.sender(to)
			}
			d := near.start(&amqp.OutDelivery{})
			d.more(section(amqp.CodeApplicationProperties, "filler", make([]byte, 2*streamThreshold)))
			g.run()
			d.last(slices.Concat(section(amqp.CodeMessageAnnotations, "x-cc", amqp.List{key}), plain(strings.Repeat("x", 4*streamThreshold))))
			g.run()
			if len(far.got) != want {
				t.Errorf("%s with x-cc %s: the broker got %d messages, want %d", to, key, len(far.got), want)
			}
		}
	}
}
