package matrix

import (
	"fmt"
	"reflect"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
)

var conformanceFeatures = []feature{
	{name: "negated-selector", run: negatedSelectorSkipsOtherTypes},
	{name: "answer-lifetime", run: answerStatesLifetime, noSender: true},
	{name: "answer-dynamic-source", run: dynamicSourceIsQueueIfConfirmed, noSender: true},
	{name: "answer-dynamic-filter", run: filterIsAppliedOrRefused, noSender: true},
	{name: "routing-error", run: routingErrorReachesAnonymousSender, noSender: true},
	{name: "deleted-temporary-queue", run: replyToDeletedQueueIsRejected, noSender: true},
	{name: "txn-without-rejected", run: controllerWithoutRejectedIsDetached, noSender: true},
	{name: "txn-acquisition", run: acquisitionIsRefused},
	{name: "topic-txn-acquisition", topic: true, run: refusedAcquisitionKeepsSubscription},
}

func withOutcomes(outcomes ...amqp.Symbol) LinkOption {
	return func(a *amqp.Attach) { a.Source.Outcomes = Symbols(outcomes...) }
}

func negatedSelectorSkipsOtherTypes(c *cell) {
	producer := c.producer()
	consumer := c.consumer(WithSelector("p NOT IN ('a') OR q NOT BETWEEN 15 AND 19 OR p NOT LIKE 'a' OR q = 17.1F"))
	c.ready()
	with := func(body, name string, value any) *amqp.Message {
		m := Text(body)
		m.ApplicationProperties = amqp.Map{{Key: name, Value: value}}
		return m
	}
	producer.Put(with("number", "p", int32(7)), with("string", "q", "17"), with("other", "p", "c"), with("float", "q", float32(17.1)))
	consumer.ExpectOnly("other", "float")
}

func lifetimePolicy(code uint64) amqp.MapEntry {
	return amqp.MapEntry{Key: amqp.Symbol("lifetime-policy"), Value: amqp.Described{Descriptor: code, Value: amqp.List{}}}
}

// answerStatesLifetime asks for a queue that outlives its link. The answer must say whether it does.
func answerStatesLifetime(c *cell) {
	c.ready()
	owner := c.connect()
	creator := owner.Sender(Named, "a temporary queue", func(a *amqp.Attach) {
		asked := amqp.Map{lifetimePolicy(amqp.CodeDeleteOnNoLinksOrMessages), {Key: amqp.Symbol("colour"), Value: "red"}}
		a.Target = &amqp.Target{Dynamic: true, Capabilities: Symbols("temporary-queue"), DynamicNodeProperties: amqp.AppendValue(nil, asked)}
	})
	creator.ExpectAttached()
	target := creator.Answer.Target
	creator.Put(Text("kept"))
	creator.Detach()
	states := func(code uint64) bool {
		got, _ := target.DynamicNodeProperties.Value()
		want, _ := amqp.Raw(amqp.AppendValue(nil, amqp.Map{lifetimePolicy(code)})).Value()
		return reflect.DeepEqual(got, want)
	}
	switch {
	case states(amqp.CodeDeleteOnNoLinksOrMessages):
		owner.Receiver(target.Address.V).Fetch("kept")
	case states(amqp.CodeDeleteOnClose):
		c.awaitGone(target.Address.V)
	default:
		c.Errorf("the answer has the node properties %x, want only the lifetime policy in force", target.DynamicNodeProperties)
	}
}

func dynamicSourceIsQueueIfConfirmed(c *cell) {
	c.ready()
	consumer := c.connect().Receiver("", func(a *amqp.Attach) {
		a.Source = &amqp.Source{Dynamic: true, Capabilities: Symbols("temporary-queue")}
	})
	consumer.ExpectAttached()
	if source := consumer.Answer.Source; source.Capabilities.HasSymbol("temporary-queue") {
		c.connect().Sender(Named, source.Address.V).Put(Text("stored")) // The consumer has no credit.
		consumer.Fetch("stored")
	}
}

// filterIsAppliedOrRefused uses a dynamic source, which is a queue only on a listener of role broker.
func filterIsAppliedOrRefused(c *cell) {
	c.consumer()
	c.ready()
	consumer := c.connect().Receiver("", func(a *amqp.Attach) { a.Source = &amqp.Source{Dynamic: true} }, WithSelector("n = 1"))
	if consumer.Refused() {
		consumer.ExpectRefusalWith(amqp.ErrCondNotImplemented, "a selector needs")
		return
	}
	consumer.Grant(1)
	source := consumer.Answer.Source
	producer := c.connect().Sender(Named, source.Address.V)
	producer.Send(Number(0))
	producer.Send(Number(1))
	consumer.Expect("1")
}

func routingErrorReachesAnonymousSender(c *cell) {
	consumer := c.consumer()
	c.ready()
	const accepted, rejected = "amqp:accepted:list", "amqp:rejected:list"
	for _, tc := range []struct {
		name     string
		size     int
		outcome  amqp.Symbol
		options  []SendOption
		detaches bool
	}{
		{"settled", 1, rejected, []SendOption{Presettled}, true},
		{"settled and long", 300_000, rejected, []SendOption{Presettled}, true},
		{"rejected is not supported", 1, accepted, nil, true},
		{"long, and rejected is not supported", 300_000, accepted, nil, true},
		{"rejected is supported", 1, rejected, nil, false},
	} {
		producer := c.connect().Sender(Anonymous, c.queue, withOutcomes(accepted, tc.outcome))
		producer.Send(Text(tc.name), Presettled)
		d := &Delivery{Link: producer.Link, Payload: Text(LargeBody(tc.size)).Append(nil)} // It has no address.
		for _, option := range tc.options {
			option(d)
		}
		d.Finish()
		var err *amqp.Error
		if tc.detaches {
			err = producer.ExpectFailure(amqp.ErrCondPreconditionFailed)
			if Locked(producer.Conn, d.Answered) {
				c.Errorf("%s: the message has an outcome", tc.name)
			}
		} else {
			d.ExpectOutcome(amqp.CodeRejected)
			err, _ = amqp.DecodeRejected(d.PeerState)
		}
		want := amqp.Map{{Key: amqp.Symbol("delivery-tag"), Value: fmt.Append(nil, d.ID)}}
		if info, _ := err.Info.Value(); !reflect.DeepEqual(info, want) {
			c.Errorf("%s: the error has the info %v, want %v", tc.name, info, want)
		}
		Accept(consumer.Fetch(tc.name))
	}

	// The client has not seen the detach when it sends the second message.
	producer := c.connect().Sender(Anonymous, c.queue)
	producer.AwaitCredit()
	producer.Conn.Batch(func() {
		for _, m := range []*amqp.Message{Text("nowhere"), Addressed(Text("behind"), c.queue)} {
			d := &Delivery{Link: producer.Link, Payload: m.Append(nil)}
			Presettled(d)
			d.Finish()
		}
	})
	Accept(consumer.Fetch("behind"))
}

// replyToDeletedQueueIsRejected also checks that a requester who has left does not end the link of a service.
func replyToDeletedQueueIsRejected(c *cell) {
	c.ready()
	owner := c.connect()
	address := owner.Temporary("temporary-queue")
	owner.Conn.Close()
	c.awaitGone(address)
	service := c.connect().Sender(Anonymous, address)
	service.Send(Text("settled"), Presettled)
	if got := service.Send(Text("unsettled")).Outcome(); !got.RejectedWith(amqp.ErrCondNotFound) {
		c.Errorf("outcome %v, want rejected with %s", got, amqp.ErrCondNotFound)
	}
}

func controllerWithoutRejectedIsDetached(c *cell) {
	c.consumer()
	c.ready()
	control := &Controller{Sender: c.connect().Sender(Named, "the coordinator", withOutcomes("amqp:accepted:list"), func(a *amqp.Attach) {
		a.Target, a.Coordinator = nil, &amqp.Coordinator{}
	})}
	x := control.Declare()
	x.Commit()
	again := control.Send(Command(amqp.CodeDischarge, x.ID, false))
	control.ExpectFailure(CondUnknownID)
	if Locked(control.Conn, again.Answered) {
		c.Error("the discharge has an outcome")
	}
}

func acquisitionIsRefused(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.Put(Text("waiting"))
	s := consumer.Session
	x := s.Controller().Declare()
	var pipelined *Link
	s.Conn.Do(func() {
		x.Acquire(consumer.Link)
		pipelined = s.SendAttach(c.queue, &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(c.queue)}, Target: &amqp.Target{}})
		x.Acquire(pipelined)
	})
	consumer.ExpectFailure(amqp.ErrCondNotImplemented)
	pipelined.ExpectFailure(amqp.ErrCondNotImplemented)
	c.awaitStats(c.queue, Attributes{"consumerCount": 0})
	s.Receiver(c.queue).ExpectOnly("waiting")
}

func refusedAcquisitionKeepsSubscription(c *cell) {
	producer := c.producer()
	s := c.connectAs(c.private("client"))
	consumer := c.receiverOn(s, c.queue, DurableSubscriber("kept"))
	c.ready()
	producer.Put(Durable("waiting"))
	x := s.Controller().Declare()
	s.Conn.Do(func() { x.Acquire(consumer.Link) })
	consumer.ExpectFailure(amqp.ErrCondNotImplemented)
	consumer.SendDetach()
	c.awaitSubscriptions(Attributes{"consumerCount": 0})
	s.Receiver(c.queue, DurableSubscriber("kept")).ExpectOnly("waiting")
}
