package delivery

import (
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file are about RT E14a and QUEUE 7.9.

func TestAttachIsHonouredOrRefused(t *testing.T) {
	t.Parallel()
	source := func(change func(*amqp.Source)) LinkOption { return func(a *amqp.Attach) { change(a.Source) } }
	topic, queue, selector := WithCapability("topic"), WithCapability("queue"), WithSelector("a = 1")
	copies := source(func(s *amqp.Source) { s.DistributionMode = "copy" })
	durable := source(func(s *amqp.Source) { s.Durable = amqp.Some[uint32](2) })
	lasting := source(func(s *amqp.Source) { s.ExpiryPolicy = "never" })
	noLocal := WithFilters(amqp.MapEntry{Key: amqp.Symbol("no-local"), Value: amqp.Described{Descriptor: amqp.Symbol("apache.org:no-local-filter:list"), Value: amqp.List{}}})
	const ok, needsQueue, needsTopic, needsMulticast, isQueue, route = "", "add a queue section", "add a topic section", "distribution: multicast", "is a queue", "linkRoute"
	names := []string{"plain", "balanced", "multicast", "waypoint", "queue", "topic"}
	rows := map[string]struct {
		options []LinkOption
		want    [6]string // by names
	}{
		"plain receiver":           {nil, [6]string{}},
		"durable queue receiver":   {[]LinkOption{durable}, [6]string{ok, ok, needsTopic, ok, ok, ok}},
		"selector":                 {[]LinkOption{queue, selector}, [6]string{needsQueue, needsQueue, needsTopic, route, ok, ok}},
		"blank selector":           {[]LinkOption{WithSelector(" ")}, [6]string{}},
		"JMS browser":              {[]LinkOption{queue, copies}, [6]string{needsQueue, needsQueue, needsQueue, route, ok, ok}},
		"copy mode":                {[]LinkOption{copies}, [6]string{needsQueue, needsQueue, ok, route, ok, ok}},
		"subscriber":               {[]LinkOption{topic}, [6]string{ok, needsMulticast, ok, needsMulticast, isQueue, ok}},
		"subscriber with selector": {[]LinkOption{topic, selector}, [6]string{needsTopic, needsQueue, needsTopic, route, isQueue, ok}},
		"noLocal":                  {[]LinkOption{noLocal}, [6]string{needsTopic, needsTopic, needsTopic, route, isQueue, ok}},
		"JMS durable subscriber":   {[]LinkOption{topic, durable, lasting}, [6]string{needsTopic, needsTopic, needsTopic, route, isQueue, ok}},
		"other durable subscriber": {[]LinkOption{durable, lasting}, [6]string{needsTopic, needsTopic, needsTopic, ok, ok, ok}},
		"shared subscriber":        {[]LinkOption{SharedSubscriber("s", false)}, [6]string{needsTopic, needsTopic, needsTopic, route, isQueue, ok}},
	}
	addresses := Section("address", Attributes{"prefix": "balanced"}) + Section("address", Attributes{"prefix": "multicast", "distribution": "multicast"}) + WaypointSection("waypoint")
	for network, broker := range map[string]string{"without a broker": "", "with a broker": QueueSection("queue") + TopicSection("topic")} {
		for name, row := range rows {
			Simulated(t, name+" "+network, func(t *Simulation) {
				r := Standalone(t, addresses, broker)
				Start(r)
				for i, address := range names {
					if broker == "" && i >= 4 {
						break
					}
					if l := r.Connect(t).Receiver(address, row.options...); row.want[i] == ok {
						l.ExpectUsable()
					} else {
						t.ExpectError(l.ExpectRefusal(), row.want[i])
					}
				}
			})
		}
	}
}

func TestClientsCannotUseOneUnconfiguredNameAsAQueueAndATopic(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t)
		Start(r)
		s, topic, queue := r.Connect(t), WithCapability("topic"), WithCapability("queue")
		s.Receiver("jobs", queue).ExpectUsable()
		s.Receiver("jobs", topic).ExpectRefusalWith(amqp.ErrCondNotAllowed, "both as a queue and as a topic")
		s.Sender(Named, "jobs", topic).ExpectRefusalWith(amqp.ErrCondNotAllowed, "both as a queue and as a topic")
		s.Receiver("news", topic).ExpectUsable()
		s.Receiver("news", queue).ExpectRefusalWith(amqp.ErrCondNotAllowed, "both as a queue and as a topic")
	})
}

func TestSubscriberIsDetachedWhenItsAddressBecomesAQueue(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t)
		Start(r)
		l := r.Connect(t).Receiver("news", WithCapability("topic"))
		l.ExpectUsable()
		r.Agent(t).MustCreate("queue", "news", nil)
		l.ExpectDetach(amqp.ErrCondNotAllowed)
	})
}
