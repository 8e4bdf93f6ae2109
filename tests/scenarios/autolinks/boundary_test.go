package autolinks

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

// brokerPaths are the modes of an autolink, and a link route.
var brokerPaths = []string{"queue", "shared", "routed"}

// expose makes the queue /queues/PREFIX+NAME of the broker X available at the address SPACE+NAME.
func (n *network) expose(path, space, prefix, name string) {
	for _, direction := range []string{"in", "out"} {
		section := AutoLink(space+name, "X", direction, Attributes{"name": space + name + direction, "mode": path, "externalAddress": "/queues/" + prefix + name})
		if path == "routed" {
			route := Attributes{"prefix": space + name, "connection": "X", "direction": direction, "addExternalPrefix": "/queues/" + prefix}
			if space != "" {
				route["delExternalPrefix"] = space
			}
			section = Section("linkRoute", route)
		}
		n.far.Sections = append(n.far.Sections, section)
	}
	for _, r := range n.routers {
		if path != "routed" {
			r.Sections = append(r.Sections, WaypointSection(space+name))
		}
	}
}

func (n *network) connectProduct(product string) *standin.Broker {
	b := n.ExternalBroker(standin.Options{Name: "X", Product: product})
	n.far.Sections = append(n.far.Sections, BrokerConnector(b.Name, b.Port, nil))
	return b
}

// SEC 12.1, 12.2
func TestUnknownStateReachesABrokerAsAFailure(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ path, product string }{
		{"queue", standin.RabbitMQ}, {"shared", standin.RabbitMQ}, {"routed", standin.RabbitMQ}, {"queue", "unknown"},
	} {
		forWays(t, fmt.Sprint(c), []way{ways[0], ways[4]}, func(n *network) {
			b := n.connectProduct(c.product)
			n.expose(c.path, "", "", "orders")
			n.start()
			b.Put("/queues/orders", Number(0))
			n.near.Connect(n).Receiver("orders").Fetch("0").Settle(amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(0x99), Value: amqp.List{}}))
			rest()
			n.expect("failures", b.Stats("/queues/orders").Failures, 1)
		})
	}
}

// SEC 12.5, 12.6
func TestCCNeedsTheSendersTargets(t *testing.T) {
	t.Parallel()
	for _, path := range brokerPaths {
		forWays(t, path, []way{ways[0], ways[2], ways[4]}, func(n *network) {
			n.connectProduct(standin.RabbitMQ)
			for _, name := range []string{"orders", "audit", "payroll"} {
				n.expose(path, "", "", name)
				n.expose(path, "acme/", "acme.", name)
			}
			n.expose(path, "", "other.", "alias")
			n.near.Sections = append(n.near.Sections, VhostPolicy, RouterVhost("acme", AnyAddress))
			ports := map[string]int{
				"clerk":  n.near.Group("clerks", "normal", `"targets": "orders, audit, alias, /queues/listed"`),
				"admin":  n.near.Group("admins", "normal", AnyAddress),
				"tenant": n.near.Listen(Attributes{"policyVhost": "acme", "multiTenant": true}),
			}
			n.start()
			translates := n.near == n.far
			for _, c := range []struct {
				user    string
				cc      amqp.List
				allowed bool
			}{
				{"admin", amqp.List{"payroll"}, true},
				{"clerk", amqp.List{}, true},
				{"clerk", amqp.List{"listed"}, true},
				{"clerk", amqp.List{"audit"}, translates},
				{"clerk", amqp.List{"listed", "payroll"}, false},
				{"clerk", amqp.List{"alias"}, false},
				{"tenant", amqp.List{"acme.audit"}, translates},
				{"tenant", amqp.List{"audit"}, false},
			} {
				s := Dial(n, ports[c.user]).Session()
				for _, kind := range []SenderKind{Named, Anonymous} {
					l := s.Sender(kind, "orders")
					for _, size := range []int{10, 200_000} {
						got := l.Send(Annotated(LargeBody(size), "x-cc", c.cc)).Outcome()
						if (c.allowed && got.Code != amqp.CodeAccepted) || (!c.allowed && !got.RejectedWith(amqp.ErrCondUnauthorizedAccess)) {
							n.Errorf("%+v, %v sender, %d bytes: %v", c, kind, size, got)
						}
					}
				}
			}
		})
	}
}

// SEC 12.5: the interior router does not rely on the checks of a restricted edge router.
func TestCCFromARestrictedEdge(t *testing.T) {
	t.Parallel()
	for _, path := range brokerPaths {
		forWays(t, path, ways[:1], func(n *network) {
			n.connectProduct(standin.RabbitMQ)
			edge := restrictedEdge(`"sources": "*", "targets": "orders, _$qd.*"`)(n, n.far)
			n.expose(path, "", "", "orders")
			n.start()
			l := edge.Connect(n).Sender(Named, "orders")
			n.expectRejected([]*Delivery{l.Send(Annotated("0", "x-cc", amqp.List{"payroll"}))}, amqp.ErrCondUnauthorizedAccess)
			l.Put(Number(1))
		})
	}
}

// SEC 12.7
func TestCCPassesWhereItHasNoEffect(t *testing.T) {
	t.Parallel()
	for _, path := range brokerPaths {
		forWays(t, path, ways[:1], func(n *network) {
			n.connectProduct(standin.Artemis)
			n.expose(path, "", "", "orders")
			n.near.Sections = append(n.near.Sections, VhostPolicy)
			port := n.near.Group("clerks", "normal", `"sources": "plain", "targets": "orders, plain"`)
			n.start()
			s := Dial(n, port).Session()
			s.Receiver("plain").AcceptAll()
			for _, address := range []string{"orders", "plain"} {
				s.Sender(Named, address).Put(Annotated("0", "x-cc", amqp.List{"payroll"}))
			}
		})
	}
}

// SEC 12.7
func TestCCPassesInANetworkWithoutBrokers(t *testing.T) {
	t.Parallel()
	forWays(t, "", []way{ways[2], ways[4]}, func(n *network) {
		n.near.Sections = append(n.near.Sections, VhostPolicy)
		port := n.near.Group("clerks", "normal", `"targets": "plain"`)
		n.start()
		n.far.Connect(n).Receiver("plain").AcceptAll()
		converge()
		Dial(n, port).Session().Sender(Named, "plain").Put(Annotated("0", "x-cc", amqp.List{"payroll"}))
	})
}

// SEC 12.7: a delivery out of the broker passes, and a send to it is checked.
func TestCCWithABrokerAtARestrictedEdge(t *testing.T) {
	t.Parallel()
	forWays(t, "", ways[2:3], func(n *network) {
		n.far = restrictedEdge(`"sources": "*", "targets": "orders, _$qd.*"`)(n, n.far)
		b := n.connectProduct(standin.RabbitMQ)
		n.expose("shared", "", "", "orders")
		n.near.Sections = append(n.near.Sections, VhostPolicy)
		port := n.near.Group("clerks", "normal", `"targets": "orders"`)
		n.start()
		m := Annotated("0", "x-cc", amqp.List{"payroll"})
		b.Put("/queues/orders", m)
		n.near.Connect(n).Receiver("orders").Fetch("0")
		n.expectRejected([]*Delivery{Dial(n, port).Session().Sender(Named, "orders").Send(m)}, amqp.ErrCondUnauthorizedAccess)
	})
}

// SEC 12.6
func TestCCWithABareQueueName(t *testing.T) {
	t.Parallel()
	forWays(t, "", ways[:1], func(n *network) {
		n.far.LinkTo(n.ExternalBroker(standin.Options{Name: "X", Product: standin.RabbitMQ}), jobs, nil)
		n.near.Sections = append(n.near.Sections, VhostPolicy)
		port := n.near.Group("clerks", "normal", fmt.Sprintf(`"targets": %q`, jobs))
		n.start()
		Dial(n, port).Session().Sender(Named, jobs).Put(Annotated("0", "x-cc", amqp.List{jobs}))
	})
}

// SEC 12.7: an edge router's uplink carries anonymous messages before the records about brokers have arrived.
func TestCCAtAnEdgeRouterThatHasJustConnected(t *testing.T) {
	t.Parallel()
	forWays(t, "", ways[:1], func(n *network) {
		b, edge := n.connectProduct(standin.RabbitMQ), n.addRouter("E", n.far)
		n.expose("shared", "", "", "orders")
		edge.Sections = append(edge.Sections, VhostPolicy)
		port := edge.Group("clerks", "normal", `"targets": "orders"`)
		Start(n.far)
		converge()
		defer n.Network.Delay(simnet.Between(edge.ID, n.far.ID), 200*time.Millisecond)()
		Start(edge)
		l := Dial(n, port).Session().Sender(Anonymous, "orders")
		for range 200 {
			l.Send(Annotated("0", "x-cc", amqp.List{"payroll"}))
			time.Sleep(50 * time.Millisecond)
		}
		l.Put(Number(1))
		n.expect("messages at the broker", len(b.Stats("/queues/orders").Arrived), 1)
	})
}
