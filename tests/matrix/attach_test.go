package matrix

import (
	"reflect"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
)

func countsAreThoseOfClients(c *cell) {
	producers := []*Sender{c.producer(), c.producer(), c.producer()}
	consumers := []*Receiver{c.consumer(), c.consumer()}
	c.ready()
	expectCounts := func(senders, receivers int) {
		c.Helper()
		want := Attributes{"producerCount": senders, "consumerCount": receivers}
		if c.kind == Anonymous {
			want["producerCount"] = AtMost(senders) // An anonymous sender counts only while its router has a link to the queue for it.
		}
		c.awaitStats(c.queue, want)
	}
	for _, p := range producers {
		p.Put(Text("counted"))
	}
	expectCounts(3, 2)
	producers[0].Detach()
	consumers[0].Detach()
	expectCounts(2, 1)
	producers[1].Conn.Close()
	producers[2].Conn.Cut()
	consumers[1].Conn.Cut()
	expectCounts(0, 0)
}

func answerStatesFilterAndMode(c *cell) {
	selector := SelectorFilter("n > 1")
	unknown := amqp.MapEntry{Key: amqp.Symbol("unknown"), Value: amqp.Described{Descriptor: amqp.Symbol("example:unknown-filter"), Value: "x"}}
	check := func() {
		for _, tc := range []struct {
			name   string
			link   *Receiver
			filter amqp.Map
			mode   amqp.Symbol
		}{
			{"plain consumer", c.consumer(), nil, "move"},
			{"browser", c.consumer(Browsing), nil, "copy"},
			{"selector", c.consumer(WithFilters(selector)), amqp.Map{selector}, "move"},
			{"selector and unknown filter", c.consumer(WithFilters(unknown, selector)), amqp.Map{selector}, "move"},
			{"unknown filter", c.consumer(WithFilters(unknown)), nil, "move"},
		} {
			source := tc.link.Answer.Source
			if source == nil {
				c.Fatalf("%s: refused with %v", tc.name, tc.link.ExpectRefusal())
			}
			value, _ := source.Filter.Value()
			if filter, _ := value.(amqp.Map); len(filter)+len(tc.filter) > 0 && !reflect.DeepEqual(filter, tc.filter) {
				c.Errorf("%s: the answer has filter %v, want %v", tc.name, filter, tc.filter)
			}
			if source.DistributionMode != tc.mode {
				c.Errorf("%s: the answer has distribution-mode %q, want %q", tc.name, source.DistributionMode, tc.mode)
			}
			if source.Address.V != c.queue {
				c.Errorf("%s: the answer has address %q, want %q", tc.name, source.Address.V, c.queue)
			}
		}
	}
	check()
	c.ready()
	check()
}

// answerPromisesNoUnsupportedTerminus asks for a durable shared subscription, which a queue does not provide.
func answerPromisesNoUnsupportedTerminus(c *cell) {
	c.consumer()
	c.ready()
	const unsettledState = 2 // terminus-durability
	capabilities := amqp.AppendValue(nil, []amqp.Symbol{"topic", "shared"})
	check := func(terminus string, durability amqp.Opt[uint32], expiry amqp.Symbol, offered amqp.Raw) {
		c.Helper()
		if durability.V != 0 || expiry == amqp.ExpiryNever || offered.HasSymbol("topic") || offered.HasSymbol("shared") {
			c.Errorf("the answer's %s has durable %d, expiry-policy %q and capabilities %v; want none of what was asked",
				terminus, durability.V, expiry, offered.Symbols())
		}
	}

	consumer := c.consumer(func(a *amqp.Attach) {
		a.Source.Durable, a.Source.ExpiryPolicy, a.Source.Capabilities = amqp.Some[uint32](unsettledState), amqp.ExpiryNever, capabilities
	})
	if source := consumer.Answer.Source; source != nil {
		check("source", source.Durable, source.ExpiryPolicy, source.Capabilities)
	} else {
		consumer.ExpectRefusal()
	}

	producer := c.producer(func(a *amqp.Attach) {
		a.Target.Durable, a.Target.ExpiryPolicy, a.Target.Capabilities = amqp.Some[uint32](unsettledState), amqp.ExpiryNever, capabilities
	})
	if target := producer.Answer.Target; target != nil {
		check("target", target.Durable, target.ExpiryPolicy, target.Capabilities)
	} else {
		producer.ExpectRefusal()
	}
}

func senderSettleModesAreInForce(c *cell) {
	settled := c.producer(WithSenderSettleMode(amqp.SndSettleModeSettled))
	unsettled := c.producer(WithSenderSettleMode(amqp.SndSettleModeUnsettled), WithReceiverSettleMode(amqp.RcvSettleModeSecond))
	consumer := c.consumer()
	c.ready()
	ExpectSenderSettleMode(settled.Link, amqp.SndSettleModeSettled)
	settled.Send(Text("settled"), Presettled)
	consumer.Fetch("settled")

	if c.kind == Named { // An anonymous link is not an attach to a queue, so the router may answer mixed.
		ExpectSenderSettleMode(unsettled.Link, amqp.SndSettleModeUnsettled)
	}
	d := unsettled.Send(Text("unsettled"))
	d.ExpectOutcome(amqp.CodeAccepted)
	if unsettled.Answer.RcvSettleMode.V == amqp.RcvSettleModeFirst {
		d.AwaitSettlement()
	} else if d.SettledByPeer() {
		c.Error("the answer has rcv-settle-mode second, but the peer settled first")
	}
	consumer.Fetch("unsettled")
}

func consumerSettleModesAreInForce(c *cell) {
	producer := c.producer()
	atMostOnce := c.consumer(WithSenderSettleMode(amqp.SndSettleModeSettled))
	settlesSecond := c.consumer(WithSenderSettleMode(amqp.SndSettleModeUnsettled), WithReceiverSettleMode(amqp.RcvSettleModeSecond))
	c.ready()
	producer.Put(Numbered(2)...)

	ExpectSenderSettleMode(atMostOnce.Link, amqp.SndSettleModeSettled)
	if !atMostOnce.Fetch("0").SettledByPeer() {
		c.Error("a delivery in snd-settle-mode settled arrived unsettled")
	}
	c.awaitStats(c.queue, Attributes{"msgDepth": 1, "unsettled": 0})

	ExpectSenderSettleMode(settlesSecond.Link, amqp.SndSettleModeUnsettled)
	d := settlesSecond.Fetch("1")
	if d.SettledByPeer() {
		c.Error("a delivery in snd-settle-mode unsettled arrived settled")
	}
	d.Update(amqp.StateAccepted)
	d.AwaitSettlement()
	c.awaitStats(c.queue, Attributes{"msgDepth": 0})
}
