package server

import (
	"net"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A txnClient is a scripted client with a coordinator link, and a consumer that holds one message of the queue q.
type txnClient struct {
	t        *testing.T
	nc       net.Conn
	delivery uint32 // the id of that message
	next     uint32 // the id of the next request
}

const controllerHandle, consumerHandle = 0, 1

// withTxnClient runs a test on a normal listener and on one of role broker.
func withTxnClient(t *testing.T, test func(t *testing.T, r *testServer, c *txnClient)) {
	for _, listener := range []string{"l", "b"} {
		t.Run(listener, func(t *testing.T) {
			t.Parallel()
			r := start(t, listenerL+brokerListener()+section("queue", "name: q"))
			newTopicClient(t, r, "l", "producer").publish("q", 1)
			test(t, r, newTxnClient(t, r, listener))
		})
	}
}

func newTxnClient(t *testing.T, r *testServer, listener string) *txnClient {
	c := &txnClient{t: t, nc: dialWithFrames(t, r, listener,
		&amqp.Open{ContainerID: "c"}, &amqp.Begin{IncomingWindow: 99, OutgoingWindow: 99},
		&amqp.Attach{Name: "controller", Handle: controllerHandle, Source: &amqp.Source{}, Coordinator: &amqp.Coordinator{},
			InitialDeliveryCount: amqp.Some[uint32](0)})}
	skipUntil(c, func(f *amqp.Flow) bool { return f.LinkCredit.V > 0 })
	c.send(&amqp.Attach{Name: "consumer", Handle: consumerHandle, Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some("q")}, Target: &amqp.Target{}})
	c.send(&amqp.Flow{IncomingWindow: 99, OutgoingWindow: 99, Handle: amqp.Some[uint32](consumerHandle),
		DeliveryCount: amqp.Some[uint32](0), LinkCredit: amqp.Some[uint32](1)})
	c.delivery = skipUntil(c, func(*amqp.Transfer) bool { return true }).DeliveryID.V
	return c
}

func (c *txnClient) send(p amqp.Performative) {
	must(c.nc.Write(amqp.AppendFrame(nil, amqp.FrameAMQP, 0, p)))(c.t)
}

// skipUntil skips frames until one matches.
func skipUntil[P amqp.Performative](c *txnClient, matches func(P) bool) P {
	c.t.Helper()
	for {
		if p, ok := readFrame(c.t, c.nc).(P); ok && matches(p) {
			return p
		}
	}
}

// request sends a message to the coordinator and returns its outcome.
func (c *txnClient) request(code uint64, fields ...any) amqp.Raw {
	c.t.Helper()
	id := c.next
	c.next++
	m := &amqp.Message{BodyKind: amqp.BodyValue, Body: amqp.Described{Descriptor: code, Value: append(amqp.List{}, fields...)}}
	transfer := &amqp.Transfer{Handle: controllerHandle, DeliveryID: amqp.Some(id), DeliveryTag: []byte{byte(id)}}
	must(c.nc.Write(amqp.AppendTransferFrame(nil, 0, transfer, m.Append(nil))))(c.t)
	return skipUntil(c, func(d *amqp.Disposition) bool { return d.Role == amqp.RoleReceiver && d.First == id }).State
}

func (c *txnClient) declare() string {
	c.t.Helper()
	return string(queuelink.ParseDeclared(c.request(amqp.CodeDeclare)))
}

// discharge returns the error with which the coordinator rejects the request, or nil.
func (c *txnClient) discharge(id string, fail bool) *amqp.Error {
	c.t.Helper()
	e, _ := amqp.DecodeRejected(c.request(amqp.CodeDischarge, []byte(id), fail))
	return e
}

func (c *txnClient) dispose(state amqp.Raw, settled bool) {
	c.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: c.delivery, State: state, Settled: settled})
}

// awaitAvailable waits until the queue q has that many messages, none of them acquired, and the broker has no transaction.
func (r *testServer) awaitAvailable(count int64) {
	r.t.Helper()
	eventually(r.t, "the messages to be available or gone", func() bool {
		q := r.storedQueue("q")
		return q.Count == count && q.Acquired == 0 && r.Broker("broker").Info().Transactions == 0
	})
	if err := r.Broker("broker").CheckInvariants(); err != nil {
		r.t.Error(err)
	}
}

func TestLastOutcomeInATransactionCommits(t *testing.T) {
	t.Parallel()
	received := amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(amqp.CodeReceived), Value: amqp.List{uint32(0), uint64(0)}})
	for name, earlier := range map[string]func(id string) []amqp.Raw{
		"no outcome":     func(id string) []amqp.Raw { return []amqp.Raw{queuelink.State(id, amqp.AppendValue(nil, nil))} },
		"released":       func(id string) []amqp.Raw { return []amqp.Raw{queuelink.State(id, amqp.StateReleased)} },
		"the same":       func(id string) []amqp.Raw { return []amqp.Raw{queuelink.State(id, amqp.StateAccepted)} },
		"received":       func(id string) []amqp.Raw { return []amqp.Raw{queuelink.State(id, amqp.StateAccepted), received} },
		"no transaction": func(string) []amqp.Raw { return []amqp.Raw{amqp.StateAccepted} },
	} {
		t.Run(name, func(t *testing.T) {
			withTxnClient(t, func(t *testing.T, r *testServer, c *txnClient) {
				id := c.declare()
				for _, state := range append(earlier(id), queuelink.State(id, amqp.StateAccepted)) {
					c.dispose(state, false)
				}
				if e := c.discharge(id, false); e != nil {
					t.Fatalf("the commit failed: %v", e)
				}
				r.awaitAvailable(0)
			})
		})
	}
}

func TestAcknowledgementAfterDetachFailsTheCommit(t *testing.T) {
	for _, settled := range []bool{false, true} {
		withTxnClient(t, func(t *testing.T, r *testServer, c *txnClient) {
			id := c.declare()
			c.send(&amqp.Detach{Handle: consumerHandle, Closed: true})
			skipUntil(c, func(*amqp.Detach) bool { return true })
			c.dispose(queuelink.State(id, amqp.StateAccepted), settled)
			if e := c.discharge(id, false); e == nil || e.Condition != queuelink.Rollback {
				t.Errorf("settled %v: the commit has the error %v, want %s", settled, e, queuelink.Rollback)
			}
			r.awaitAvailable(1)
		})
	}
}

func TestAcknowledgementInUnknownTransactionDetachesTheLink(t *testing.T) {
	for name, unknown := range map[string]func(*txnClient) string{
		"never declared": func(*txnClient) string { return "unknown" },
		"ended": func(c *txnClient) string {
			id := c.declare()
			c.discharge(id, false)
			return id
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTxnClient(t, func(t *testing.T, r *testServer, c *txnClient) {
				c.dispose(queuelink.State(unknown(c), amqp.StateAccepted), false)
				if e := skipUntil(c, func(*amqp.Detach) bool { return true }).Error; e == nil || e.Condition != queuelink.UnknownID {
					t.Errorf("the detach has the error %v, want %s", e, queuelink.UnknownID)
				}
				r.awaitAvailable(1)
			})
		})
	}
}

func TestAcknowledgementInUnknownTransactionDetachesLinksWithoutBrokerLink(t *testing.T) {
	for name, sections := range map[string]string{
		"link route": section("queue", "name: q") + section("linkRoute", "prefix: q", "direction: out", "containerId: broker"),
		"waypoint":   section("queue", "name: q") + section("address", "prefix: q", "waypoint: yes", "distribution: multicast"),
	} {
		t.Run(name, func(t *testing.T) {
			r := start(t, listenerL+sections)
			newTopicClient(t, r, "l", "producer").publish("q", 1)
			c := newTxnClient(t, r, "l")
			id := c.declare()
			c.discharge(id, false)
			c.dispose(queuelink.State(id, amqp.StateAccepted), false)
			if e := skipUntil(c, func(*amqp.Detach) bool { return true }).Error; e == nil || e.Condition != queuelink.UnknownID {
				t.Errorf("the detach has the error %v, want %s", e, queuelink.UnknownID)
			}
			c.send(&amqp.Detach{Handle: consumerHandle, Closed: true})
			r.awaitAvailable(1)
		})
	}
}

func TestSettlementAfterRollbackKeepsTheLink(t *testing.T) {
	withTxnClient(t, func(t *testing.T, r *testServer, c *txnClient) {
		id := c.declare()
		c.dispose(queuelink.State(id, amqp.StateAccepted), false)
		c.discharge(id, true)
		c.dispose(queuelink.State(id, amqp.StateAccepted), true)
		r.awaitAvailable(1)
		if q := r.storedQueue("q"); q.Consumers != 1 {
			t.Errorf("the queue has %d consumers, want 1", q.Consumers)
		}
	})
}
