package queue

import (
	"fmt"
	"slices"
	"testing"
)

// rig is a state with one queue, whose proposals are applied at once.
type rig struct {
	*testing.T
	s State
	q *Queue
}

func newRig(t *testing.T, d Definition) *rig {
	r := &rig{T: t}
	d.Name = "q"
	b, q, err := r.s.Declare(nil, &d)
	if err != nil {
		t.Fatal(err)
	}
	r.q = q
	r.s.Apply(b)
	return r
}

// put enqueues one message for each name, which is its payload, with the digit at its end as priority.
func (r *rig) put(names ...string) (v Verdict) {
	for _, name := range names {
		m := &Message{Payload: []byte(name), Size: uint32(len(name)), Priority: 4}
		if c := name[len(name)-1]; c >= '0' && c <= '9' {
			m.Priority = c - '0'
		}
		var b []Op
		b, v = r.q.Propose(nil, m)
		r.s.Apply(b)
	}
	return v
}

func (r *rig) remove(s Seq, why Reason) { r.s.Apply(r.q.Remove(nil, s, why)) }

// take returns up to n messages that c gets.
func (r *rig) take(c *Consumer, n int) (names []string, seqs []Seq) {
	for range n {
		s, m, ok := c.Next()
		if !ok {
			break
		}
		names, seqs = append(names, string(m.Payload)), append(seqs, s)
	}
	return names, seqs
}

func (r *rig) want(got []string, want ...string) {
	r.Helper()
	if !slices.Equal(got, want) {
		r.Errorf("got %q, want %q", got, want)
	}
}

func TestReleasedMessageReturnsToItsPlace(t *testing.T) {
	r := newRig(t, Definition{})
	a, b := &Consumer{}, &Consumer{}
	r.q.Attach(a)
	r.q.Attach(b)
	r.put("one", "two", "three", "four")
	got, seqs := r.take(a, 3)
	r.want(got, "one", "two", "three")
	r.q.Release(seqs[1], a, false)
	r.q.Release(seqs[0], a, true) // undeliverable here
	got, _ = r.take(a, 1)
	r.want(got, "two")
	got, _ = r.take(b, 9)
	r.want(got, "one", "four")
	r.remove(seqs[2], Taken)
	if s := r.q.Stats(); s.Count != 3 || s.Acquired != 3 || s.Dequeued[Taken] != 1 {
		t.Errorf("stats %+v", s)
	}
}

func TestPriorityLevelsAreStrict(t *testing.T) {
	for _, tt := range []struct {
		levels int
		want   []string
	}{
		{1, []string{"a0", "b4", "c5", "d9", "e3", "f6"}},
		{2, []string{"c5", "d9", "f6", "a0", "b4", "e3"}},
		{3, []string{"c5", "d9", "f6", "b4", "a0", "e3"}},
		{10, []string{"d9", "f6", "c5", "b4", "e3", "a0"}},
	} {
		r := newRig(t, Definition{Priorities: tt.levels})
		r.put("a0", "b4", "c5", "d9", "e3", "f6")
		for _, c := range []*Consumer{{Browse: true}, {Match: func(*Message) bool { return true }}} {
			r.q.Attach(c)
			got, seqs := r.take(c, 9)
			r.want(got, tt.want...)
			if !c.Browse {
				for _, s := range seqs {
					r.q.Release(s, c, false)
				}
			}
		}
		c := &Consumer{}
		r.q.Attach(c)
		got, _ := r.take(c, 9)
		r.want(got, tt.want...)
	}
}

func TestEachConsumerTestsAMessageOnce(t *testing.T) {
	r := newRig(t, Definition{})
	tested := 0
	none := &Consumer{Match: func(*Message) bool { tested++; return false }}
	plain := &Consumer{}
	r.q.Attach(none)
	r.q.Attach(plain)
	for i := range 1000 {
		r.put(fmt.Sprint("m", i))
		r.take(none, 1)
	}
	if tested != 1000 {
		t.Errorf("1000 messages were tested %d times", tested)
	}
	_, seqs := r.take(plain, 500)
	for _, s := range seqs[100:110] {
		r.q.Release(s, plain, false)
	}
	r.take(none, 1)
	if tested != 1010 {
		t.Errorf("ten returned messages were tested %d times", tested-1000)
	}
}

func TestSendersStopAndResumeAtTheirThresholds(t *testing.T) {
	r := newRig(t, Definition{MaxCount: 1000, FlowStopCount: 900, FlowResumeCount: 500})
	c := &Consumer{}
	r.q.Attach(c)
	step := func(do func(), n int, count int64, stopped bool, times uint64) {
		t.Helper()
		for range n {
			do()
		}
		if s := r.q.Stats(); s.Count != count || s.FlowStopped != stopped || s.FlowStoppedCount != times {
			t.Errorf("at %d messages: %+v, want stopped %v, %d times", count, s, stopped, times)
		}
	}
	put := func() { r.put("m") }
	take := func() { s, _, _ := c.Next(); r.remove(s, Taken) }
	step(put, 900, 900, false, 0)
	step(put, 1, 901, true, 1)
	step(take, 401, 500, true, 1)
	step(take, 1, 499, false, 1)
}
