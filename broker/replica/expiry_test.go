package replica

import (
	"testing"

	"qdrouter/broker/queue"
)

// One batch of the source has a message for the queue "dead", and then expires message 1 of "q", which the promoted site does not contain.
func TestPromotedQueueSkipsOnlyTheExpiryOfAMessageThatItHad(t *testing.T) {
	const beforePromotion, afterPromotion, never = 0, 1, 2
	setRole := func(r queue.Role) func(*site, *queue.Queue) []queue.Op {
		return func(_ *site, q *queue.Queue) []queue.Op { return q.SetRole(nil, r) }
	}
	redefineDestination := func(change func(*queue.Definition)) func(*site, *queue.Queue) []queue.Op {
		return func(b *site, _ *queue.Queue) []queue.Op {
			dead := b.state.Queue("dead")
			d := *dead.Definition
			change(&d)
			ops, _ := dead.Set(nil, &d)
			return ops
		}
	}
	for name, c := range map[string]struct {
		expiredFrom string
		arrives     int // when the original arrives
		change      func(*site, *queue.Queue) []queue.Op
		want        int64
	}{
		"its move":                        {"q", beforePromotion, nil, 0},
		"the original came late":          {"q", afterPromotion, nil, 0},
		"a gap has taken the original":    {"q", never, nil, 1},
		"a client's message":              {"", beforePromotion, nil, 1},
		"a move from another queue":       {"other", beforePromotion, nil, 1},
		"the queue has been handed back":  {"q", beforePromotion, setRole(queue.Former), 0},
		"the destination is a replica":    {"q", beforePromotion, func(b *site, _ *queue.Queue) []queue.Op { return b.state.Queue("dead").SetRole(nil, queue.Copy) }, 1},
		"the destination is a ring":       {"q", beforePromotion, redefineDestination(func(d *queue.Definition) { d.Ring = true }), 1},
		"the destination has last values": {"q", beforePromotion, redefineDestination(func(d *queue.Definition) { d.LastValueKey = "key" }), 1},
		"former last-value destination":   {"q", beforePromotion, redefineDestination(func(d *queue.Definition) { d.LastValueKey, d.Role = "key", queue.Former }), 1},
		"the queue is a replica":          {"q", beforePromotion, setRole(queue.Copy), 1},
		"the queue has been deleted":      {"q", beforePromotion, func(b *site, q *queue.Queue) []queue.Op { return b.state.Delete(nil, q) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := &site{T: t, origin: "a"}, &site{T: t, origin: "b"}
			f := b.follower("bridge")
			f.IsExpiry = func(m *queue.Message, from, _ *queue.Definition) bool { return string(m.Payload) == from.Name }
			replicate := func(ops []queue.Op) {
				a.commit(ops)
				if err := f.follow(t, b, a, 0); err != nil {
					t.Fatal(err)
				}
			}
			original := a.declare(queue.Definition{Name: "q", Events: queue.AllEvents, ExpiryAddress: "dead"})
			dead := a.declare(queue.Definition{Name: "dead", Events: queue.AllEvents})
			replicate(nil)
			enqueue := original.Place(nil, 1, &queue.Message{})
			if c.arrives == beforePromotion {
				replicate(enqueue)
			}
			q := b.state.Queue("q")
			f.Remember(q)
			b.commit(b.state.Queue("dead").SetRole(q.SetRole(nil, queue.Live), queue.Live))
			switch c.arrives {
			case afterPromotion:
				replicate(enqueue)
			case never:
				a.state.Apply(enqueue)
			}
			replicate(original.Place(nil, 2, &queue.Message{}))
			b.commit(purgeRange(nil, q, 0, 3))
			if c.change != nil {
				b.commit(c.change(b, q))
			}
			replicate(original.Remove(dead.Place(nil, 1, &queue.Message{Payload: []byte(c.expiredFrom)}), 1, queue.Expired))
			if got := b.state.Queue("dead").Stats().Count; got != c.want {
				t.Errorf("dead has %d messages, want %d", got, c.want)
			}
		})
	}
}

// promotedTemplate is a promoted template that covers the queue "dead".
type promotedTemplate struct{ Families }

func (promotedTemplate) Inherits(d *queue.Definition) bool { return d.Name == "dead" }

// The source's template creates the expiry queue for a message that the promoted site has consumed.
func TestNewQueueOfAPromotedTemplateSkipsAnObsoleteExpiry(t *testing.T) {
	a, b := &site{T: t, origin: "a"}, &site{T: t, origin: "b"}
	f := b.follower("bridge")
	f.Bridge.Definition.Bridge.Sync, f.Families = true, promotedTemplate{}
	f.IsExpiry = func(*queue.Message, *queue.Definition, *queue.Definition) bool { return true }
	original := a.declare(queue.Definition{Name: "q", Events: queue.AllEvents, ExpiryAddress: "dead"})
	if err := f.follow(t, b, a, 0); err != nil {
		t.Fatal(err)
	}
	q := b.state.Queue("q")
	b.commit(q.SetRole(nil, queue.Live))
	a.commit(original.Place(nil, 1, &queue.Message{}))
	if err := f.follow(t, b, a, 0); err != nil {
		t.Fatal(err)
	}
	b.commit(q.Remove(nil, 1, queue.Taken))
	ops, dead, _ := a.state.Declare(nil, &queue.Definition{Name: "dead", Events: queue.AllEvents})
	a.commit(original.Remove(dead.Place(ops, 1, &queue.Message{}), 1, queue.Expired))
	if err := f.follow(t, b, a, 0); err != nil {
		t.Fatal(err)
	}
	if got := b.state.Queue("dead").Stats().Count; got != 0 || f.Needs {
		t.Errorf("dead has %d messages, and Needs is %v; want no message and no sync", got, f.Needs)
	}
}
