package queues

import (
	"fmt"
	"slices"
	"testing"

	"qdrouter/amqp"
)

func TestBrokerListenerHonoursItsSettings(t *testing.T) {
	t.Parallel()
	r := standalone(t, queueSection("q"))
	limited := r.listen(attributes{"role": "broker", "maxFrameSize": 1024, "maxSessions": 2, "linkCapacity": 5})
	impatient := r.listen(attributes{"role": "broker", "idleTimeoutSeconds": 2})
	start(r)

	t.Run("limits", func(t *testing.T) {
		c := dial(t, limited)
		if open := c.peerOpen; open.MaxFrameSize.V != 1024 || open.ChannelMax.V != 1 {
			t.Errorf("the open has max-frame-size %d and channel-max %d, want 1024 and 1", open.MaxFrameSize.V, open.ChannelMax.V)
		}
		producer := c.session().sender(named, "q")
		producer.awaitCredit()
		if credit := locked(c, producer.credit); credit != 5 {
			t.Errorf("the sender has credit %d, want the linkCapacity of 5", credit)
		}
	})
	t.Run("management", func(t *testing.T) {
		c := dial(t, limited)
		c.session()
		rows := r.query(t, "connection", "container")
		if !slices.ContainsFunc(rows, func(row attributes) bool { return row["container"] == c.container }) {
			t.Errorf("the connections are %v, want %q among them", rows, c.container)
		}
	})
	t.Run("idle-timeout", func(t *testing.T) {
		c := dial(t, impatient)
		if timeout := c.peerOpen.IdleTimeout.V; timeout == 0 || timeout > 2000 {
			t.Errorf("the open has idle-time-out %d ms, want 1 to 2000", timeout)
		}
		s := c.session()
		s.sender(named, "q").put(text("held"))
		s.receiver("q").fetch("held")
		c.do(func() { c.silent = true })
		c.await("the broker to close the silent connection", func() bool { return c.peerClose != nil || c.err != nil })
		expectDeliveryCount(dial(t, limited).session().receiver("q").fetch("held"), 1)
	})
}

func TestSenderToOrdinaryAddressGetsSettledMode(t *testing.T) {
	t.Parallel()
	r := standalone(t)
	start(r)
	forEachSenderKind(t, "", func(t *testing.T, kind senderKind) {
		s := r.connect(t)
		service := s.receiver("service." + string(kind))
		service.grant(1)
		client := s.sender(kind, service.address, withSenderSettleMode(amqp.SndSettleModeSettled))
		expectSenderSettleMode(client.link, amqp.SndSettleModeSettled)
		client.send(text("settled"), presettled)
		service.expect("settled")
	})
}

func TestQueueWithoutClientsHasNoProducersOrConsumers(t *testing.T) {
	t.Parallel()
	r := standalone(t, queueSection("unused"), queueSection("used"))
	start(r)
	awaitQueue(t, r.clients, "used") // The router has connected to its broker.
	r.agent(t).await("queue", "unused", attributes{"producerCount": 0, "consumerCount": 0})
}

func TestStalledConsumerBlocksNoOtherQueue(t *testing.T) {
	t.Parallel()
	for name, deploy := range map[string]func(*testing.T, []string) deployment{"same-router": sameRouter, "second-router": secondRouter} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			port := deploy(t, []string{section("queueTemplate", attributes{"prefix": "t"})}).port
			awaitQueue(t, port, "t/probe")
			// With this many links, some would share a session with the stalled one if sessions were pooled.
			const queues = 70
			s := dial(t, port).session()
			var producers []*sender
			var consumers []*receiver
			for i := range queues {
				address := fmt.Sprint("t/q", i)
				consumer := dial(t, port).session().receiver(address)
				consumer.acceptAll()
				producers, consumers = append(producers, s.sender(named, address)), append(consumers, consumer)
			}

			// The message is larger than all buffers between the broker and the consumer.
			s.sender(named, "t/large").put(text(largeBody(40 << 20)))
			stalled := dial(t, port).sessionWithWindow(10).receiver("t/large")
			stalled.grant(1)
			stalled.await("the session window to close", func() bool { return stalled.session.incomingLeft == 0 })

			for round := range 30 { // The buffers fill up during the first rounds.
				for _, producer := range producers {
					producer.send(text(fmt.Sprint(round)), presettled)
				}
				for _, consumer := range consumers {
					consumer.expect(fmt.Sprint(round))
				}
			}
		})
	}
}
