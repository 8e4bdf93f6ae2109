package delivery

import (
	"testing"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

func TestLastValues(t *testing.T) {
	t.Parallel()
	deploy := func(t *Simulation, settings Attributes) *Router {
		settings["name"] = "q"
		r := Standalone(t, StoreSection(t), Section("queue", settings), Section("queue", Attributes{"name": "work", "deadLetterAddress": "q"}))
		Start(r)
		return r
	}
	Simulated(t, "the key changes", func(t *Simulation) {
		r := deploy(t, Attributes{})
		producer, manager := r.Connect(t).Sender(Named, "q"), r.Agent(t)
		producer.Put(Quotes("a1", "b1", "a2", "a3")...)
		if _, err := manager.Update("queue", "q", Attributes{"lastValueKey": "symbol", "ifEmpty": false}); err != nil {
			t.Fatal(err)
		}
		manager.Await("queue", "q", Attributes{"msgDepth": 2, "discardsReplaced": 2, "flowStopSize": 0})
		producer.Put(Quotes("b2")...)
		manager.ChangeQueue("q", "lastValueKey", "")
		producer.Put(Quotes("b3")...)
		r.Connect(t).Receiver("q").ExpectOnly("a3", "b2", "b3")
	})
	Simulated(t, "a transient message replaces a stored one", func(t *Simulation) {
		r := deploy(t, Attributes{"lastValueKey": "symbol"})
		producer, transient := r.Connect(t).Sender(Named, "q"), Quotes("a2")[0]
		transient.Header = nil
		producer.Put(Quotes("a1", "b1")...)
		producer.Put(transient)
		r.Process.Kill()
		Start(r)
		r.Connect(t).Receiver("q").ExpectOnly("b1", "a2")
	})
	Simulated(t, "delayed messages", func(t *Simulation) {
		r := deploy(t, Attributes{"lastValueKey": "symbol"})
		messages := Quotes("a1", "a2", "b1", "b2")
		for _, m := range messages[1:3] {
			m.MessageAnnotations = amqp.Map{{Key: amqp.Symbol("x-opt-delivery-delay"), Value: int64(5000)}}
		}
		r.Connect(t).Sender(Named, "q").Put(messages...)
		consumer := r.Connect(t).Receiver("q")
		Accept(consumer.ExpectOnly("b2")...)
		Accept(consumer.Fetch("a2"))
		r.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0, "scheduledCount": 0})
	})
	Simulated(t, "dead letters and moved messages", func(t *Simulation) {
		r := deploy(t, Attributes{"lastValueKey": "symbol", "maxCount": 2})
		r.Connect(t).Sender(Named, "q").Put(Quotes("a1", "b1")...)
		r.Connect(t).Sender(Named, "work").Put(Quotes("a2", "b2")...)
		r.Connect(t).Receiver("work").Fetch("a2").Settle(StateRejected)
		r.Agent(t).Await("queue", "work", Attributes{"msgDepth": 1})
		r.Agent(t).Must("MOVE", "queue", "work", Attributes{"to": "q", "ifEmpty": false})
		r.Connect(t).Receiver("q").ExpectOnly("a2", "b2")
	})
	Simulated(t, "a replaced message is acknowledged in a transaction", func(t *Simulation) {
		r := deploy(t, Attributes{"lastValueKey": "symbol"})
		s := r.Connect(t)
		producer, consumer, control := s.Sender(Named, "q"), s.Receiver("q"), s.Controller()
		producer.Put(Quotes("a1")...)
		x := control.Declare()
		x.Acknowledge(consumer.Fetch("a1"))
		producer.Put(Quotes("a2")...)
		x.Commit()
		x = control.Declare()
		x.Acknowledge(consumer.Fetch("a2"))
		producer.Put(Quotes("a3")...)
		x.Rollback()
		consumer.ExpectOnly("a3")
	})
	Simulated(t, "a full subscription misses a transaction", func(t *Simulation) {
		r := Standalone(t, Section("topic", Attributes{"name": "t", "maxCount": 3, "slowSubscriberPolicy": "drop", "lastValueKey": "symbol"}),
			Section("subscription", Attributes{"name": "t::slow"}))
		Start(r)
		s := r.Connect(t)
		producer := s.Sender(Named, "t")
		producer.Put(Quotes("a1", "b1")...)
		healthy := s.Receiver("t")
		healthy.ExpectAttached()
		x := s.Controller().Declare()
		x.Post(producer, Quotes("c1", "d1")...)
		x.Commit()
		healthy.ExpectOnly("c1", "d1")
	})
	Simulated(t, "encodings", func(t *Simulation) {
		r := deploy(t, Attributes{"lastValueKey": "symbol"})
		producer := r.Connect(t).Sender(Named, "q")
		for i, value := range []any{"7", amqp.Symbol("7"), int32(7), uint64(7), nil, nil} {
			m := Number(i)
			m.ApplicationProperties = amqp.Map{{Key: "symbol", Value: value}}
			producer.Put(m)
		}
		r.Connect(t).Receiver("q").ExpectOnly("1", "3", "4", "5")
	})
}
