package broker_test

import (
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

// settleNext gives the first message of a queue an outcome, and waits until the queue is empty.
func settleNext(t *testing.T, b *broker.Broker, addr, name string, outcome amqp.Raw) {
	t.Helper()
	p := open(t, addr)
	p.receiver(0, from(name))
	p.send(credit(0, 0, 1))
	p.settle(want[*amqp.Transfer](p), outcome)
	until(t, "the message to leave", func() bool { return depth(b, name) == 0 })
	p.nc.Close()
}

// QUEUE 2.12: the first site is cut off, and discards a message after the second has been promoted.
func TestPromotedSiteDecidesTheFateOfItsMessages(t *testing.T) {
	t.Parallel()
	rejected := amqp.AppendRejected(nil, nil)
	for name, tt := range map[string]struct {
		rejectedAtFirst, toTopic, sentAfterCut, noExpiryAddress bool

		promoted string   // the bridge, or one queue
		outcome  amqp.Raw // at the second site, where the message otherwise expires
		letters  int64
	}{
		"it expires at both sites":                       {promoted: "bridge", letters: 1},
		"it expires after it was consumed":               {promoted: "bridge", outcome: amqp.StateAccepted},
		"it expires after it was rejected":               {promoted: "bridge", outcome: rejected, letters: 1},
		"it expires to a topic at both sites":            {toTopic: true, promoted: "bridge", letters: 1},
		"it is sent and expires during the cut":          {sentAfterCut: true, promoted: "bridge", letters: 1},
		"the destination is still a replica":             {promoted: "q", outcome: amqp.StateAccepted, letters: 1},
		"it is rejected, and dropped at the second site": {rejectedAtFirst: true, noExpiryAddress: true, promoted: "bridge", letters: 1},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				q := queue.Definition{Name: "q", Events: queue.AllEvents, DefaultTTL: 20_000, DeadLetterAddress: "dead", ExpiryAddress: "dead"}
				if tt.noExpiryAddress {
					q.ExpiryAddress = ""
				}
				dead := queue.Definition{Name: "dead", Events: queue.AllEvents, Topic: queue.Topic{Enabled: tt.toTopic}}
				first, firstAddr := start(t, broker.Options{}, logQueue(false), q, dead)
				destinations := []string{"dead"}
				if tt.toTopic {
					destinations = []string{"dead::a", "dead::b"}
					for _, name := range []string{"a", "b"} {
						s := queue.Subscription{Topic: "dead", Name: name, Durable: true, Shared: true, Declared: true}
						mustSucceed(t, first.SubscribeAndForward("", "dead::"+name, s, queue.Forward{}))
					}
				}
				second, secondAddr := start(t, broker.Options{}, bridgeQueue(false))
				path := bridgePathTo(t, second, firstAddr)
				if !tt.sentAfterCut {
					fillEach(t, firstAddr, "q", 1, 1)
				}
				caughtUp(t, first, second)
				disconnectBridge(t, first, path)
				promote(t, second, tt.promoted, true)

				if tt.sentAfterCut {
					fillEach(t, firstAddr, "q", 1, 1)
				}
				if tt.outcome != nil {
					settleNext(t, second, secondAddr, "q", tt.outcome)
				}
				if tt.rejectedAtFirst {
					settleNext(t, first, firstAddr, "q", rejected)
				}
				until(t, "the dead letter at the first site", func() bool { return depth(first, destinations[0]) == 1 })
				until(t, "the message to leave the second site", func() bool { return depth(second, "q") == 0 })
				fillEach(t, firstAddr, "dead", 2, 2) // a client's message arrives in every case
				path.hold(false)
				caughtUp(t, first, second)

				for _, name := range destinations {
					if got := depth(second, name) - 1; got != tt.letters {
						t.Errorf("%s has %d dead letters, want %d", name, got, tt.letters)
					}
				}
				if got := depth(second, "q"); got != 0 {
					t.Errorf("q has %d messages, want none", got)
				}
			})
		})
	}
}
