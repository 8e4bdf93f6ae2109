package queues

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
)

func TestClientAttachedBeforeQueueExistsReachesIt(t *testing.T) {
	t.Parallel()
	host := interior(t, "A", queueSection("existing"))
	second := interior(t, "B").join(host)
	leaf := edge(t, "E").join(second)
	start(host, second, leaf)
	awaitQueue(t, leaf.clients, "existing")
	for place, access := range map[string]*router{"same-router": host, "second-router": second, "edge-router": leaf} {
		t.Run(place, func(t *testing.T) {
			queue := "late." + place
			producer := access.connect(t).sender(named, queue)
			consumer := access.connect(t).receiver(queue, withSelector("n >= 7"))
			consumer.grant(10)

			manager := host.agent(t)
			manager.must("CREATE", "queue", queue, nil)
			manager.await("queue", queue, attributes{"producerCount": 1, "consumerCount": 1})
			producer.put(numbered(10)...)
			accept(consumer.expect(numbers(7, 10)...)...)
			consumer.expectOnly()
			manager.await("queue", queue, attributes{"msgDepth": 7, "unsettled": 0})
		})
	}
}

func TestConsumerOfShardedQueueGetsAllShards(t *testing.T) {
	t.Parallel()
	a := interior(t, "A", queueSection("only-a"))
	b := interior(t, "B", queueSection("only-b")).join(a)
	third := interior(t, "C").join(a, b)
	leaf := edge(t, "E").join(third)
	places := map[string]*router{"router-of-a-shard": a, "third-router": third, "edge-router": leaf}
	credits := []int{1, 100}
	queueName := func(place string, credit int) string { return fmt.Sprintf("%s.credit-%d", place, credit) }
	var shards []int // A broker listener reaches exactly one shard.
	for _, r := range []*router{a, b} {
		shards = append(shards, r.listen(attributes{"role": "broker"}))
		for place := range places {
			for _, credit := range credits {
				r.sections = append(r.sections, queueSection(queueName(place, credit)))
			}
		}
	}
	start(a, b, third, leaf)
	awaitQueue(t, leaf.clients, "only-a")
	awaitQueue(t, leaf.clients, "only-b")

	for place, access := range places {
		for _, credit := range credits {
			queue := queueName(place, credit)
			t.Run(fmt.Sprintf("%s/credit-%d", place, credit), func(t *testing.T) {
				toA, toB := dial(t, shards[0]).session().sender(named, queue), dial(t, shards[1]).session().sender(named, queue)
				consumer := access.connect(t).receiver(queue)
				consumer.grant(credit)
				next := func() string {
					t.Helper()
					d := consumer.receive(1)[0]
					accept(d)
					if credit == 1 {
						consumer.grant(1)
					}
					return d.body()
				}

				// The consumer never waits on the empty shard, whichever one that is.
				for i, shard := range []*sender{toA, toB, toB, toA} {
					shard.put(number(i))
					if got := next(); got != fmt.Sprint(i) {
						t.Fatalf("got message %q, want %d", got, i)
					}
				}

				messages := numbered(10)
				toA.put(messages[:5]...)
				toB.put(messages[5:]...)
				var got []string
				for range messages {
					got = append(got, next())
				}
				if slices.Sort(got); !slices.Equal(got, numbers(0, 10)) {
					t.Errorf("got %q, want each message of both shards once", got)
				}
				a.agent(t).await("queue", queue, attributes{"msgDepth": 0})
				b.agent(t).await("queue", queue, attributes{"msgDepth": 0})
			})
		}
	}
}

func TestQueueNameWithLeadingSlash(t *testing.T) {
	t.Parallel()
	const queue = "/queues/orders"
	host := interior(t, "A", queueSection(queue))
	direct := host.listen(attributes{"role": "broker"})
	second := interior(t, "B").join(host)
	start(host, second)
	awaitQueue(t, second.clients, queue)
	for place, port := range map[string]int{"same-router": host.clients, "second-router": second.clients, "broker-listener": direct} {
		forEachSenderKind(t, place+"/", func(t *testing.T, kind senderKind) {
			s, manager := dial(t, port).session(), host.agent(t)
			s.sender(kind, queue).put(text("order"))
			manager.await("queue", queue, attributes{"msgDepth": 1})
			accept(s.receiver(queue).expectOnly("order")...)
			manager.await("queue", queue, attributes{"msgDepth": 0})
		})
	}
}

// TestQueueNameIsNoPattern checks that a name with a wildcard character is either refused or taken literally.
func TestQueueNameIsNoPattern(t *testing.T) {
	t.Parallel()
	host := interior(t, "A", queueSection("existing"))
	second := interior(t, "B").join(host)
	start(host, second)
	awaitQueue(t, second.clients, "existing")
	manager := host.agent(t)
	for queue, match := range map[string]string{"wild.*": "wild.card", "any.#": "any.thing.else"} {
		if _, err := manager.call("CREATE", "queue", queue, nil); err == nil {
			awaitQueue(t, second.clients, queue)
		} else if !strings.Contains(err.Error(), "status 400") {
			t.Errorf("%v; want success or status 400", err)
		}
		s := second.connect(t)
		service := s.receiver(match)
		expectNothingDelivered(reach(s, named, service), service)
	}
	for _, row := range host.query(t, "queue", "name") {
		manager.await("queue", fmt.Sprint(row["name"]), attributes{"producerCount": 0, "consumerCount": 0})
	}
}

func TestRouterAndBrokerAgreeOnTemplatePrefixes(t *testing.T) {
	t.Parallel()
	r := standalone(t, section("queueTemplate", attributes{"prefix": "orders"}))
	direct := r.listen(attributes{"role": "broker"})
	start(r)
	awaitQueue(t, r.clients, "orders.probe")
	atBroker, atRouter := dial(t, direct).session(), r.connect(t)
	for _, stem := range []string{"orders.", "orders/", "/orders/", "orders-", "orders"} {
		// Each attempt uses a new name, so that it does not find the queue of an earlier one.
		covered := atBroker.sender(anonymous, stem+"direct").send(text("m")).outcome().code == amqp.CodeAccepted
		routed := atRouter.sender(anonymous, stem+"anonymous").send(text("m")).outcome()
		if (routed.code == amqp.CodeAccepted) != covered {
			t.Errorf("%q: stored at the broker listener: %v; outcome at the normal listener: %v", stem+"...", covered, routed)
		} else if covered {
			atRouter.sender(named, stem+"named").put(text("m"))
			atBroker.receiver(stem + "named").expectOnly("m")
			atBroker.receiver(stem + "anonymous").expectOnly("m")
			atRouter.receiver(stem + "direct").expectOnly("m")
		}
	}
}
