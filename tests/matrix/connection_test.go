package matrix

import (
	"fmt"
	"slices"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/testsize"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

func TestBrokerListenerHonoursItsSettings(t *testing.T) {
	t.Parallel()
	r := Standalone(t, QueueSection("q"))
	limited := r.Listen(Attributes{"role": "broker", "maxFrameSize": 1024, "maxSessions": 2, "linkCapacity": 5})
	impatient := r.Listen(Attributes{"role": "broker", "idleTimeoutSeconds": 2})
	Start(r)

	t.Run("limits", func(t *testing.T) {
		c := Dial(t, limited)
		if open := c.PeerOpen; open.MaxFrameSize.V != 1024 || open.ChannelMax.V != 1 {
			t.Errorf("the open has max-frame-size %d and channel-max %d, want 1024 and 1", open.MaxFrameSize.V, open.ChannelMax.V)
		}
		producer := c.Session().Sender(Named, "q")
		producer.AwaitCredit()
		if credit := Locked(c, producer.Credit); credit != 5 {
			t.Errorf("the sender has credit %d, want the linkCapacity of 5", credit)
		}
	})
	t.Run("management", func(t *testing.T) {
		c := Dial(t, limited)
		c.Session()
		rows := r.Query(t, "connection", "container")
		if !slices.ContainsFunc(rows, func(row Attributes) bool { return row["container"] == c.Container }) {
			t.Errorf("the connections are %v, want %q among them", rows, c.Container)
		}
	})
	t.Run("idle-timeout", func(t *testing.T) {
		c := Dial(t, impatient)
		if timeout := c.PeerOpen.IdleTimeout.V; timeout == 0 || timeout > 2000 {
			t.Errorf("the open has idle-time-out %d ms, want 1 to 2000", timeout)
		}
		s := c.Session()
		s.Sender(Named, "q").Put(Text("held"))
		s.Receiver("q").Fetch("held")
		c.Do(func() { c.Silent = true })
		c.Await("the broker to close the silent connection", func() bool { return c.PeerClose != nil || c.Err != nil })
		ExpectDeliveryCount(Dial(t, limited).Session().Receiver("q").Fetch("held"), 1)
	})
}

func TestSenderToOrdinaryAddressGetsSettledMode(t *testing.T) {
	t.Parallel()
	r := Standalone(t)
	Start(r)
	ForEachSenderKind(t, "", func(t *testing.T, kind SenderKind) {
		s := r.Connect(t)
		service := s.Receiver("service." + string(kind))
		service.Grant(1)
		client := s.Sender(kind, service.Address, WithSenderSettleMode(amqp.SndSettleModeSettled))
		ExpectSenderSettleMode(client.Link, amqp.SndSettleModeSettled)
		client.Send(Text("settled"), Presettled)
		service.Expect("settled")
	})
}

func TestQueueWithoutClientsHasNoProducersOrConsumers(t *testing.T) {
	t.Parallel()
	r := Standalone(t, QueueSection("unused"), QueueSection("used"))
	Start(r)
	AwaitQueue(t, r.Clients, "used") // The router has connected to its broker.
	r.Agent(t).Await("queue", "unused", Attributes{"producerCount": 0, "consumerCount": 0})
}

func TestStalledConsumerBlocksNoOtherQueue(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	for name, deploy := range map[string]func(*testing.T, []string) deployment{"same-router": sameRouter, "second-router": secondRouter} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			port := deploy(t, []string{Section("queueTemplate", Attributes{"prefix": "t"})}).port
			AwaitQueue(t, port, "t/probe")
			// With this many links, some would share a session with the stalled one if sessions were pooled.
			const queues = 70
			s := Dial(t, port).Session()
			var producers []*Sender
			var consumers []*Receiver
			for i := range queues {
				address := fmt.Sprint("t/q", i)
				consumer := Dial(t, port).Session().Receiver(address)
				consumer.AcceptAll()
				producers, consumers = append(producers, s.Sender(Named, address)), append(consumers, consumer)
			}

			// The message is larger than all buffers between the broker and the consumer.
			s.Sender(Named, "t/large").Put(Text(LargeBody(40 << 20)))
			stalled := Dial(t, port).SessionWithWindow(10).Receiver("t/large")
			stalled.Grant(1)
			stalled.Await("the session window to close", func() bool { return stalled.Session.IncomingLeft == 0 })

			for round := range 30 { // The buffers fill up during the first rounds.
				for _, producer := range producers {
					producer.Send(Text(fmt.Sprint(round)), Presettled)
				}
				for _, consumer := range consumers {
					consumer.Expect(fmt.Sprint(round))
				}
			}
		})
	}
}
