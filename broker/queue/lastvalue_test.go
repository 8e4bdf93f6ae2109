package queue

import (
	"math/rand/v2"
	"testing"
)

// Random proposals, withdrawals and removals leave exactly the newest message of each value, and no memory once the queue is empty.
func TestLastValuesAgainstModel(t *testing.T) {
	for _, ring := range []bool{false, true} {
		random := rand.New(rand.NewPCG(1, 2))
		s := State{ValueOf: func(payload []byte, _ *Definition) Value { return Value{payload[0]} }}
		ops, q, _ := s.Declare(nil, &Definition{Name: "q", LastValueKey: "k", MaxCount: 6, MaxSize: 30, Ring: ring})
		s.Apply(ops)
		contents := func() map[byte]Seq {
			found := map[byte]Seq{}
			for seq, m := range q.Waiting(0) {
				if found[m.Payload[0]] != 0 {
					t.Fatalf("the value %d is in the queue twice", m.Payload[0])
				}
				found[m.Payload[0]] = seq
			}
			return found
		}
		for range 5000 {
			ops = nil
			want, last := contents(), byte(0)
			withdrawn := random.IntN(3) == 0
			for range 1 + random.IntN(4) {
				value, size := byte(1+random.IntN(8)), 1+random.IntN(8)
				var v Verdict
				ops, v = q.Propose(ops, &Message{Payload: append([]byte{value}, make([]byte, size-1)...), Size: uint32(size)})
				if v == OK && !withdrawn {
					want[value], last = q.Last(), value
				}
			}
			if withdrawn {
				s.Withdraw(ops)
			} else {
				s.Apply(ops)
			}
			got := contents()
			for value, seq := range want {
				if mayBeDisplaced := ring && !withdrawn && value != last; got[value] != seq && (got[value] != 0 || !mayBeDisplaced) {
					t.Fatalf("the value %d has message %d, want %d", value, got[value], seq)
				}
			}
			if stats := q.Stats(); stats.Count > 6 || stats.Size > 30 {
				t.Fatalf("the queue has %d messages of %d bytes", stats.Count, stats.Size)
			}
			s.Apply(q.Remove(nil, got[byte(random.IntN(16))], Taken))
		}
		if n := q.Stats().Count; q.Resident() < n*(entryOverhead+valueOverhead) {
			t.Errorf("%d messages count as %d bytes, which leaves out their values", n, q.Resident())
		}
		for _, seq := range contents() {
			s.Apply(q.Remove(nil, seq, Taken))
		}
		if q.Resident() != 0 || len(q.values().newest) != 0 {
			t.Errorf("the empty queue has %d bytes and %d values", q.Resident(), len(q.values().newest))
		}
	}
}

func TestOnlyFractionsNeedVersion4(t *testing.T) {
	for factor, want := range map[float64]int{1: 3, 2: 3, 1.5: 4, 2.000001: 4} {
		d := Definition{Backoff: Backoff{Delay: 1000}}
		if d.SetBackoffFactor(factor); d.Version() != want || d.BackoffFactor() != factor {
			t.Errorf("the factor %v is %v in version %d, want version %d", factor, d.BackoffFactor(), d.Version(), want)
		}
	}
}

func TestFullQueueTakesReplacementsDuringItsScan(t *testing.T) {
	for _, ring := range []bool{false, true} {
		s := State{ValueOf: func(payload []byte, _ *Definition) Value { return Value{payload[0]} }}
		ops, q, _ := s.Declare(nil, &Definition{Name: "q", LastValueKey: "k", MaxCount: 2, Ring: ring})
		s.Apply(ops)
		propose := func(value byte) Verdict {
			ops, v := q.Propose(nil, &Message{Payload: []byte{value}, Size: 1})
			s.Apply(ops)
			return v
		}
		propose(1)
		propose(2)
		q.resetValues() // as after a start
		if v := propose(2); v != OK {
			t.Fatalf("ring %t: the replacement got the verdict %d", ring, v)
		}
		if !ring && (propose(3) != OK || propose(4) != FullCount) {
			t.Errorf("the queue takes %d messages during its scan, want twice its limit", q.Stats().Count)
		}
		q.Scan(10, func(seq Seq) { s.Apply(q.Remove(nil, seq, Replaced)) })
		for value, want := range map[byte]Seq{1: 1, 2: 3} {
			if got, _ := q.newestOf(Value{value}); got != want {
				t.Errorf("ring %t: the value %d has message %d, want %d", ring, value, got, want)
			}
		}
	}
}

func TestValueIsReadOnceForAllCopies(t *testing.T) {
	reads := 0
	s := State{ValueOf: func(payload []byte, _ *Definition) Value { reads++; return Value{payload[0]} }}
	var queues []*Queue
	for _, name := range []string{"a", "b", "c"} {
		ops, q, _ := s.Declare(nil, &Definition{Name: name, LastValueKey: "k"})
		s.Apply(ops)
		queues = append(queues, q)
	}
	for i, value := range []byte{1, 2, 1} {
		for _, q := range queues {
			ops, _ := q.Propose(nil, &Message{Payload: []byte{value}, Size: 1, Shared: uint64(i + 1)})
			s.Apply(ops)
		}
	}
	if count := queues[2].Stats().Count; reads != 3 || count != 2 {
		t.Errorf("three messages took %d reads and left %d values, want 3 and 2", reads, count)
	}
}
