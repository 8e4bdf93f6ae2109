package queue

import (
	"encoding/binary"
	"testing"
)

// A storedQueue is a deep queue whose payloads are only in the store. Each is the message's group and its key, as two numbers.
type storedQueue struct {
	*Queue
	payloads [][]byte // by sequence number
	loads    int
}

func newStoredQueue(tb testing.TB, depth int, groupOf func(i int) uint64) *storedQueue {
	tb.Helper()
	s := &State{Memory: 1, GroupOf: binary.BigEndian.Uint64}
	ops, q, err := s.Declare(nil, &Definition{Name: "q", Durable: true, Backoff: Backoff{Delay: 1, Multiplier: 1, Max: 1}})
	if err != nil {
		tb.Fatal(err)
	}
	s.Apply(ops)
	x := &storedQueue{Queue: q, payloads: [][]byte{nil}}
	for i := range depth {
		x.put(groupOf(i), uint64(i))
	}
	return x
}

func (q *storedQueue) put(group, key uint64) {
	payload := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, group), key)
	q.payloads = append(q.payloads, payload)
	ops, _ := q.Propose(nil, &Message{Payload: payload, Size: 16, Durable: true})
	q.state.Apply(ops)
}

func (q *storedQueue) consumer() *Consumer {
	c := &Consumer{}
	q.Attach(c)
	return c
}

// next is Next with the payloads that it needs. It returns 0 if there is no message.
func (q *storedQueue) next(c *Consumer) Seq {
	for {
		if s, _, ok := c.Next(); ok || c.Exhausted() {
			return s
		}
		for _, s := range c.Missing(nil, 1) {
			q.Load(s, q.payloads[s])
			q.loads++
		}
	}
}

func TestNewConsumerSkipsOwnedGroupsWithoutPayloadsOrMemory(t *testing.T) {
	const depth, groups = 100_000, 100
	q := newStoredQueue(t, depth+1, func(i int) uint64 { return uint64(1 + i%groups + i/depth*groups) })
	owner := q.consumer()
	for range groups {
		q.next(owner)
	}
	q.loads = 0
	before := q.Resident()
	if got := q.next(q.consumer()); got != depth+1 || q.loads != 1 || q.Resident() > before+1000 {
		t.Errorf("got message %d after %d loads, with %d more bytes; want the free group's, behind the backlog", got, q.loads, q.Resident()-before)
	}
}

func TestRetryInAGroupDoesNotVisitItsBacklog(t *testing.T) {
	q := newStoredQueue(t, 100_000, func(int) uint64 { return 1 })
	c, other := q.consumer(), q.consumer()
	for round := range int64(10) {
		q.state.Refresh()
		s := q.next(c)
		ops, _ := q.ModifyAt(nil, s, true, nil, 1+2*round)
		q.state.Apply(ops)
		q.Release(s, c, false)
		if s != 1 || q.next(c) != 0 || q.next(other) != 0 {
			t.Fatalf("round %d: got message %d, or a later one during its delay", round, s)
		}
		q.Wake(2+2*round, 1)
		if logged := q.returnLog.end(); round > 0 && (q.state.skipped > 10 || logged > 50) {
			t.Errorf("round %d has skipped %d messages, and the return log has had %d entries", round, q.state.skipped, logged)
		}
	}
}

func TestSignaturesSpareTheNextConsumerThePayloads(t *testing.T) {
	const depth = 20_000
	q := newStoredQueue(t, depth, func(int) uint64 { return 0 })
	keyOf := func(m *Message) uint64 { return binary.BigEndian.Uint64(m.Payload[8:]) }
	sign := func(key uint64) uint64 { return key<<32 | ^key&(1<<32-1) }
	q.SetSigner(func(m *Message) uint64 { return sign(keyOf(m)) })
	receive := func(key uint64, wantLoads int) {
		t.Helper()
		c := &Consumer{Match: func(m *Message) bool { return keyOf(m) == key }, Masks: []uint64{sign(key)}}
		q.Attach(c)
		defer q.Detach(c)
		q.loads = 0
		if got := q.next(c); got != Seq(key+1) || q.loads != wantLoads {
			t.Errorf("got message %d after %d loads, want %d after %d", got, q.loads, key+1, wantLoads)
		}
	}
	receive(depth-1, depth)
	receive(depth-2, 1)
	q.SetSigner(func(m *Message) uint64 { return sign(keyOf(m)) })
	receive(depth-3, depth-2)
}

func TestSleeperSkipsWhatTheWatcherHasRead(t *testing.T) {
	const depth = 1000
	q := newStoredQueue(t, 0, nil)
	q.SetSigner(func(m *Message) uint64 { return uint64(m.Payload[15]) })
	c := &Consumer{Match: func(m *Message) bool { return m.Payload[15] == 1 }, Masks: []uint64{1}}
	q.Attach(c)
	w := q.Watch()
	for i := range depth {
		q.put(0, uint64(2-(i+1)/depth))
		q.Load(q.Last(), q.payloads[q.Last()])
		w.Next(true)
	}
	if got := q.next(c); got != depth || q.loads != 1 {
		t.Errorf("got message %d after %d loads, want the last after one", got, q.loads)
	}
}

func TestManyReopenedGroupsTakeOnePass(t *testing.T) {
	const depth, groups = 50_000, 5000
	q := newStoredQueue(t, depth, func(i int) uint64 { return uint64(1 + i%groups) })
	owner, other := q.consumer(), q.consumer()
	for range groups {
		q.next(owner)
	}
	q.next(other)
	q.Detach(owner)
	for s := range Seq(groups) {
		q.Release(s+1, nil, false)
	}
	q.state.Refresh()
	for want := Seq(1); want <= depth; want++ {
		if got := q.next(other); got != want {
			t.Fatalf("got message %d, want %d", got, want)
		}
	}
	if q.state.skipped > depth {
		t.Errorf("the searches have passed %d leaves", q.state.skipped)
	}
}

func TestFoundMessageIsOfferedAlthoughTheLookAheadPauses(t *testing.T) {
	q := newStoredQueue(t, 0, nil)
	ops, _ := q.Propose(nil, &Message{Payload: make([]byte, 16), Size: 16, Priority: 5})
	q.state.Apply(ops)
	q.payloads = append(q.payloads, nil)
	owner := q.consumer()
	q.next(owner)
	for range 1000 {
		q.put(1, 0)
	}
	q.next(owner)
	q.Release(1, nil, false)
	q.state.Offers, q.state.Patience = true, 2
	c := q.consumer()
	c.Next()
	if offers := c.Offer(nil, 10); len(offers) != 1 || offers[0].Seq != 1 {
		t.Errorf("got %+v, want an offer of the first message", offers)
	}
}

func TestJoiningConsumersShareOneSearch(t *testing.T) {
	const depth = 64 * 100
	q := newStoredQueue(t, depth, func(i int) uint64 { return uint64(1 + i%2) })
	owner := q.consumer()
	q.next(owner)
	q.next(owner)
	scout := q.consumer() // it is further than the others will be, with more visits than they can copy
	q.next(scout)
	for range maxCopiedVisits + 1 {
		q.Release(q.next(owner), owner, false)
	}
	q.state.Patience = 2
	var joined []*Consumer
	for range 200 {
		joined = append(joined, q.consumer())
	}
	for _, c := range joined { // one turn for each
		q.state.Refresh()
		scout = c.Follow(scout)
		c.Next()
	}
	if !joined[len(joined)-1].Exhausted() {
		t.Error("200 turns have not passed 100 leaves")
	}
	if q.state.Refresh(); owner.Follow(scout) != scout || q.next(owner) != 3 {
		t.Error("the owner has passed its own messages")
	}
}

// A scout that does not search, such as a standby consumer, must not undo the progress of its follower.
func TestIdleScoutDoesNotRestartASearch(t *testing.T) {
	const groups = 2 * maxGroupVisits
	q := newStoredQueue(t, 2*groups, func(i int) uint64 { return uint64(1 + i%groups) })
	owner := q.consumer()
	var taken []Seq
	for range groups {
		taken = append(taken, q.next(owner))
	}
	var idle, c Consumer
	for _, x := range []*Consumer{&idle, &c} {
		x.Match = func(*Message) bool { return false }
		q.Attach(x)
		q.next(x)
	}
	q.Detach(owner)
	for _, s := range taken {
		q.Release(s, owner, false)
	}
	q.state.Patience = 2
	for turn := 0; turn == 0 || !c.Exhausted(); turn++ {
		if turn == 10*groups {
			t.Fatal("the search does not end")
		}
		q.state.Refresh()
		c.Follow(&idle)
		c.Next()
		for _, s := range c.Missing(nil, 1) {
			q.Load(s, q.payloads[s])
		}
	}
}
