package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/broker"
	"qdrouter/internal/queuelink"

	"github.com/Azure/go-amqp"
)

// A repeated release drops a message only with countReleases: always and deadLetterAddress: none (QUEUE 3.11, 3.16).
func TestRepeatedReleaseFollowsTheQueuesRule(t *testing.T) {
	t.Parallel()
	const kept, waiting, moved, dropped = "kept", "waiting", "moved", "dropped"
	const toDead = "deadLetterAddress: dead"
	queue, topic := section("queue", "name: dead"), section("topic", "name: dead")
	subscription := section("subscription", "topic: dead", "name: s")
	for _, tt := range []struct {
		name, settings, sections, want string
		count                          uint32 // of the last delivery
	}{
		{"no address", "", "", moved, 2},
		{"no address, with a delay", "redeliveryDelay: 1", "", moved, 2},
		{"queue", toDead, queue, moved, 2},
		{"template", toDead, section("queueTemplate", "prefix: dead"), moved, 2},
		{"missing queue", toDead, "", waiting, 2},
		{"full queue", toDead, section("queue", "name: dead", "maxSize: 10"), waiting, 2},
		{"topic", toDead, topic + subscription, moved, 2},
		{"topic without subscriptions", toDead, topic, waiting, 2},
		{"full subscription", toDead, section("topic", "name: dead", "maxSize: 10") + subscription, waiting, 2},
		{"no space for the annotations", toDead, section("queue", "name: dead", "maxSize: 100"), waiting, 2},
		{"small template", toDead, section("queueTemplate", "prefix: dead", "maxSize: 10"), waiting, 2},
		{"topic template", toDead, section("topicTemplate", "prefix: dead"), waiting, 2},
		{"other selector", toDead, topic + section("subscription", "topic: dead", "name: s", "selector: absent = 1"), waiting, 2},
		{"ring with space", toDead, section("queue", "name: dead", "maxCount: 1", "limitPolicy: ring"), moved, 2},
		{"never", "countReleases: never\nredeliveryDelay: 1h\n" + toDead, queue, kept, 0},
		{"none", "deadLetterAddress: none", "", kept, 0},
		{"always, with none", "countReleases: always\ndeadLetterAddress: none", "", dropped, 2},
		{"always, with a queue", "countReleases: always\n" + toDead, queue, moved, 2},
		{"always, without subscriptions", "countReleases: always\n" + toDead, topic, waiting, 2},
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
				eventually(t, "the message is "+tt.want, func() bool {
					q, letters := r.storedQueue(source.address), int64(0)
					for _, name := range []string{"dead", "dead::s", queuelink.DeadLetterName(source.address)} {
						letters += r.storedQueue(name).Count
					}
					if tt.want == waiting {
						return q.Count == 1 && q.DeadLettersWaiting == 1 && letters == 0
					}
					return q.Count == 0 && (letters == 1) == (tt.want == moved)
				})
			})
		}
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
	r := start(t, listenerL+section("topic", "name: news", "maxDeliveryAttempts: 1", "redeliveryDelay: 1", "redeliveryDelayMultiplier: 3600000"))
	c := newTopicClient(t, r, "l", "c")
	consumer := c.subscribe("news", &amqp.ReceiverOptions{Credit: 20})
	c.publish("news", 1)
	c.releaseRepeatedly(consumer, 3)
	c.publish("news", 2)
	c.expect(consumer, 2)
	if all := r.Broker("broker").Queues(); !slices.ContainsFunc(all, func(q broker.QueueInfo) bool { return q.Scheduled == 1 }) {
		t.Errorf("the released message is not delayed in its non-durable subscription: %+v", all)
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
