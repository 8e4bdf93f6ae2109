package autolinks

import (
	"fmt"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

// startCoordinator starts the network with this product's broker as an external one, and a link route to its coordinator (QUEUE 12.5).
func (n *network) startCoordinator(sections ...string) *Router {
	b := Standalone(n, StoreSection(n), QueueSection(jobs))
	b.Sections = append(b.Sections, sections...)
	n.far.Sections = append(n.far.Sections, BrokerConnector("X", b.Listen(Attributes{"role": "broker"}), nil), AutoLink(jobs, "X", "in", nil),
		AutoLink(jobs, "X", "out", nil), Section("linkRoute", Attributes{"prefix": "$coordinator", "direction": "in", "connection": "X"}))
	Start(b)
	n.start()
	n.expectSharing("X.in", nil)
	return b
}

// TestTransactions acknowledges one message and sends two.
func TestTransactions(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		end  func(*Txn)
		left []string
	}{
		"commit":   {(*Txn).Commit, Numbers(0, 2)},
		"rollback": {(*Txn).Rollback, []string{"input"}},
	} {
		for _, kind := range SenderKinds {
			for _, closes := range []bool{false, true} {
				forWays(t, fmt.Sprint(name, "/", kind, "/links closed ", closes), ways, func(n *network) {
					b, s := n.startCoordinator(), n.near.Connect(n)
					b.Publish(jobs, "input")
					x, consumer, sender := s.Controller().Declare(), s.Receiver(jobs), s.Sender(kind, jobs)
					x.Acknowledge(consumer.Fetch("input"))
					sender.Send(Number(0), x.Enlist)
					sender.Send(Number(1), x.Enlist, Presettled)
					if closes {
						consumer.Detach()
						sender.Detach()
					}
					c.end(x)
					s.Conn.Close()
					b.ExpectQueued(jobs, c.left...)
				})
			}
		}
	}
}

func TestCommitStaysBehindItsAcknowledgement(t *testing.T) {
	everyWay(t, func(n *network) {
		b, s := n.startCoordinator(), n.near.Connect(n)
		b.Publish(jobs, "input")
		x, d := s.Controller().Declare(), s.Receiver(jobs).Fetch("input")
		var commit *Delivery
		s.Conn.Batch(func() {
			x.Acknowledge(d)
			commit = x.Controller.Buffer(Command(amqp.CodeDischarge, x.ID, false))
		})
		commit.ExpectOutcome(amqp.CodeAccepted)
		s.Conn.Close()
		b.ExpectQueued(jobs)
	})
}

func TestTransactionPrefersTheCoordinatorsShard(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		forWays(t, string(kind), ways, func(n *network) {
			n.addBroker("W", n.far, standin.Settings{}, nil)
			n.addBroker("Y", n.far, standin.Settings{}, nil)
			b, s := n.startCoordinator(), n.near.Connect(n)
			x := s.Controller().Declare()
			x.Post(s.Sender(kind, jobs), Numbered(6)...)
			x.Commit()
			b.ExpectQueued(jobs, Numbers(0, 6)...)
		})
	}
}

func TestTransactionsRotateOverTheShardsOfOneConnection(t *testing.T) {
	everyWay(t, func(n *network) {
		const second = "second"
		n.addBroker("Y", n.far, standin.Settings{}, nil)
		n.far.Sections = append(n.far.Sections, AutoLink(jobs, "X", "out", Attributes{"name": second, "externalAddress": second}))
		b, s := n.startCoordinator(QueueSection(second)), n.near.Connect(n)
		controller, l := s.Controller(), s.Sender(Named, jobs)
		rest()
		for range 4 {
			x := controller.Declare()
			x.Post(l, Text("m"))
			x.Commit()
		}
		b.ExpectQueued(jobs, "m", "m")
		b.ExpectQueued(second, "m", "m")
	})
}

// TestClientIsNotToldTheCoordinatorsConnection has a client that offers the capability of a router.
func TestClientIsNotToldTheCoordinatorsConnection(t *testing.T) {
	everyWay(t, func(n *network) {
		n.startCoordinator()
		c := DialAs(n, n.near.Clients, "client", func(o *amqp.Open) { o.OfferedCapabilities = amqp.AppendSymbol(nil, queuelink.PrivateLinks) })
		connection, _ := queuelink.CutConnection(c.Session().Controller().Answer.Properties)
		n.expect("qd.connection", string(connection), "")
	})
}

// TestCommitFailsWithoutItsWork has a queue whose broker is not that of the coordinator, or whose link has ended.
func TestCommitFailsWithoutItsWork(t *testing.T) {
	t.Parallel()
	const other = jobs + ".other"
	for name, work := range map[string]func(*network, *Session, *Txn, *standin.Broker){
		"send to another broker": func(_ *network, s *Session, x *Txn, _ *standin.Broker) {
			s.Sender(Named, other).Send(Number(1), x.Enlist)
		},
		"send in an outage": func(_ *network, s *Session, x *Txn, y *standin.Broker) {
			y.Kill()
			rest()
			s.Sender(Anonymous, other).Send(Number(1), x.Enlist)
		},
		"acknowledgement at another broker": func(_ *network, s *Session, x *Txn, _ *standin.Broker) {
			x.Acknowledge(s.Receiver(other).Fetch("input"))
		},
		"acknowledgement after a loss": func(_ *network, s *Session, x *Txn, y *standin.Broker) {
			d := s.Receiver(other).Fetch("input")
			y.DetachAll(other, nil)
			rest()
			x.Acknowledge(d)
		},
	} {
		forWays(t, name, ways, func(n *network) {
			y := n.ExternalBroker(standin.Options{Name: "Y", Product: standin.Artemis})
			y.Put(other, Text("input"))
			n.far.LinkTo(y, other, nil)
			b, s := n.startCoordinator(), n.near.Connect(n)
			x := s.Controller().Declare()
			x.Post(s.Sender(Named, jobs), Number(0))
			work(n, s, x, y)
			x.ExpectFailedCommit()
			s.Conn.Close()
			b.ExpectQueued(jobs)
			n.expect("the other broker has", y.Stats(other).Ready, []string{"input"})
		})
	}
}

// TestSendThatCannotBeRolledBackIsRejected sends to a consumer without a broker, at each router of the way (RT L42).
func TestSendThatCannotBeRolledBackIsRejected(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"plain", "multicast"} {
		forWays(t, address, ways, func(n *network) {
			for _, r := range n.routers {
				r.Sections = append(r.Sections, Section("address", Attributes{"prefix": "multicast", "distribution": "multicast"}))
			}
			b, s := n.startCoordinator(), n.near.Connect(n)
			controller := s.Controller()
			for _, r := range n.routers {
				in := r.Connect(n).Receiver(address)
				in.Grant(10)
				converge()
				for _, kind := range SenderKinds {
					l := s.Sender(kind, address)
					for _, m := range []*amqp.Message{Text("small"), Text(LargeBody(300_000))} {
						x := controller.Declare()
						got := l.Send(m, x.Enlist).ExpectOutcome(amqp.CodeRejected)
						hasReason := address == "plain" || r == n.near // a multicast drops the reason of another router (RT F36)
						if hasReason && !got.RejectedWith(amqp.ErrCondNotAllowed) {
							n.Errorf("%s sender to a consumer at %s: outcome %v, want %s", kind, r.ID, got, amqp.ErrCondNotAllowed)
						}
						x.Rollback()

						x = controller.Declare()
						x.Post(s.Sender(Named, jobs), Number(0))
						l.Send(m, x.Enlist, Presettled)
						x.ExpectFailedCommit()
					}
				}
				rest()
				in.ExpectOnly()
				in.Detach()
			}
			b.ExpectQueued(jobs)
		})
	}
}

// TestTransactionMayReplyToADynamicAddress checks that the reply arrives at once, and that the commit does not wait for its consumer.
func TestTransactionMayReplyToADynamicAddress(t *testing.T) {
	everyWay(t, func(n *network) {
		n.startCoordinator()
		s := n.near.Connect(n)
		for _, r := range n.routers {
			for _, kind := range SenderKinds {
				in := r.Connect(n).DynamicReceiver()
				converge()
				x := s.Controller().Declare()
				s.Sender(kind, in.Address).Send(Text("reply"), x.Enlist)
				x.Commit()
				in.Fetch("reply")
			}
		}
	})
}

// TestTransactionThroughTheExchangesOfAPair has the same exchange at two routers, with a waypoint as its next hop. A consumer of the
// exchange's own address could not roll a message back, and so gets none (RT L42, X5).
func TestTransactionThroughTheExchangesOfAPair(t *testing.T) {
	t.Parallel()
	for _, connected := range []int{1, 2} {
		for _, monitor := range []string{"", "A", "B"} {
			Simulated(t, fmt.Sprint(connected, " at the broker, monitor ", monitor), func(t *Simulation) {
				broker := Standalone(t, StoreSection(t), QueueSection(jobs))
				port := broker.Listen(Attributes{"role": "broker"})
				sections := []string{WaypointSection(jobs), Section("exchange", Attributes{"name": "x", "address": "x"}),
					Section("binding", Attributes{"name": "all", "exchangeName": "x", "nextHopAddress": jobs})}
				a := Interior(t, "A", sections...)
				routers := []*Router{a, Interior(t, "B", sections...).Join(a)}
				for _, r := range routers[:connected] {
					r.Sections = append(r.Sections, BrokerConnector("X", port, nil), AutoLink(jobs, "X", "out", nil),
						Section("linkRoute", Attributes{"prefix": "$coordinator", "direction": "in", "connection": "X"}))
				}
				Start(broker)
				Start(routers...)
				var monitors []*Receiver
				for _, r := range routers {
					if r.ID == monitor {
						monitors = append(monitors, r.Connect(t).Receiver("x"))
						monitors[0].Grant(100)
					}
				}
				converge()
				var committed []string
				for _, r := range routers {
					for _, kind := range SenderKinds {
						s := r.Connect(t)
						controller, l := s.Controller(), s.Sender(kind, "x")
						for body, end := range map[string]func(*Txn){"committed": (*Txn).Commit, "rolled back": (*Txn).Rollback} {
							x, m := controller.Declare(), Text(body)
							m.Properties = &amqp.Properties{Subject: amqp.Some("key")}
							l.Send(m, x.Enlist)
							end(x)
						}
						committed = append(committed, "committed")
					}
				}
				rest()
				broker.ExpectQueued(jobs, committed...)
				for _, in := range monitors {
					in.ExpectOnly()
				}
			})
		}
	}
}
