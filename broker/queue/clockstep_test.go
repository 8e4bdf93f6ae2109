package queue

import "testing"

// QUEUE 13.11: which times a step moves, in a queue and in a message that is in none yet, and that a queue which is loaded again
// gets the same expiry times without knowing their origins.
func TestWhichTimesAStepMoves(t *testing.T) {
	const now, due, expires = 100_000, 200_000, 300_000
	cases := []struct {
		name          string
		origins       Origins
		arrived       int64
		forward, back bool // the expiry time moves in that direction
	}{
		{"own", OwnExpiry | OwnDue, now, true, true},
		{"foreign", ForeignExpiry, now, false, false},
		{"foreign expiry", ForeignExpiry | OwnDue, now, false, false},
		{"foreign due time", OwnExpiry, now, true, true},
		{"loaded", 0, now, true, false},
		{"loaded, from the future", 0, now + 1, false, false},
	}
	for _, by := range []int64{5000, -5000} {
		message := func(i int, o Origins) *Message {
			return &Message{Size: 1, Arrived: cases[i].arrived, Expires: expires, Origins: o, Annotations: Delay{Due: due}.Annotate(nil)}
		}
		running, q := backlog(t, 0)
		restarted, loaded := backlog(t, 0)
		for i, c := range cases {
			running.Apply([]Op{{Kind: Enqueue, Queue: q.ID, Seq: Seq(i + 1), Message: message(i, c.origins)}})
			restarted.Apply([]Op{{Kind: Enqueue, Queue: loaded.ID, Seq: Seq(i + 1), Message: message(i, 0)}})
		}
		step := q.PlanStep(ClockStep{By: by, Latest: now})
		restarted.Apply(q.MoveDelays(nil, step))
		q.FollowStep(step)
		loaded.FollowStep(step)
		for i, c := range cases {
			wantExpiry, wantDue := int64(expires), int64(due)
			if (by > 0 && c.forward) || (by < 0 && c.back) {
				wantExpiry += by
			}
			if c.origins&OwnDue != 0 {
				wantDue += by
			}
			queued, _ := q.Get(Seq(i + 1))
			reloaded, _ := loaded.Get(Seq(i + 1))
			waiting := message(i, c.origins)
			step.MoveTimes(waiting)
			for where, m := range map[string]*Message{"queued": &queued, "loaded again": &reloaded, "waiting": waiting} {
				if m.Expires != wantExpiry || m.Due() != wantDue {
					t.Errorf("%s, %s, step by %d: it expires at %d and is due at %d, want %d and %d", c.name, where, by, m.Expires, m.Due(), wantExpiry, wantDue)
				}
			}
		}
	}
}

// QUEUE 13.11: a queue's time to live counts from the due time, so it is by the same clock.
func TestQueueTTLHasTheOriginOfTheDueTime(t *testing.T) {
	for given, want := range map[Origins]Origins{0: ForeignExpiry, OwnDue: OwnDue | OwnExpiry} {
		m := Message{Arrived: 1, Origins: given, Annotations: Delay{Due: 100}.Annotate(nil)}
		if (&Definition{DefaultTTL: 10}).LimitTTL(&m); m.Origins != want {
			t.Errorf("the origins %03b have become %03b, want %03b", given, m.Origins, want)
		}
	}
}

// QUEUE 13.11: the clock steps while the store writes a redelivery delay.
func TestStepMovesADelayThatIsNotAppliedYet(t *testing.T) {
	const now, delay, by = 100_000, 2000, 5000
	s, q := backlog(t, 1)
	q.Definition.Backoff.Delay = delay
	proposed, _ := q.ModifyAt(nil, 1, true, nil, now)
	if !q.HasDelays() {
		t.Error("the queue does not report its proposed delay")
	}
	moved := q.MoveDelays(nil, ClockStep{By: by})
	if len(moved) != 1 {
		t.Fatalf("%d operations store the moved delay, want 1", len(moved))
	}
	for i, ops := range [][]Op{proposed, moved} {
		if s.Apply(ops); q.NextWake() != now+delay+by {
			t.Errorf("after batch %d, the message is due at %d, want %d", i, q.NextWake(), now+delay+by)
		}
	}
}
