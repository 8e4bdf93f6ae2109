package queues

import (
	"reflect"

	"qdrouter/amqp"
)

func countsAreThoseOfClients(c *cell) {
	producers := []*sender{c.producer(), c.producer(), c.producer()}
	consumers := []*receiver{c.consumer(), c.consumer()}
	c.ready()
	expectCounts := func(senders, receivers int) {
		c.Helper()
		want := attributes{"producerCount": senders, "consumerCount": receivers}
		if c.kind == anonymous {
			want["producerCount"] = atMost(senders) // An anonymous sender counts only while its router has a link to the queue for it.
		}
		c.awaitStats(c.queue, want)
	}
	for _, p := range producers {
		p.put(text("counted"))
	}
	expectCounts(3, 2)
	producers[0].detach()
	consumers[0].detach()
	expectCounts(2, 1)
	producers[1].conn.close()
	producers[2].conn.cut()
	consumers[1].conn.cut()
	expectCounts(0, 0)
}

func answerStatesFilterAndMode(c *cell) {
	selector := selectorFilter("n > 1")
	unknown := amqp.MapEntry{Key: amqp.Symbol("unknown"), Value: amqp.Described{Descriptor: amqp.Symbol("example:unknown-filter"), Value: "x"}}
	check := func() {
		for _, tc := range []struct {
			name   string
			link   *receiver
			filter amqp.Map
			mode   amqp.Symbol
		}{
			{"plain consumer", c.consumer(), nil, "move"},
			{"browser", c.consumer(browsing), nil, "copy"},
			{"selector", c.consumer(withFilters(selector)), amqp.Map{selector}, "move"},
			{"selector and unknown filter", c.consumer(withFilters(unknown, selector)), amqp.Map{selector}, "move"},
			{"unknown filter", c.consumer(withFilters(unknown)), nil, "move"},
		} {
			source := tc.link.answer.Source
			if source == nil {
				c.Fatalf("%s: refused with %v", tc.name, tc.link.expectRefusal())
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
	if source := consumer.answer.Source; source != nil {
		check("source", source.Durable, source.ExpiryPolicy, source.Capabilities)
	} else {
		consumer.expectRefusal()
	}

	producer := c.producer(func(a *amqp.Attach) {
		a.Target.Durable, a.Target.ExpiryPolicy, a.Target.Capabilities = amqp.Some[uint32](unsettledState), amqp.ExpiryNever, capabilities
	})
	if target := producer.answer.Target; target != nil {
		check("target", target.Durable, target.ExpiryPolicy, target.Capabilities)
	} else {
		producer.expectRefusal()
	}
}

func expectSenderSettleMode(l *link, want uint8) {
	l.t.Helper()
	if got := l.answer.SndSettleMode.Or(amqp.SndSettleModeMixed); got != want {
		l.t.Errorf("%s for %q: the answer has snd-settle-mode %d, want %d", l.role, l.address, got, want)
	}
}

func senderSettleModesAreInForce(c *cell) {
	settled := c.producer(withSenderSettleMode(amqp.SndSettleModeSettled))
	unsettled := c.producer(withSenderSettleMode(amqp.SndSettleModeUnsettled), withReceiverSettleMode(amqp.RcvSettleModeSecond))
	consumer := c.consumer()
	c.ready()
	expectSenderSettleMode(settled.link, amqp.SndSettleModeSettled)
	settled.send(text("settled"), presettled)
	consumer.fetch("settled")

	if c.kind == named { // An anonymous link is not an attach to a queue, so the router may answer mixed.
		expectSenderSettleMode(unsettled.link, amqp.SndSettleModeUnsettled)
	}
	d := unsettled.send(text("unsettled"))
	d.expectOutcome(amqp.CodeAccepted)
	if unsettled.answer.RcvSettleMode.V == amqp.RcvSettleModeFirst {
		d.awaitSettlement()
	} else if d.settledByPeer() {
		c.Error("the answer has rcv-settle-mode second, but the peer settled first")
	}
	consumer.fetch("unsettled")
}

func consumerSettleModesAreInForce(c *cell) {
	producer := c.producer()
	atMostOnce := c.consumer(withSenderSettleMode(amqp.SndSettleModeSettled))
	settlesSecond := c.consumer(withSenderSettleMode(amqp.SndSettleModeUnsettled), withReceiverSettleMode(amqp.RcvSettleModeSecond))
	c.ready()
	producer.put(numbered(2)...)

	expectSenderSettleMode(atMostOnce.link, amqp.SndSettleModeSettled)
	if !atMostOnce.fetch("0").settledByPeer() {
		c.Error("a delivery in snd-settle-mode settled arrived unsettled")
	}
	c.awaitStats(c.queue, attributes{"msgDepth": 1, "unsettled": 0})

	expectSenderSettleMode(settlesSecond.link, amqp.SndSettleModeUnsettled)
	d := settlesSecond.fetch("1")
	if d.settledByPeer() {
		c.Error("a delivery in snd-settle-mode unsettled arrived settled")
	}
	d.update(amqp.StateAccepted)
	d.awaitSettlement()
	c.awaitStats(c.queue, attributes{"msgDepth": 0})
}
