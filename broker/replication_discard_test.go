package broker_test

import (
	"cmp"
	"fmt"
	"testing"
	"time"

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

// cutAndPromote lets the second site catch up, cuts its bridge, and promotes the queue or bridge name by force.
func cutAndPromote(t *testing.T, first, second *broker.Broker, path *bridgePath, name string) {
	t.Helper()
	caughtUp(t, first, second)
	disconnectBridge(t, first, path)
	promote(t, second, name, true)
}

// expectLateLetter checks that the second site's queue "dead" has the first site's one message when the bridge has caught up.
func expectLateLetter(t *testing.T, first, second *broker.Broker) {
	t.Helper()
	caughtUp(t, first, second)
	if got := depth(second, "dead"); got != 1 {
		t.Errorf("dead has %d messages, want the first site's", got)
	}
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
				first, second, firstAddr, secondAddr, path := twoSitesWith(t, broker.Options{}, broker.Options{}, q, dead)
				if !tt.sentAfterCut {
					fillEach(t, firstAddr, "q", 1, 1)
				}
				cutAndPromote(t, first, second, path, cmp.Or(tt.promoted, "bridge"))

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

// QUEUE 2.12: the promoted site drops an expired message, and its settings are repaired before the first site's move arrives.
func TestPromotedSiteTakesTheExpiryOfAMessageThatItDropped(t *testing.T) {
	t.Parallel()
	q := queue.Definition{Name: "q", Events: queue.AllEvents, DefaultTTL: 20_000, ExpiryAddress: "dead"}
	dead := queue.Definition{Name: "dead", Events: queue.AllEvents}
	topic := queue.Definition{Name: "topic", Events: queue.AllEvents, Topic: queue.Topic{Enabled: true}}
	for name, spoil := range map[string]func(q, dead *queue.Definition){
		"no expiry address":             func(q, _ *queue.Definition) { q.ExpiryAddress = "" },
		"a topic without subscriptions": func(q, _ *queue.Definition) { q.ExpiryAddress = topic.Name },
		"too small a destination":       func(_, dead *queue.Definition) { dead.MaxSize = 10 },
	} {
		for _, arrivesLate := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/late=%v", name, arrivesLate), func(t *testing.T) {
				inVirtualTime(t, func(t *testing.T) {
					first, second, firstAddr, _, path := twoSitesWith(t, broker.Options{}, broker.Options{}, q, dead, topic)
					if !arrivesLate {
						fillEach(t, firstAddr, "q", 1, 1)
					}
					cutAndPromote(t, first, second, path, "bridge")
					spoiltQueue, spoiltDead := q, dead
					spoil(&spoiltQueue, &spoiltDead)
					mustSucceed(t, second.UpdateFor("", spoiltQueue))
					mustSucceed(t, second.UpdateFor("", spoiltDead))
					if arrivesLate {
						fillEach(t, firstAddr, "q", 1, 1)
					}
					// A queue that is live at both sites stops the bridge between the message and its expiry.
					obstacle := queue.Definition{Name: "obstacle", Events: queue.AllEvents}
					mustSucceed(t, first.Declare(obstacle))
					mustSucceed(t, second.Declare(obstacle))
					time.Sleep(time.Duration(q.DefaultTTL) * time.Millisecond)
					until(t, "the dead letter at the first site", func() bool { return depth(first, "dead") == 1 })
					path.hold(false)
					until(t, "the bridge to wait", func() bool { return second.Bridges()[0].State == broker.BridgeWaiting })
					until(t, "the message to leave the second site", func() bool { return depth(second, "q") == 0 })
					mustSucceed(t, second.UpdateFor("", q))
					mustSucceed(t, second.UpdateFor("", dead))
					mustSucceed(t, second.Delete(obstacle.Name, false, false))
					expectLateLetter(t, first, second)
				})
			})
		}
	}
}

// QUEUE 2.12: a message expires from q to retry, and from there to dead. The promoted site drops it at the second step.
func TestSkippedExpiryDoesNotCountAsReceived(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		q := queue.Definition{Name: "q", Events: queue.AllEvents, DefaultTTL: 5000, ExpiryAddress: "retry"}
		retry := queue.Definition{Name: "retry", Events: queue.AllEvents, DefaultTTL: 5000, ExpiryAddress: "dead"}
		first, second, firstAddr, _, path := twoSitesWith(t, broker.Options{}, broker.Options{}, q, retry, queue.Definition{Name: "dead", Events: queue.AllEvents})
		fillEach(t, firstAddr, "q", 1, 1)
		cutAndPromote(t, first, second, path, "bridge")
		spoilt := retry
		spoilt.ExpiryAddress = ""
		mustSucceed(t, second.UpdateFor("", spoilt))
		until(t, "the dead letter at the first site", func() bool { return depth(first, "dead") == 1 })
		until(t, "the message to leave the second site", func() bool { return depth(second, "q")+depth(second, "retry") == 0 })
		mustSucceed(t, second.UpdateFor("", retry))
		path.hold(false)
		expectLateLetter(t, first, second)
	})
}

// QUEUE 2.12: the promoted site loses a transient message in a restart.
func TestRestartedSiteTakesALateExpiry(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		q := queue.Definition{Name: "q", Events: queue.AllEvents, DefaultTTL: 20_000, ExpiryAddress: "dead"}
		first, firstAddr := start(t, broker.Options{}, logQueue(false), q, queue.Definition{Name: "dead", Events: queue.AllEvents})
		stored := broker.Options{Dir: t.TempDir()}
		second, _ := start(t, stored, queue.Definition{Name: "q", Durable: true}, queue.Definition{Name: "dead", Durable: true}, bridgeQueue(false))
		path := bridgePathTo(t, second, firstAddr)
		p := open(t, firstAddr)
		p.sender(0, "q")
		p.put(0, 0, nil, (&amqp.Message{Body: "transient"}).Append(nil))
		cutAndPromote(t, first, second, path, "bridge")
		second.Close()
		second, _ = start(t, stored, bridgeQueue(false))
		if got := depth(second, "q"); got != 0 {
			t.Fatalf("q has %d messages after the restart, want none", got)
		}
		until(t, "the dead letter at the first site", func() bool { return depth(first, "dead") == 1 })
		bridgePathTo(t, second, firstAddr)
		expectLateLetter(t, first, second)
	})
}
