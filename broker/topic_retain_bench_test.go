package broker_test

import (
	"fmt"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

func retainingTopic(durable bool) queue.Definition {
	return queue.Definition{Name: "q", Durable: durable, LastValueKey: "k", Topic: queue.Topic{Enabled: true, Retain: true}}
}

func retainedValue(key int) []byte { return keyed(key, 0, true) }

// BenchmarkRetainedSubscribe measures how long a new subscriber takes to get all stored values of a topic, presettled.
func BenchmarkRetainedSubscribe(b *testing.B) {
	const prefetch = 1000
	for _, count := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			_, addr := serveUnchecked(b, retainingTopic(true))
			c := newCrowd(b, addr, "q")
			c.post(count, retainedValue)
			for b.Loop() {
				c.handles++
				c.send(&amqp.Attach{Name: fmt.Sprint(c.handles), Handle: c.handles, Role: amqp.RoleReceiver,
					SndSettleMode: amqp.Some(amqp.SndSettleModeSettled), Source: from("q"), Target: &amqp.Target{}})
				for got := 0; got < count; got += prefetch / 2 {
					c.send(c.grant(c.handles, prefetch))
					c.readUntil(func(amqp.Performative) bool { return len(c.unsettled) == prefetch/2 })
					c.unsettled = c.unsettled[:0]
				}
				c.leave(c.handles)
			}
		})
	}
}

// BenchmarkRetainedPublish measures 1,000 publishes that replace the values of a topic in memory. The key is the last of ten properties.
func BenchmarkRetainedPublish(b *testing.B) {
	values := make([][]byte, 1000)
	for key := range values {
		var properties amqp.Map
		for i := range 9 {
			properties = append(properties, amqp.MapEntry{Key: fmt.Sprint("property", i), Value: "text"})
		}
		values[key] = (&amqp.Message{ApplicationProperties: append(properties, amqp.MapEntry{Key: "k", Value: int64(key)}), Body: "m"}).Append(nil)
	}
	_, addr := serveUnchecked(b, retainingTopic(false))
	c := newCrowd(b, addr, "q")
	for b.Loop() {
		c.post(len(values), func(key int) []byte { return values[key] })
	}
}

// BenchmarkRetainedPurge measures the purge of 10,000 values at a broker that has other queues with forwardTo.
func BenchmarkRetainedPurge(b *testing.B) {
	const count = 10_000
	for _, forwarders := range []int{0, 1000} {
		b.Run(fmt.Sprint(forwarders, " forwarders"), func(b *testing.B) {
			k, addr := serveUnchecked(b, retainingTopic(false))
			for i := range forwarders {
				if err := k.Declare(queue.Definition{Name: fmt.Sprint("other", i), Forward: queue.Forward{To: "target"}}); err != nil {
					b.Fatal(err)
				}
			}
			c := newCrowd(b, addr, "q")
			for b.Loop() {
				b.StopTimer()
				c.post(count, retainedValue)
				b.StartTimer()
				if purged, err := k.PurgeSelected(queuelink.RetainedName("q"), broker.Selection{}, 0); purged != count || err != nil {
					b.Fatal(purged, err)
				}
			}
		})
	}
}
