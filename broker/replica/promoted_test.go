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
