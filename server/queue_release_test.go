package server

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/broker"

	"github.com/Azure/go-amqp"
)

// By default, a release moves a message to its dead-letter address or keeps it, and never deletes it (QUEUE 3.11).
func TestRepeatedReleaseFollowsTheQueuesRule(t *testing.T) {
	t.Parallel()
	const kept, moved, dropped = "kept", "moved", "dropped"
	const toDead = "deadLetterAddress: dead"
	queue, topic := section("queue", "name: dead"), section("topic", "name: dead")
	subscription := section("subscription", "topic: dead", "name: s")
	for _, tt := range []struct {
		name, settings, sections, want string
		count                          uint32 // of the last delivery
	}{
		{"no address", "", "", kept, 0},
		{"no address, with a delay", "redeliveryDelay: 1", "", kept, 0},
		{"queue", toDead, queue, moved, 2},
		{"template", toDead, section("queueTemplate", "prefix: dead"), moved, 2},
		{"missing queue", toDead, "", kept, 2},
		{"full queue", toDead, section("queue", "name: dead", "maxSize: 10"), kept, 2},
		{"topic", toDead, topic + subscription, moved, 2},
		{"topic without subscriptions", toDead, topic, kept, 2},
		{"full subscription", toDead, section("topic", "name: dead", "maxSize: 10") + subscription, kept, 2},
		{"no space for the annotations", toDead, section("queue", "name: dead", "maxSize: 100"), kept, 2},
		{"small template", toDead, section("queueTemplate", "prefix: dead", "maxSize: 10"), kept, 2},
		{"topic template", toDead, section("topicTemplate", "prefix: dead"), kept, 2},
		{"other selector", toDead, topic + section("subscription", "topic: dead", "name: s", "selector: absent = 1"), kept, 2},
		{"ring with space", toDead, section("queue", "name: dead", "maxCount: 1", "limitPolicy: ring"), moved, 2},
		{"never", "countReleases: never\nredeliveryDelay: 1h\n" + toDead, queue, kept, 0},
		{"always", "countReleases: always", "", dropped, 2},
		{"always, with a queue", "countReleases: always\n" + toDead, queue, moved, 2},
		{"always, without subscriptions", "countReleases: always\n" + toDead, topic, dropped, 2},
	} {
		for _, source := range []struct{ kind, key, sections, address string }{
			{"queue", "name", "", "q"},
			{"queueTemplate", "prefix", "", "q"},
			{"topic", "name", section("subscription", "topic: q", "name: s"), "q::s"},
		} {
			t.Run(source.kind+"/"+tt.name, func(t *testing.T) {
				t.Parallel()
				r := start(t, listenerL+section("broker", "dataDir: "+t.TempDir())+tt.sections+
					section(source.kind, source.key+": q", "maxDeliveryAttempts: 3", tt.settings)+source.sections)
				c := newTopicClient(t, r, "l", "c")
				c.publish("q", 1)
				consumer, releases := c.subscribe(source.address, &amqp.ReceiverOptions{Credit: 20}), 4
				if tt.want == kept {
					releases = 8
				}
				if count := c.releaseRepeatedly(consumer, releases); count != tt.count {
					t.Errorf("the last delivery count is %d, want %d", count, tt.count)
				}
				if tt.want == kept {
					c.expect(consumer, 1)
				}
				if tt.want == kept && tt.name != "never" {
					const advice = "Set a deadLetterAddress that can take it, or countReleases: always"
					if r.awaitLog(advice); strings.Count(r.logText(), advice) != 1 {
						t.Errorf("the advice is repeated:\n%s", r.logText())
					}
				}
				eventually(t, "the message is "+tt.want, func() bool {
					return r.storedQueue(source.address).Count == 0 && (r.storedQueue("dead").Count+r.storedQueue("dead::s").Count == 1) == (tt.want == moved)
				})
			})
		}
	}
}

// While its dead-letter address refuses it, a message survives as many failures as if it had never been released.
func TestOnlyFailuresDropAMessage(t *testing.T) {
	t.Parallel()
	// In a script, r is a release, f a failure, a a failure with annotations, and | a restart. The third failure drops the message.
	for _, script := range []string{"fff", "rrrfff", "rrrrrrfff", "frrff", "rrfrrrfrrrf", "rrr|f|ff", "rrraaa", "arrrfa"} {
		for name, sections := range map[string]string{
			"missing":      "",
			"queue":        section("queue", "name: dead", "maxSize: 10"),
			"subscription": section("topic", "name: dead", "maxSize: 10") + section("subscription", "topic: dead", "name: s"),
		} {
			t.Run(name+"/"+script, func(t *testing.T) {
				t.Parallel()
				conf := listenerL + section("broker", "dataDir: "+t.TempDir()) + sections +
					section("queue", "name: q", "durable: yes", "maxDeliveryAttempts: 3", "deadLetterAddress: dead")
				r := start(t, conf)
				c := newTopicClient(t, r, "l", "c")
				c.publish("q", 1)
				consumer := c.subscribe("q", &amqp.ReceiverOptions{Credit: 20})
				for _, step := range script {
					m := must(consumer.Receive(c.ctx, nil))(t)
					if delete(m.Annotations, "x-opt-reason"); len(m.Annotations) > 0 {
						t.Fatalf("the consumer sees the annotations %v", m.Annotations)
					}
					switch step {
					case 'r':
						consumer.ReleaseMessage(c.ctx, m)
					case 'f':
						consumer.ModifyMessage(c.ctx, m, &amqp.ModifyMessageOptions{DeliveryFailed: true})
					case 'a':
						annotations := amqp.Annotations{"x-opt-reason": "busy", "x-opt-qd.releases": int64(0)}
						consumer.ModifyMessage(c.ctx, m, &amqp.ModifyMessageOptions{DeliveryFailed: true, Annotations: annotations})
					case '|':
						consumer.Close(c.ctx) // in good order, which is no failure
						r.shutDown()
						r = start(t, conf)
						c = newTopicClient(t, r, "l", "c")
						consumer = c.subscribe("q", &amqp.ReceiverOptions{Credit: 20})
					}
				}
				eventually(t, "the message is dropped, or waits for the missing queue", func() bool {
					q := r.storedQueue("q")
					if name == "missing" {
						return q.DeadLettersWaiting == 1
					}
					return q.Undeliverable == 1
				})
			})
		}
	}
}

func TestKeptMessageMovesOnceThereIsSpace(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL+section("queue", "name: dead", "maxCount: 1")+section("queue", "name: q", "maxDeliveryAttempts: 3", "deadLetterAddress: dead"))
	c := newTopicClient(t, r, "l", "c")
	c.publish("dead", 1)
	c.publish("q", 2)
	consumer := c.subscribe("q", &amqp.ReceiverOptions{Credit: 20})
	c.releaseRepeatedly(consumer, 8)
	kept := must(consumer.Receive(c.ctx, nil))(t)
	dead := c.subscribe("dead", nil)
	c.expect(dead, 1)
	eventually(t, "the dead-letter queue is empty", func() bool { return r.storedQueue("dead").Count == 0 })
	consumer.ReleaseMessage(c.ctx, kept)
	if got := must(dead.Receive(c.ctx, nil))(t).Annotations; got["x-opt-dead-letter-attempts"] != int64(3) || got["x-opt-qd.releases"] != nil {
		t.Errorf("the dead letter has the annotations %v, want 3 attempts and no release count", got)
	}
}

func TestKeptMessageReturnsAsItsOutcomeSays(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL+section("broker", "dataDir: "+t.TempDir())+
		section("queue", "name: q", "durable: yes", "maxDeliveryAttempts: 3", "deadLetterAddress: missing"))
	c := newTopicClient(t, r, "l", "c")
	c.publish("q", 1)
	consumer := c.subscribe("q", &amqp.ReceiverOptions{Credit: 20})
	c.releaseRepeatedly(consumer, 100)
	if commits := r.Broker("broker").Info().Store.Commits; commits > 50 {
		t.Errorf("releases that change nothing have taken %d commits", commits)
	}
	consumer.ModifyMessage(c.ctx, must(consumer.Receive(c.ctx, nil))(t), &amqp.ModifyMessageOptions{DeliveryFailed: true, UndeliverableHere: true})
	c.publish("q", 2)
	c.expect(consumer, 2)
	c.expect(c.subscribe("q", nil), 1)
}

func TestReleaseCountsStopNoMove(t *testing.T) {
	t.Parallel()
	const count = 60
	r := start(t, listenerL+section("queue", "name: small", "maxSize: 16000")+section("queue", "name: q", "redeliveryDelay: 1h", "deadLetterAddress: small"))
	c := newTopicClient(t, r, "l", "c")
	consumer := c.subscribe("q", &amqp.ReceiverOptions{Credit: 20})
	for range count {
		c.publish("q", 1)
		c.releaseRepeatedly(consumer, 2)
	}
	eventually(t, "all messages are returned", func() bool { return r.storedQueue("q").Acquired == 0 })
	if moved, err := r.Broker("broker").MoveSelected("", "q", "small", broker.Selection{}, 0); moved != count || err != nil {
		t.Errorf("%d messages have moved (%v), want %d", moved, err, count)
	}
}

// releaseRepeatedly releases the next deliveries, and returns the delivery count of the last.
func (c *topicClient) releaseRepeatedly(consumer *amqp.Receiver, times int) (count uint32) {
	c.t.Helper()
	for range times {
		m := must(consumer.Receive(c.ctx, nil))(c.t)
		count = m.Header.DeliveryCount
		if err := consumer.ReleaseMessage(c.ctx, m); err != nil {
			c.t.Fatal(err)
		}
	}
	return count
}

func TestUncountedReleaseGetsAGrowingDelay(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL+section("queue", "name: q", "maxDeliveryAttempts: 1", "redeliveryDelay: 1", "redeliveryDelayMultiplier: 3600000"))
	c := newTopicClient(t, r, "l", "c")
	c.publish("q", 1)
	consumer := c.subscribe("q", &amqp.ReceiverOptions{Credit: 20})
	c.releaseRepeatedly(consumer, 3)
	c.publish("q", 2)
	c.expect(consumer, 2)
	if got := r.manage("read --type queue --name q"); !strings.Contains(got, `"scheduledCount": 1`) {
		t.Errorf("the released message is not delayed: %s", got)
	}
}

func TestReleaseRuleIsUpdatedAndStored(t *testing.T) {
	t.Parallel()
	conf := listenerL + section("broker", "dataDir: "+t.TempDir())
	r := start(t, conf)
	for _, kind := range []string{"queue", "topic"} {
		for _, tt := range [][3]string{
			{"create", "", `"countReleases": "auto"`},
			{"update", "countReleases=always", `"countReleases": "always"`},
			{"update", "countReleases=sometimes", "BadRequest"},
			{"update", "maxCount=5", `"countReleases": "always"`},
		} {
			if got := r.manage(fmt.Sprintf("%s --type %s --name %[2]s %s", tt[0], kind, tt[1])); !strings.Contains(got, tt[2]) {
				t.Errorf("%s %s %s: %s, want %s", tt[0], kind, tt[1], got, tt[2])
			}
		}
	}
	r.shutDown()
	r = start(t, conf)
	for _, kind := range []string{"queue", "topic"} {
		if got := r.manage("query --type " + kind + " countReleases"); !strings.Contains(got, "always") {
			t.Errorf("the %s after a restart: %s, want always", kind, got)
		}
	}
}

// A ring is normally full, and still takes dead letters.
func TestReleasedMessageMovesToAFullRing(t *testing.T) {
	t.Parallel()
	const ring = "maxCount: 1\nlimitPolicy: ring"
	for target, sections := range map[string]string{
		"dead": section("queue", "name: dead", ring),
		"dead::full": section("topic", "name: dead", ring) +
			section("subscription", "topic: dead", "name: full") + section("subscription", "topic: dead", "name: empty"),
	} {
		t.Run(target, func(t *testing.T) {
			t.Parallel()
			r := start(t, listenerL+section("broker", "dataDir: "+t.TempDir())+sections+
				section("queue", "name: q", "maxDeliveryAttempts: 3", "deadLetterAddress: dead"))
			c := newTopicClient(t, r, "l", "c")
			c.publish("dead", 1)
			var emptied *amqp.Receiver
			if target != "dead" {
				emptied = c.subscribe("dead::empty", nil)
				c.expect(emptied, 1)
				eventually(t, "one subscription is empty", func() bool { return r.storedQueue("dead::empty").Count == 0 })
			}
			c.publish("q", 2)
			if count := c.releaseRepeatedly(c.subscribe("q", &amqp.ReceiverOptions{Credit: 20}), 4); count != 2 {
				t.Fatalf("the last delivery count is %d, want 2", count)
			}
			eventually(t, "the message has moved", func() bool { return r.storedQueue("q").Count == 0 })
			c.expect(c.subscribe(target, nil), 2)
			if emptied != nil {
				c.expect(emptied, 2)
			}
		})
	}
}
