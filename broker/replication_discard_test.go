package broker_test

import (
	"cmp"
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
	source := queue.Definition{Name: "q", Events: queue.AllEvents, DefaultTTL: 20_000, DeadLetterAddress: "dead", ExpiryAddress: "dead"}
	for name, tt := range map[string]struct {
		sentAfterCut, toTopic, noExpiryAddress bool

		promoted string                                   // a queue; "" = all
		atFirst  func(*testing.T, *broker.Broker, string) // runs during the cut, with the first site's address
		atSecond amqp.Raw                                 // the outcome at the second site, where the message otherwise expires
		letters  int64
	}{
		"it expires at both sites":              {letters: 1},
		"it expires after it was consumed":      {atSecond: amqp.StateAccepted},
		"it expires after it was rejected":      {atSecond: rejected, letters: 1},
		"it is sent and expires during the cut": {sentAfterCut: true, letters: 1},
		"the destination is still a replica":    {promoted: "q", atSecond: amqp.StateAccepted, letters: 1},
		"only the first site rejects it": {noExpiryAddress: true, letters: 1, atFirst: func(t *testing.T, b *broker.Broker, addr string) {
			settleNext(t, b, addr, "q", rejected)
		}},
		"only the first site has an expiry address": {sentAfterCut: true, noExpiryAddress: true, letters: 1, atFirst: func(t *testing.T, b *broker.Broker, _ string) {
			mustSucceed(t, b.UpdateFor("", source))
		}},
		"only the first site has a subscription": {toTopic: true, letters: 1, atFirst: func(t *testing.T, b *broker.Broker, _ string) {
			s := queue.Subscription{Topic: "dead", Name: "s", Durable: true, Shared: true, Declared: true}
			mustSucceed(t, b.SubscribeAndForward("", "dead::s", s, queue.Forward{}))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				q, destination := source, "dead"
				if tt.noExpiryAddress {
					q.ExpiryAddress = ""
				}
				if tt.toTopic {
					destination = "dead::s"
				}
				dead := queue.Definition{Name: "dead", Events: queue.AllEvents, Topic: queue.Topic{Enabled: tt.toTopic}}
				first, firstAddr := start(t, broker.Options{}, logQueue(false), q, dead)
				second, secondAddr := start(t, broker.Options{}, bridgeQueue(false))
				path := bridgePathTo(t, second, firstAddr)
				if !tt.sentAfterCut {
					fillEach(t, firstAddr, "q", 1, 1)
				}
				caughtUp(t, first, second)
				disconnectBridge(t, first, path)
				promote(t, second, cmp.Or(tt.promoted, "bridge"), true)

				if tt.sentAfterCut {
					fillEach(t, firstAddr, "q", 1, 1)
				}
				if tt.atSecond != nil {
					settleNext(t, second, secondAddr, "q", tt.atSecond)
				}
				if tt.atFirst != nil {
					tt.atFirst(t, first, firstAddr)
				}
				until(t, "the dead letter at the first site", func() bool { return depth(first, destination) == 1 })
				until(t, "the message to leave the second site", func() bool { return depth(second, "q") == 0 })
				fillEach(t, firstAddr, "dead", 2, 2) // a client's message arrives in every case
				path.hold(false)
				caughtUp(t, first, second)

				if got := depth(second, destination) - 1; got != tt.letters {
					t.Errorf("%s has %d dead letters, want %d", destination, got, tt.letters)
				}
				if got := depth(second, "q"); got != 0 {
					t.Errorf("q has %d messages, want none", got)
				}
			})
		})
	}
}
