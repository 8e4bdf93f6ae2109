package broker_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

// startWithBacklog starts a broker at which q, the subscriptions t::a and t::b and each further
// queue have 5 messages. Their property k is the same.
func startWithBacklog(t *testing.T, more ...queue.Definition) *broker.Broker {
	b, addr := start(t, broker.Options{}, append(more, queue.Definition{Name: "q"}, queue.Definition{Name: "t", Topic: queue.Topic{Enabled: true}})...)
	for _, name := range []string{"a", "b"} {
		mustSucceed(t, b.SubscribeAndForward("", "t::"+name, queue.Subscription{Topic: "t", Name: name, Durable: true, Shared: true, Declared: true}, queue.Forward{}))
	}
	var payloads [][]byte
	for i := range 5 {
		payloads = append(payloads, (&amqp.Message{ApplicationProperties: amqp.Map{{Key: "k", Value: "v"}}, Body: fmt.Sprint(i)}).Append(nil))
	}
	for _, d := range append(more, queue.Definition{Name: "q"}, queue.Definition{Name: "t"}) {
		enqueueAll(t, addr, d.Name, payloads...)
	}
	return b
}

func countMessages(b *broker.Broker) (count int64) {
	for _, q := range b.Queues() {
		if !q.Definition.Topic.Enabled {
			count += q.Count
		}
	}
	return count
}

func TestNothingDropsMessagesWithoutConsent(t *testing.T) {
	t.Parallel()
	type operation func(b *broker.Broker, consent bool) error
	remove := func(name string) operation {
		return func(b *broker.Broker, consent bool) error { return b.Delete(name, !consent, false) }
	}
	update := func(d queue.Definition) operation {
		d.Topic.Enabled = d.Name == "t"
		return func(b *broker.Broker, consent bool) error {
			if consent {
				return b.UpdateDropping("", d)
			}
			return b.UpdateFor("", d)
		}
	}
	move := func(s broker.Selection, most, wantDropped int) operation {
		return func(b *broker.Broker, consent bool) error {
			if !consent {
				_, err := b.MoveSelected("", "q", "to", s, most)
				return err
			}
			_, dropped, err := b.MoveDropping("", "q", "to", s, most)
			if err == nil && dropped != wantDropped {
				err = fmt.Errorf("the move reports %d dropped messages, want %d", dropped, wantDropped)
			}
			return err
		}
	}
	ring := queue.Definition{Ring: true, MaxCount: 7}
	for name, tt := range map[string]struct {
		target  queue.Definition // the settings of the queue "to"
		run     operation
		refusal string // "" = the operation needs no consent
		lost    int64  // with consent
	}{
		"delete a queue":         {run: remove("q"), refusal: `the queue "q" has 5 messages`, lost: 5},
		"delete a subscription":  {run: remove("t::a"), refusal: `the subscription "t::a" has 5 messages`, lost: 5},
		"delete a topic":         {run: remove("t"), refusal: `the topic "t" have 10 messages`, lost: 10},
		"a ring that is smaller": {run: update(queue.Definition{Name: "q", Ring: true, MaxCount: 2}), refusal: "maxCount would drop 3 messages", lost: 3},
		"a ring that fits":       {run: update(queue.Definition{Name: "q", Ring: true, MaxCount: 5})},
		"a ring of fewer bytes":  {run: update(queue.Definition{Name: "q", Ring: true, MaxSize: 1}), refusal: "maxSize would drop up to 5 messages", lost: 5},
		"a topic's ring":         {run: update(queue.Definition{Name: "t", Ring: true, MaxCount: 1}), refusal: "maxCount would drop 8 messages", lost: 8},
		"a limit without a ring": {run: update(queue.Definition{Name: "q", MaxCount: 2})},
		"a lastValueKey":         {run: update(queue.Definition{Name: "q", LastValueKey: "k"}), refusal: "lastValueKey would drop up to 4 messages", lost: 4},
		"a TTL":                  {run: update(queue.Definition{Name: "q", MaxTTL: 1})},
		"an expiry that spares declared subscriptions": {run: update(queue.Definition{Name: "t", Topic: queue.Topic{ExpirySeconds: 1}})},
		"a selector": {run: func(b *broker.Broker, _ bool) error {
			return b.SubscribeAndForward("", "t::a", queue.Subscription{Selector: "k = 'other'"}, queue.Forward{})
		}},
		"move into a ring":           {ring, move(broker.Selection{}, 0, 3), "would drop 3 messages", 3},
		"move what fits into a ring": {ring, move(broker.Selection{}, 2, 0), "", 0},
		"move a selection into a full ring": {queue.Definition{Ring: true, MaxCount: 5}, move(broker.Selection{Selector: "k = 'v'"}, 2, 2),
			"would drop 1 message", 2},
		"move into a last-value queue": {queue.Definition{LastValueKey: "k"}, move(broker.Selection{}, 0, 5), "would replace", 5},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tt.target.Name = "to"
			b := startWithBacklog(t, tt.target)
			before, err := countMessages(b), tt.run(b, false)
			if _, isLoss := errors.AsType[*broker.LossError](err); (err != nil) != (tt.refusal != "") || (err != nil && !(isLoss && strings.Contains(err.Error(), tt.refusal))) {
				t.Fatalf("without consent: got %v, want the refusal %q", err, tt.refusal)
			}
			if left := countMessages(b); left != before {
				t.Fatalf("without consent: %d of %d messages are left", left, before)
			}
			if tt.refusal != "" {
				mustSucceed(t, tt.run(b, true))
				until(t, fmt.Sprint("the loss of ", tt.lost, " messages"), func() bool { return countMessages(b) == before-tt.lost })
			}
		})
	}
}

func TestTopicIsRetiredWithAllItsSubscriptionsOrNone(t *testing.T) {
	t.Parallel()
	b := startWithBacklog(t)
	for _, step := range []struct {
		purge   string
		leaving []string
		refusal string
	}{
		{"t::a", []string{"t::a", "t::b"}, "have 5 messages"},
		{"t::b", []string{"t::a"}, `has the durable subscription "t::b"`},
		{"t::b", []string{"t::a", "t::b"}, ""},
	} {
		_, err := b.Purge(step.purge, 0)
		mustSucceed(t, err)
		r := broker.Retirement{Name: "t", Subscriptions: step.leaving}
		foreseen := fmt.Sprint(b.CheckRetirement(r))
		err = b.Retire(r)
		_, kept := b.Queue("t::a")
		if foreseen != fmt.Sprint(err) || kept != (step.refusal != "") || !strings.Contains(foreseen, step.refusal) {
			t.Errorf("%+v: got %v after the check gave %s, and t::a is kept: %v", step, err, foreseen, kept)
		}
	}
}
