package broker_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/base/tuning"
	"qdrouter/internal/queuelink"
)

// consumeSettled attaches a receiver without credit whose messages leave its queue as they are sent,
// and returns its handle.
func (r *routerPeer) consumeSettled(user, address string) uint32 {
	r.handles++
	r.send(&amqp.Attach{Name: fmt.Sprint(r.handles), Handle: r.handles, Role: amqp.RoleReceiver, SndSettleMode: amqp.Some(amqp.SndSettleModeSettled),
		Source: &amqp.Source{Address: brokerLinkTo(address)}, Target: &amqp.Target{}, Properties: queuelink.TopicClient{Container: user}.Properties(user)})
	want[*amqp.Attach](r.peer)
	return r.handles
}

// paceTurns ends a hold of the broker's turns, and from then on lets the background goroutines take a
// turn only when all output has been written. A connection encodes outcomes when a write starts, so
// deliveries would overtake the outcomes that wait for a slow writer. The test must run in virtual time.
func paceTurns(t *testing.T, b *broker.Broker, release func()) {
	go func() {
		for release(); t.Context().Err() == nil; release() {
			release = b.HoldTurns()
			time.Sleep(10 * time.Microsecond) // ends only when all other goroutines wait
		}
	}()
}

// The tests run in virtual time, where no burst ends by its age.
func TestLargeTopicDeliversInBursts(t *testing.T) {
	usual := tuning.WorkQuantum
	tuning.WorkQuantum = 50 // so that 60 subscriptions are many
	t.Cleanup(func() { tuning.WorkQuantum = usual })
	for name, c := range map[string]struct {
		messages, size int
		maxCount       int64
		userMemory     int64
		lastValueKey   string
		ttl            uint32
		otherWork      bool             // the publisher's costly messages to another topic lie in between
		limits         queue.Definition // the topic's maxSize, and what happens at that limit
		lastSize       int              // replaces size for the last message
		isLossy        bool             // the subscriptions without a consumer miss a message
		acknowledges   bool             // the consumer accepts each message, instead of taking it presettled
		least, most    int              // the publishes that are accepted before the first delivery
	}{
		"a lone message":            {messages: 1, most: 1},
		"a short burst":             {messages: 10, least: 10, most: 10},
		"a backlog":                 {messages: 100, least: 32, most: 64},
		"an acknowledging consumer": {messages: 100, acknowledges: true, least: 32, most: 64},
		"a small subscription":      {messages: 30, maxCount: 30, most: 29},
		"a small quota":             {messages: 15, size: 2000, userMemory: 4 << 20, most: 6},
		"a short time to live":      {messages: 30, ttl: 5000, most: 5},
		"last values":               {messages: 30, lastValueKey: "key", most: 5},
		"a size limit that pauses":  {messages: 10, limits: queue.Definition{MaxSize: 1 << 20, FlowStopSize: 1 << 19}, least: 10, most: 10},
		"a size limit that refuses": {messages: 10, limits: queue.Definition{MaxSize: 1 << 20}, most: 5},
		"a size limit that drops":   {messages: 2, size: 300, lastSize: 800, limits: queue.Definition{MaxSize: 1000, FlowStopSize: 1000, Topic: queue.Topic{Drop: true}}, isLossy: true, most: 2},
		"a ring":                    {messages: 2, size: 300, lastSize: 800, limits: queue.Definition{MaxSize: 1000, Ring: true}, isLossy: true, most: 2},
		"other costly work":         {messages: 10, otherWork: true, least: 10, most: 11},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				b, r := startWithTopic(t, "", broker.Limits{Memory: 1 << 30, UserMemory: c.userMemory}, queue.Topic{})
				large := c.limits
				large.Name, large.Waypoint, large.Topic.Enabled, large.MaxCount, large.LastValueKey = "large", true, true, c.maxCount, c.lastValueKey
				mustSucceed(t, b.Declare(large))
				declared := queue.Subscription{Topic: "large", Name: "all", Durable: true, Shared: true, Declared: true}
				mustSucceed(t, b.SubscribeAndForward("", "large::all", declared, queue.Forward{}))
				if c.acknowledges {
					r.send(credit(r.consume("u", "large", "", ""), 0, 1000))
				} else {
					r.send(credit(r.consumeSettled("u", "large"), 0, 1000))
				}
				for range 60 {
					r.consume("u", "large", "", "")
				}
				r.consume("w", "news", "", slowSelector)
				l, other, release := r.link("publisher", "large"), r.link("publisher", "news"), holdTurns(t, b)
				bodyOf := func(i int) string {
					if i == c.messages-1 {
						return fmt.Sprint(i, strings.Repeat("x", cmp.Or(c.lastSize, c.size)))
					}
					return fmt.Sprint(i, strings.Repeat("x", c.size))
				}
				for i := range c.messages {
					r.post(amqp.Transfer{Handle: l}, (&amqp.Message{Header: &amqp.Header{TTL: amqp.Some(cmp.Or(c.ttl, 3_600_000))}, Body: bodyOf(i)}).Append(nil))
					if c.otherWork {
						r.post(amqp.Transfer{Handle: other}, costlyMessage("m"))
					}
				}
				r.wantOthersServed()
				paceTurns(t, b, release)
				for accepted, delivered := 0, 0; delivered < c.messages; {
					p, payload, err := r.next()
					mustSucceed(t, err)
					switch p := p.(type) {
					case *amqp.Disposition:
						accepted += int(p.Last.Or(p.First)-p.First) + 1
					case *amqp.Transfer:
						if delivered == 0 && (accepted < c.least-1 || accepted > c.most) { // an outcome may follow the copies of its message
							t.Errorf("the first delivery follows %d publishes, want %d to %d", accepted, c.least, c.most)
						}
						if body, _ := text(t, payload); body != bodyOf(delivered) {
							t.Fatalf("got the message %.10v, want %d", body, delivered)
						}
						if c.acknowledges {
							r.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: p.DeliveryID.V, Settled: true, State: amqp.StateAccepted})
						}
						delivered++
					}
				}
				if !c.isLossy {
					until(t, "the declared subscription to have all messages", func() bool { return depth(b, "large::all") == int64(c.messages) })
				}
			})
		})
	}
}
