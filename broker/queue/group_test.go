package queue

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"
)

// groupedQueue returns an empty queue, and a function that enqueues a message of a group.
func groupedQueue(tb testing.TB) (*State, *Queue, func(group int)) {
	s, q := backlog(tb, 0)
	s.GroupOf = binary.BigEndian.Uint64
	var ops []Op
	return s, q, func(group int) {
		ops, _ = q.Propose(ops[:0], &Message{Payload: binary.BigEndian.AppendUint64(nil, uint64(group)), Size: 8})
		s.Apply(ops)
	}
}

func TestLeastRecentlyUsedIdleGroupIsForgotten(t *testing.T) {
	s, q, put := groupedQueue(t)
	owner, other := &Consumer{}, &Consumer{}
	q.Attach(owner)
	q.Attach(other)
	const unsettled, hot, cold = 1, 2, 3
	put(unsettled)
	owner.Next()
	for g := cold; g < 2*MaxIdleGroups; g++ {
		for _, group := range []int{g, hot} {
			put(group)
			seq, _, _ := owner.Next()
			s.Apply(q.Remove(nil, seq, Taken))
		}
	}
	if got := q.Stats().Groups; got != MaxIdleGroups+1 {
		t.Errorf("%d groups are assigned, want %d", got, MaxIdleGroups+1)
	}
	put(unsettled)
	put(hot)
	put(cold)
	if _, m, ok := other.Next(); !ok || s.GroupOf(m.Payload) != cold {
		t.Errorf("another consumer got %x, %v, want the message of the forgotten group", m.Payload, ok)
	}
}

func TestMessagesOfOtherConsumersGroupsAreNotOffered(t *testing.T) {
	s, q, put := groupedQueue(t)
	owner, other := &Consumer{}, &Consumer{}
	q.Attach(owner)
	q.Attach(other)
	put(1)
	owner.Next()
	s.Offers = true
	put(2)
	put(1)
	put(2)
	if offers := other.Offer(nil, 10); len(offers) != 2 || offers[0].Seq != 2 || offers[1].Seq != 4 {
		t.Errorf("got %+v, want offers of messages 2 and 4", offers)
	}
}

// BenchmarkGroups enqueues, acquires and dequeues one message of 1000 groups, which consumers poll in turn.
func BenchmarkGroups(b *testing.B) {
	for _, n := range []int{1, 10, 100} {
		b.Run(fmt.Sprint(n, "-consumers"), func(b *testing.B) {
			s, q, put := groupedQueue(b)
			consumers := make([]Consumer, n)
			for i := range consumers {
				q.Attach(&consumers[i])
			}
			var ops []Op
			for turn := 0; b.Loop(); {
				put(1 + rand.IntN(1000))
				for ok := false; !ok; turn++ {
					var seq Seq
					if seq, _, ok = consumers[turn%n].Next(); ok {
						ops = q.Remove(ops[:0], seq, Taken)
						s.Apply(ops)
					}
				}
			}
		})
	}
}
