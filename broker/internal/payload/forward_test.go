package payload

import (
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// QUEUE 14.7
func TestDeductTransit(t *testing.T) {
	const now, ttl = 1_800_000_000_000, 10_000
	for _, c := range []struct {
		name                      string
		byClocks, roundTrip, want int64
	}{
		{"right clocks, a fast path", 5, 10, 5},
		{"right clocks, a path that has become slow", 4000, 4005, 4000},
		{"right clocks, a path that was slow at the attach", 4000, 8000, 4000},
		{"right clocks, longer in transit than the ttl", 60_000, 60_005, 60_000},
		{"the source is slightly behind, a slow path", 4050, 4005, 4005},
		{"the source is a second behind", 1005, 10, 10},
		{"the source is 20 s behind", 20_005, 10, 0},
		{"the source is hours behind, a slow path", 7_204_000, 8000, 0},
		{"the source is ahead", -20_000, 10, 0},
		{"the monotonic clocks have drifted", 5, -20, 0},
		{"the source measures no round trip", 4000, NoRoundTrip, 4000},
	} {
		sent := amqp.Message{
			Header:     &amqp.Header{TTL: amqp.Some[uint32](ttl)},
			Properties: &amqp.Properties{AbsoluteExpiryTime: amqp.Some(amqp.Timestamp(now + ttl - c.byClocks))},
		}
		var m queue.Message
		if err := Parse(&m, sent.Append(nil), true, now, false); err != nil {
			t.Fatal(err)
		}
		DeductTransit(&m, c.roundTrip)
		if got := now + ttl - m.Expires; got != c.want || m.Origins&queue.OwnExpiry == 0 {
			t.Errorf("%s: %d ms are deducted, want %d; the origins are %b", c.name, got, c.want, m.Origins)
		}
	}
}
