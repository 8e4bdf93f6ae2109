package broker_test

import (
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

func expiringMessage(ttl uint32, at int64) []byte {
	return (&amqp.Message{
		Header:             &amqp.Header{Durable: true, TTL: amqp.Opt[uint32]{V: ttl, Set: ttl > 0}},
		MessageAnnotations: amqp.Map{{Key: amqp.Symbol("x-kept"), Value: true}},
		Properties:         &amqp.Properties{Subject: amqp.Some("before"), AbsoluteExpiryTime: amqp.Some(amqp.Timestamp(at)), GroupID: amqp.Some("after")},
		Body:               "m",
	}).Append(nil)
}

func receiveOne(t *testing.T, addr, name string) (*peer, *amqp.Message) {
	t.Helper()
	p := open(t, addr)
	p.receiver(0, from(name))
	p.send(credit(0, 0, 1))
	_, payload := wantPayload[*amqp.Transfer](p)
	m, err := amqp.DecodeMessage(payload)
	mustSucceed(t, err)
	return p, m
}

func TestUnsetExpiryTimeMeansNone(t *testing.T) {
	const unsetDotNetDate = -62135596800000
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	enqueueAll(t, addr, "q", expiringMessage(0, 0), expiringMessage(0, unsetDotNetDate), expiringMessage(3_600_000, 0))
	list, err := b.FirstMessages("q", 0, 10)
	if err != nil || len(list) != 3 || list[0].Expires != 0 || list[1].Expires != 0 || list[2].Expires < time.Now().UnixMilli() {
		t.Errorf("the queue has %+v, %v", list, err)
	}
}

func TestDeadLettersAreDeliveredWithoutExpiry(t *testing.T) {
	for _, how := range []string{"expired", "rejected", "moved back", "restarted"} {
		t.Run(how, func(t *testing.T) {
			o := broker.Options{Dir: t.TempDir(), Memory: 1}
			b, addr := start(t, o, queue.Definition{Name: "q", Durable: true, ExpiryAddress: "dead", DeadLetterAddress: "dead"},
				queue.Definition{Name: "dead", Durable: true})
			if how == "rejected" {
				enqueueAll(t, addr, "q", expiringMessage(3_600_000, time.Now().Add(time.Hour).UnixMilli()))
				p, m := receiveOne(t, addr, "q")
				if !m.Header.TTL.Set || !m.Properties.AbsoluteExpiryTime.Set {
					t.Errorf("a live message has lost its expiry: %+v, %+v", m.Header, m.Properties)
				}
				p.send(&amqp.Disposition{Role: amqp.RoleReceiver, Settled: true, State: amqp.AppendRejected(nil, nil)})
			} else {
				enqueueAll(t, addr, "q", expiringMessage(1, time.Now().UnixMilli()))
			}
			until(t, "the dead letter", func() bool { q, _ := b.Queue("dead"); return q.Enqueued == 1 })
			name := "dead"
			switch how {
			case "moved back":
				name = "q"
				_, err := b.MoveSelected("", "dead", "q", broker.Selection{}, 0)
				mustSucceed(t, err)
			case "restarted":
				mustSucceed(t, b.Close())
				_, addr = start(t, o)
			}
			_, m := receiveOne(t, addr, name)
			if h, p := m.Header, m.Properties; h.TTL.Set || p.AbsoluteExpiryTime.Set ||
				!h.Durable || p.Subject.V != "before" || p.GroupID.V != "after" || len(m.MessageAnnotations) != 6 || m.Body != "m" {
				t.Errorf("received %+v with %+v and %+v", m, h, p)
			}
		})
	}
}
