package replica

import (
	"testing"

	"qdrouter/broker/queue"
)

// A replica has the messages 1, 2 and 5 of five when it is promoted, and its consumers take them before the sync arrives.
func TestPromotedReplicaTakesOnlyMessagesThatItNeverHad(t *testing.T) {
	for name, c := range map[string]struct {
		ranges int // 0 = promoted by an earlier release, which has not recorded them
		role   queue.Role
		want   int64
	}{
		"recorded": {2, queue.Live, 2}, "handed back since": {2, queue.Former, 2},
		"too many ranges, so one is repeated": {1, queue.Live, 3}, "not recorded": {0, queue.Live, 0},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := &site{T: t, origin: "a"}, &site{T: t, origin: "b"}
			f := b.follower("bridge")
			original := a.declare(queue.Definition{Name: "q", Events: queue.AllEvents})
			for range 5 {
				ops, _ := original.Propose(nil, &queue.Message{Payload: []byte("m"), Size: 1})
				a.commit(ops)
			}
			a.rec.Define(original, true)
			a.write()
			if err := f.follow(t, b, a, 0); err != nil {
				t.Fatal(err)
			}
			q := b.state.Queue("q")
			b.commit(purgeRange(nil, q, 3, 5))
			if d := *q.Definition; c.ranges > 0 {
				came := q.Ranges(d.Missing, d.Until, c.ranges)
				d.Came = &came
				ops, _ := q.Set(nil, &d)
				b.commit(ops)
			}
			b.commit(q.SetRole(nil, queue.Live))
			b.commit(purgeRange(nil, q, 0, q.Next()))
			b.commit(q.SetRole(nil, c.role))
			a.commit(original.SetRole(nil, queue.Former))
			a.sync(original, 2)
			if err := f.follow(t, b, a, 0); err != nil {
				t.Fatal(err)
			}
			if got := q.Stats().Count; got != c.want {
				t.Errorf("the sync has brought %d messages, want %d", got, c.want)
			}
		})
	}
}

func TestSecondSyncExtendsTheMissingRange(t *testing.T) {
	a, b := &site{T: t, origin: "a"}, &site{T: t, origin: "b"}
	f := b.follower("bridge")
	original := a.declare(queue.Definition{Name: "q", Events: queue.AllEvents})
	for range 2 {
		ops, _ := original.Propose(nil, &queue.Message{Payload: []byte("m"), Size: 1})
		a.commit(ops)
		a.rec.Define(original, true)
		a.write()
	}
	if err := f.follow(t, b, a, 0); err != nil {
		t.Fatal(err)
	}
	if d := b.state.Queue("q").Definition; d.Missing != 1 || d.Until != original.Next() {
		t.Errorf("the range [%d, %d) is missing, want [1, %d)", d.Missing, d.Until, original.Next())
	}
}

// One batch of the source has a message for the queue "dead", and then expires message 1 of "q", which the promoted site does not contain.
func TestPromotedQueueSkipsOnlyTheExpiryOfAMessageThatItHad(t *testing.T) {
	const beforePromotion, afterPromotion, never = 0, 1, 2
	setRole := func(r queue.Role) func(*site, *queue.Queue) []queue.Op {
		return func(_ *site, q *queue.Queue) []queue.Op { return q.SetRole(nil, r) }
	}
	for name, c := range map[string]struct {
		expiredFrom string
		arrives     int // when the original arrives
		change      func(*site, *queue.Queue) []queue.Op
		want        int64
	}{
		"its move":                       {"q", beforePromotion, nil, 0},
		"the original came late":         {"q", afterPromotion, nil, 0},
		"a gap has taken the original":   {"q", never, nil, 1},
		"a client's message":             {"", beforePromotion, nil, 1},
		"a move from another queue":      {"other", beforePromotion, nil, 1},
		"the queue has been handed back": {"q", beforePromotion, setRole(queue.Former), 0},
		"the destination is a replica":   {"q", beforePromotion, func(b *site, _ *queue.Queue) []queue.Op { return b.state.Queue("dead").SetRole(nil, queue.Copy) }, 1},
		"the queue is a replica":         {"q", beforePromotion, setRole(queue.Copy), 1},
		"the queue is incomplete":        {"q", beforePromotion, func(_ *site, q *queue.Queue) []queue.Op { return setMissing(nil, q, 1, 2) }, 1},
		"the queue has been deleted":     {"q", beforePromotion, func(b *site, q *queue.Queue) []queue.Op { return b.state.Delete(nil, q) }, 1},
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
			original := a.declare(queue.Definition{Name: "q", Events: queue.AllEvents})
			dead := a.declare(queue.Definition{Name: "dead", Events: queue.AllEvents})
			replicate(nil)
			enqueue := original.Place(nil, 1, &queue.Message{})
			if c.arrives == beforePromotion {
				replicate(enqueue)
			}
			q := b.state.Queue("q")
			d := *q.Definition
			d.Came = new(q.Ranges(0, q.Next(), 1))
			ops, _ := q.Set(nil, &d)
			b.commit(b.state.Queue("dead").SetRole(q.SetRole(ops, queue.Live), queue.Live))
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
	original := a.declare(queue.Definition{Name: "q", Events: queue.AllEvents})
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
