package directory

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

func TestClientAttachedBeforeQueueExistsReachesIt(t *testing.T) {
	t.Parallel()
	host := Interior(t, "A", QueueSection("existing"))
	second := Interior(t, "B").Join(host)
	leaf := Edge(t, "E").Join(second)
	Start(host, second, leaf)
	AwaitQueue(t, leaf.Clients, "existing")
	for place, access := range map[string]*Router{"same-router": host, "second-router": second, "edge-router": leaf} {
		t.Run(place, func(t *testing.T) {
			queue := "late." + place
			producer := access.Connect(t).Sender(Named, queue)
			access.Connect(t).ExpectRefused(queue, "a selector needs one", WithSelector("n >= 7"))
			consumer := access.Connect(t).Receiver(queue)
			consumer.Grant(3)

			manager := host.Agent(t)
			manager.Must("CREATE", "queue", queue, nil)
			manager.Await("queue", queue, Attributes{"producerCount": 1, "consumerCount": 1})
			producer.Put(Numbered(10)...)
			Accept(consumer.Expect(Numbers(0, 3)...)...)
			manager.Await("queue", queue, Attributes{"msgDepth": 7, "unsettled": 0})
		})
	}
}

func TestConsumerOfShardedQueueGetsAllShards(t *testing.T) {
	t.Parallel()
	a := Interior(t, "A", QueueSection("only-a"))
	b := Interior(t, "B", QueueSection("only-b")).Join(a)
	third := Interior(t, "C").Join(a, b)
	leaf := Edge(t, "E").Join(third)
	places := map[string]*Router{"router-of-a-shard": a, "third-router": third, "edge-router": leaf}
	credits := []int{1, 100}
	queueName := func(place string, credit int) string { return fmt.Sprintf("%s.credit-%d", place, credit) }
	var shards []int // A broker listener reaches exactly one shard.
	for _, r := range []*Router{a, b} {
		shards = append(shards, r.Listen(Attributes{"role": "broker"}))
		for place := range places {
			for _, credit := range credits {
				r.Sections = append(r.Sections, QueueSection(queueName(place, credit)))
			}
		}
	}
	Start(a, b, third, leaf)
	AwaitQueue(t, leaf.Clients, "only-a")
	AwaitQueue(t, leaf.Clients, "only-b")

	for place, access := range places {
		for _, credit := range credits {
			queue := queueName(place, credit)
			t.Run(fmt.Sprintf("%s/credit-%d", place, credit), func(t *testing.T) {
				toA, toB := Dial(t, shards[0]).Session().Sender(Named, queue), Dial(t, shards[1]).Session().Sender(Named, queue)
				consumer := access.Connect(t).Receiver(queue)
				consumer.Grant(credit)
				next := func() string {
					t.Helper()
					d := consumer.Receive(1)[0]
					Accept(d)
					if credit == 1 {
						consumer.Grant(1)
					}
					return d.Body()
				}

				// The consumer never waits on the empty shard, whichever one that is.
				for i, shard := range []*Sender{toA, toB, toB, toA} {
					shard.Put(Number(i))
					if got := next(); got != fmt.Sprint(i) {
						t.Fatalf("got message %q, want %d", got, i)
					}
				}

				messages := Numbered(10)
				toA.Put(messages[:5]...)
				toB.Put(messages[5:]...)
				var got []string
				for range messages {
					got = append(got, next())
				}
				if slices.Sort(got); !slices.Equal(got, Numbers(0, 10)) {
					t.Errorf("got %q, want each message of both shards once", got)
				}
				a.Agent(t).Await("queue", queue, Attributes{"msgDepth": 0})
				b.Agent(t).Await("queue", queue, Attributes{"msgDepth": 0})
			})
		}
	}
}

func TestQueueNameWithLeadingSlash(t *testing.T) {
	t.Parallel()
	const queue = "/queues/orders"
	host := Interior(t, "A", QueueSection(queue))
	direct := host.Listen(Attributes{"role": "broker"})
	second := Interior(t, "B").Join(host)
	Start(host, second)
	AwaitQueue(t, second.Clients, queue)
	for place, port := range map[string]int{"same-router": host.Clients, "second-router": second.Clients, "broker-listener": direct} {
		ForEachSenderKind(t, place+"/", func(t *testing.T, kind SenderKind) {
			s, manager := Dial(t, port).Session(), host.Agent(t)
			s.Sender(kind, queue).Put(Text("order"))
			manager.Await("queue", queue, Attributes{"msgDepth": 1})
			Accept(s.Receiver(queue).ExpectOnly("order")...)
			manager.Await("queue", queue, Attributes{"msgDepth": 0})
		})
	}
}

// TestQueueNameIsNoPattern checks that a name with a wildcard character is either refused or taken literally.
func TestQueueNameIsNoPattern(t *testing.T) {
	t.Parallel()
	host := Interior(t, "A", QueueSection("existing"))
	second := Interior(t, "B").Join(host)
	Start(host, second)
	AwaitQueue(t, second.Clients, "existing")
	manager := host.Agent(t)
	for queue, match := range map[string]string{"wild.*": "wild.card", "any.#": "any.thing.else"} {
		if _, err := manager.Call("CREATE", "queue", queue, nil); err == nil {
			AwaitQueue(t, second.Clients, queue)
		} else if !strings.Contains(err.Error(), "status 400") {
			t.Errorf("%v; want success or status 400", err)
		}
		s := second.Connect(t)
		service := s.Receiver(match)
		ExpectNothingDelivered(Reach(s, Named, service), service)
	}
	for _, row := range host.Query(t, "queue", "name") {
		manager.Await("queue", fmt.Sprint(row["name"]), Attributes{"producerCount": 0, "consumerCount": 0})
	}
}

func TestRouterAndBrokerAgreeOnTemplatePrefixes(t *testing.T) {
	t.Parallel()
	r := Standalone(t, Section("queueTemplate", Attributes{"prefix": "orders"}))
	direct := r.Listen(Attributes{"role": "broker"})
	Start(r)
	AwaitQueue(t, r.Clients, "orders.probe")
	atBroker, atRouter := Dial(t, direct).Session(), r.Connect(t)
	for _, stem := range []string{"orders.", "orders/", "/orders/", "orders-", "orders"} {
		// Each attempt uses a new name, so that it does not find the queue of an earlier one.
		covered := atBroker.Sender(Anonymous, stem+"direct").Send(Text("m")).Outcome().Code == amqp.CodeAccepted
		routed := atRouter.Sender(Anonymous, stem+"anonymous").Send(Text("m")).Outcome()
		if (routed.Code == amqp.CodeAccepted) != covered {
			t.Errorf("%q: stored at the broker listener: %v; outcome at the normal listener: %v", stem+"...", covered, routed)
		} else if covered {
			atRouter.Sender(Named, stem+"named").Put(Text("m"))
			atBroker.Receiver(stem + "named").ExpectOnly("m")
			atBroker.Receiver(stem + "anonymous").ExpectOnly("m")
			atRouter.Receiver(stem + "direct").ExpectOnly("m")
		}
	}
}
