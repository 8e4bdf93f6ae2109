package autolinks

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

// This file tests what an autolink asks of the broker's node, and which links it keeps there (QUEUE 12.1, 12.4).

func (n *network) configureAddress(settings Attributes) {
	for _, r := range n.routers {
		r.ReplaceSection(waypoint, Section("address", settings))
	}
}

func TestWhichNodeAnAutoLinkCreates(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		autoLink, address Attributes
		queue, durable    bool // at Artemis, and at RabbitMQ
	}{
		"default":     {nil, nil, true, true},
		"mode shared": {Attributes{"mode": "shared"}, nil, true, true},
		"fallback":    {Attributes{"fallback": true}, Attributes{"prefix": jobs, "enableFallback": true}, true, true},
		"transient":   {Attributes{"durable": false}, nil, true, false},
		"topic":       {Attributes{"capability": "topic"}, nil, false, false},
		"multicast":   {nil, Attributes{"prefix": jobs, "waypoint": true, "distribution": "multicast"}, false, false},
		"no waypoint": {nil, Attributes{"prefix": jobs}, false, false},
	} {
		for _, order := range []string{"out in", "in out"} {
			forWays(t, name+"/"+order, ways[:1], func(n *network) {
				if c.address != nil {
					n.configureAddress(c.address)
				}
				x := n.ExternalBroker(standin.Options{Name: "X", Product: standin.Artemis, CreatesTopics: true})
				y := n.ExternalBroker(standin.Options{Name: "Y", Product: standin.RabbitMQ})
				z := n.ExternalBroker(standin.Options{Name: "Z"})
				n.start()
				for _, b := range []*standin.Broker{x, y, z} {
					n.far.AddSection(BrokerConnector(b.Name, b.Port, nil))
					for direction := range strings.FieldsSeq(order) {
						n.far.AddSection(AutoLink(jobs, b.Name, direction, c.autoLink))
						n.far.Agent(n).Await("router.config.autoLink", b.Name+"."+direction, Attributes{"operStatus": "active", "durable": false})
					}
				}
				n.expect("a queue at Artemis", !x.Stats(jobs).Topic, c.queue)
				n.expect("durable at RabbitMQ", y.Stats(jobs).Durable, c.durable)
				n.expect("durable at another product", z.Stats(jobs).Durable, false)
			})
		}
	}
}

// An autolink without a capability creates a queue, which a publisher and its subscribers do not expect.
func TestPublisherAtACreatedQueueIsReported(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		autoLink Attributes
		sender   amqp.Symbol
		warnings int
	}{
		"publisher":            {nil, "topic", 1},
		"sender":               {nil, "queue", 0},
		"publisher at a topic": {Attributes{"capability": "topic"}, "topic", 0},
	} {
		forWays(t, name, ways, func(n *network) {
			b := n.ExternalBroker(standin.Options{Name: "X", Product: standin.Artemis, CreatesTopics: true})
			n.start()
			n.far.AddSection(BrokerConnector(b.Name, b.Port, nil))
			n.far.AddSection(AutoLink(jobs, b.Name, "out", c.autoLink))
			n.far.Agent(n).Await("router.config.autoLink", b.Name+".out", Attributes{"operStatus": "active"})
			for range 2 {
				n.expectAccepted(send(n.sender(Named, WithCapability(c.sender)), 0, 1))
			}
			n.expect("warnings", strings.Count(fmt.Sprint(n.far.Process.Log()), "set 'capability: topic'"), c.warnings)
		})
	}
}

func TestAutoLinkOffersRejection(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"shared", "queue"} {
		forWays(t, mode, ways[:1], func(n *network) {
			full := amqp.AppendRejected(nil, &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded})
			n.startWith(standin.Settings{Outcome: full, NeedsOutcomes: true}, Attributes{"mode": mode})
			n.expectRejected(send(n.sender(Named), 0, 3), amqp.ErrCondResourceLimitExceeded)
		})
	}
}

func TestIgnoredFilterIsNotConfirmed(t *testing.T) {
	t.Parallel()
	const offset = amqp.Symbol("rabbitmq:stream-offset-spec")
	for _, mode := range []string{"shared", "auto"} {
		forWays(t, mode, phasedWays, func(n *network) {
			n.startWith(standin.Settings{}, Attributes{"mode": mode})
			l := n.receiver(func(a *amqp.Attach) {
				a.Source.Filter = amqp.AppendValue(nil, amqp.Map{{Key: offset, Value: amqp.Described{Descriptor: offset, Value: "first"}}})
			})
			n.expect("the answer has a filter", !l.Answer.Source.Filter.IsNull(), false)
		})
	}
}

func TestOnlyAQueueThatNeedsAConsumerHasAnIdleLink(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		product    string
		autoDelete bool
		idle       int
	}{{standin.Artemis, false, 0}, {standin.RabbitMQ, false, 0}, {standin.RabbitMQ, true, 1}} {
		forWays(t, fmt.Sprint(c), ways[:3], func(n *network) {
			b := n.ExternalBroker(standin.Options{Name: "X", Product: c.product, Defaults: standin.Settings{AutoDelete: c.autoDelete}})
			n.far.LinkTo(b, jobs, nil)
			n.start()
			rest()
			n.expect("consumers without a client", b.Stats(jobs).Consumers, c.idle)
			n.expectSharing("X.in", nil)
			n.expectNoPrefetch(b)
			n.expect("consumers with a client", b.Stats(jobs).Consumers, c.idle+1)
		})
	}
}

func TestAutoLinkWithoutALinkShowsADeletedQueue(t *testing.T) {
	t.Parallel()
	for product, idle := range map[string]int{standin.Artemis: 0, standin.RabbitMQ: 1} {
		forWays(t, product, ways[:1], func(n *network) {
			b := n.ExternalBroker(standin.Options{Name: "X", Product: product})
			n.far.LinkTo(b, jobs, nil)
			n.start()
			b.Set(jobs, standin.Settings{Refusal: errNoQueue})
			n.far.Agent(n).Await("router.config.autoLink", "X.in", Attributes{"operStatus": "failed", "lastError": "no such queue"})
			b.Set(jobs, standin.Settings{AutoDelete: true})
			n.far.Agent(n).Await("router.config.autoLink", "X.in", Attributes{"operStatus": "active", "lastError": "no such queue"})
			rest()
			n.expect("consumers of the new queue", b.Stats(jobs).Consumers, idle)
		})
	}
}

// TestClosestWaypoint checks that its clients get private links, and stay attached when they have to share one.
func TestClosestWaypoint(t *testing.T) {
	t.Parallel()
	forWays(t, "", phasedWays, func(n *network) {
		n.configureAddress(Attributes{"prefix": jobs, "waypoint": true, "distribution": "closest"})
		n.expectNoPrefetch(n.startWith(standin.Settings{}, nil))
		sender, consumer := n.sender(Named), n.receiver()
		n.addBroker("Y", n.far, standin.Settings{}, Attributes{"mode": "shared"})
		n.far.Reload()
		converge()
		consumer.ExpectUsable()
		sender.Put(Text("shared"))
	})
}

func TestNoConsumerComesAndGoesAtArtemis(t *testing.T) {
	t.Parallel()
	for _, settings := range []Attributes{nil, {"mode": "shared"}, {"capability": "queue"}} {
		for _, denied := range []bool{false, true} {
			forWays(t, fmt.Sprint(settings, denied), ways[:1], func(n *network) {
				b := n.startWith(standin.Settings{DeniesBrowsers: denied}, settings)
				time.Sleep(time.Minute)
				n.expect("times that the last consumer left", b.Stats(jobs).Abandoned, 0)
				if settings["mode"] == nil {
					n.expectNoPrefetch(b)
				}
			})
		}
	}
}

func TestCostOfAnIdleQueueAtRabbitMQ(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		classic          bool
		messages, probes int
	}{{true, 1, 0}, {false, 0, 1}, {false, 1, 10}} {
		forWays(t, fmt.Sprint(c), ways[:1], func(n *network) {
			b := n.ExternalBroker(standin.Options{Name: "X", Product: standin.RabbitMQ, Defaults: standin.Settings{Classic: c.classic}})
			for i := range c.messages {
				b.Put(jobs, Number(i))
			}
			n.far.LinkTo(b, jobs, nil)
			n.start()
			time.Sleep(time.Second / 3) // keeps the counts apart from the checks
			before, logged := b.Stats(jobs).Attaches, strings.Count(fmt.Sprint(n.far.Process.Log()), "Link ")
			time.Sleep(50 * time.Second)
			n.expect("probes", b.Stats(jobs).Attaches-before, c.probes)
			n.expect("log lines about links", strings.Count(fmt.Sprint(n.far.Process.Log()), "Link "), logged)
		})
	}
}

// A pause of the broker's connection must not end the inspection of the node. All clients would then share one link for a minute, and
// that link's returned messages would use up the broker's delivery limit.
func TestInspectionOutlastsAPause(t *testing.T) {
	t.Parallel()
	const latency = 100 * time.Millisecond
	for roundTrips := range 12 {
		forWays(t, fmt.Sprint("after ", roundTrips, " round trips"), ways[:1], func(n *network) {
			n.far.LinkTo(n.ExternalBroker(standin.Options{Name: "X", Product: standin.RabbitMQ}), jobs, nil)
			n.Network.Delay(simnet.Around("X"), latency)
			Start(n.routers...)
			time.Sleep(time.Duration(2*roundTrips+1) * latency)
			resume := n.Network.Block(simnet.Around("X"))
			time.Sleep(11 * time.Second)
			resume()
			converge()
			var states []any
			for _, autoLink := range n.far.Query(n, "router.config.autoLink", "operStatus", "sharedReason") {
				states = append(states, autoLink["operStatus"], autoLink["sharedReason"])
			}
			n.expect("the status and sharedReason of both autolinks", states, []any{"active", nil, "active", nil})
		})
	}
}

// RabbitMQ takes no request during an alarm, and needs its consumers to end the alarm.
func TestInspectionEndsEarlyInAnAlarm(t *testing.T) {
	t.Parallel()
	forWays(t, "", ways[:1], func(n *network) {
		b := n.ExternalBroker(standin.Options{Name: "X", Product: standin.RabbitMQ, Alarm: true})
		b.Put(jobs, Number(0))
		n.far.LinkTo(b, jobs, nil)
		Start(n.routers...)
		l := n.receiver()
		l.Grant(1)
		n.expect("a message within 11 s", l.Within(11*time.Second, func() bool { return len(l.Inbox) > 0 }), true)
	})
}
