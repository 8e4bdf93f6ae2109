package replica

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"qdrouter/broker/queue"
)

// A site has queues, and a log if another site follows it.
type site struct {
	*testing.T
	state    queue.State
	log      [][]byte
	origin   string
	rec      Recorder
	received int // events that the other site has received
}

func (s *site) declare(d queue.Definition) *queue.Queue {
	s.Helper()
	ops, q, err := s.state.Declare(nil, &d)
	if err != nil {
		s.Fatal(err)
	}
	s.commit(ops)
	return q
}

// commit applies operations, and writes their events to the log.
func (s *site) commit(ops []queue.Op) {
	s.rec.Record(&s.state, ops)
	s.write()
	s.state.Apply(ops)
}

func (s *site) write() {
	parts := s.rec.Take()
	for i, records := range parts {
		e := Event{Seq: queue.Seq(len(s.log) + 1), Made: 1_700_000_000_000, Origin: s.origin, More: i < len(parts)-1, Records: records}
		s.log = append(s.log, e.Append(nil))
	}
}

// sync writes all messages of a queue to the log, step at a time.
func (s *site) sync(q *queue.Queue, step int) {
	s.rec.Define(q, true)
	for from := queue.Seq(0); from < q.Next(); {
		to := q.Next()
		var seqs []queue.Seq
		var messages []queue.Message
		for seq, ok := q.From(from); ok; seq, ok = q.From(seq + 1) {
			if len(seqs) == step {
				to = seq
				break
			}
			m, _ := q.Get(seq)
			seqs, messages = append(seqs, seq), append(messages, m)
		}
		s.rec.Contents(q, from, to, seqs, messages)
		s.write()
		from = to
	}
}

// follower makes the site follow a log.
func (s *site) follower(name string) *Follower {
	return &Follower{State: &s.state, Bridge: s.declare(queue.Definition{Name: name, Role: queue.Bridging}), Touch: func(*queue.Queue) {},
		Ours: func(origin string) bool { return origin == s.origin }}
}

// follow applies the source's events starting at from, and skips those that the follower already has.
func (f *Follower) follow(t *testing.T, s, source *site, from int) error {
	var b Batch
	for _, text := range source.log[from:] {
		e, err := Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		if e.Seq < f.Bridge.Next() {
			continue
		}
		if err := b.Add(&e); err != nil {
			t.Fatal(err)
		}
		if e.More {
			continue
		}
		if err := f.Fits(&b); err != nil {
			return err
		}
		s.commit(f.Bridge.Advance(f.Apply(nil, &b, e.Origin), e.Seq))
		source.received = int(e.Seq)
		b = Batch{}
	}
	return nil
}

// contents lists a queue's messages, one a line; with places, it includes their sequence numbers.
func contents(q *queue.Queue, places bool) string {
	var b strings.Builder
	for seq, ok := q.From(0); ok; seq, ok = q.From(seq + 1) {
		m, _ := q.Get(seq)
		if places {
			fmt.Fprintf(&b, "%d: ", seq)
		}
		fmt.Fprintf(&b, "%s %d %q\n", m.Payload, m.DeliveryCount, m.Annotations)
	}
	return b.String()
}

// change appends the operations of a random client action on a queue.
func change(r *rand.Rand, q *queue.Queue, ops []queue.Op, n int) []queue.Op {
	first, some := q.From(0)
	if some && r.IntN(3) == 0 {
		for range r.IntN(5) {
			first, _ = q.From(first + 1)
		}
	}
	switch r.IntN(5) {
	case 0, 1:
		if some && !q.Leaving(first) {
			return q.Remove(ops, first, queue.Taken)
		}
	case 2:
		if some && !q.Leaving(first) {
			ops, _ = q.Modify(ops, first, true, []byte{0xc1, 1, byte(n)})
			return ops
		}
	}
	payload := fmt.Appendf(make([]byte, 0, 64), "%s %d", q.Definition.Name, n)
	m := &queue.Message{Payload: payload, Size: uint32(len(payload)), Durable: n%2 == 0, Priority: byte(n % 10), Arrived: int64(n)}
	ops, _ = q.Propose(ops, m)
	return ops
}

// After any changes and any redelivery of events, a replica equals its queue, and an enqueue-only queue has each message once.
func TestReplicasMatchTheirQueues(t *testing.T) {
	for seed := range uint64(8) {
		r := rand.New(rand.NewPCG(seed, 1))
		here, there := &site{T: t, origin: "here"}, &site{T: t}
		a := here.declare(queue.Definition{Name: "a", Events: queue.AllEvents})
		b := here.declare(queue.Definition{Name: "b", Events: queue.Enqueues})
		here.declare(queue.Definition{Name: "c"})
		var sent strings.Builder
		f := there.follower("bridge")
		for n := range 500 {
			var ops []queue.Op
			for range 1 + r.IntN(20) {
				ops = change(r, a, ops, n)
				ops = change(r, b, ops, n)
				ops = change(r, here.state.Queue("c"), ops, n)
			}
			for i := range ops {
				if ops[i].Kind == queue.Enqueue && ops[i].Queue == b.ID {
					fmt.Fprintf(&sent, "%s 0 \"\"\n", ops[i].Message.Payload)
				}
			}
			here.commit(ops)
			if r.IntN(20) == 0 {
				if err := f.follow(t, there, here, max(0, here.received-r.IntN(100))); err != nil {
					t.Fatal(err)
				}
			}
		}
		if err := f.follow(t, there, here, 0); err != nil {
			t.Fatal(err)
		}
		if got, want := contents(there.state.Queue("a"), true), contents(a, true); got != want {
			t.Fatalf("seed %d: the replica has\n%s\nwant\n%s", seed, got, want)
		}
		if got, want := contents(there.state.Queue("b"), false), sent.String(); got != want {
			t.Fatalf("seed %d: the enqueue-only queue has\n%s\nwant\n%s", seed, got, want)
		}
		if there.state.Queue("c") != nil || f.Unknown > 0 {
			t.Errorf("seed %d: the follower has a queue that is not replicated, or %d unknown messages", seed, f.Unknown)
		}
	}
}

// A sync repairs a replica that missed events, even while the queue changes.
func TestSyncRepairsAReplica(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 1))
	here, there := &site{T: t, origin: "here"}, &site{T: t}
	a, b := here.declare(queue.Definition{Name: "a", Events: queue.AllEvents}), here.declare(queue.Definition{Name: "b", Events: queue.Enqueues})
	f := there.follower("bridge")
	id := 0
	run := func(n int) {
		for range n {
			id++
			here.commit(change(r, b, change(r, a, nil, id), id))
		}
	}
	run(500)
	if err := f.follow(t, there, here, 0); err != nil {
		t.Fatal(err)
	}
	run(500) // these events are lost
	for i := range 100 {
		ops, _ := b.Propose(nil, &queue.Message{Payload: fmt.Appendf(nil, "lost-%d", i)})
		here.commit(ops)
	}
	lost := len(here.log)
	run(50)                                            // these reveal the gap
	here.rec.Contents(b, b.Next(), b.Next(), nil, nil) // the end of an earlier sync
	here.sync(b, 7)
	here.sync(a, 7)
	run(50)
	there.commit(f.Bridge.Advance(nil, queue.Seq(lost)))
	if err := f.follow(t, there, here, lost); err != nil {
		t.Fatal(err)
	}
	if got, want := contents(there.state.Queue("a"), true), contents(a, true); got != want {
		t.Errorf("the replica has\n%s\nwant\n%s", got, want)
	}
	has := map[string]int{}
	for line := range strings.Lines(contents(there.state.Queue("b"), false)) {
		has[strings.SplitAfter(line, " 0 ")[0]]++
	}
	for line := range strings.Lines(contents(b, false)) {
		if m := line[:strings.LastIndex(line[:strings.LastIndex(line, " ")], " ")+1]; has[m+"0 "] != 1 {
			t.Errorf("the enqueue-only queue has %q %d times", m, has[m+"0 "])
		}
	}
}

// When a replica is promoted, the messages in flight still arrive in their original positions, and the former queue becomes the
// replica. Then the roles are swapped back.
func TestQueueAndReplicaSwapRoles(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 1))
	east, west := &site{T: t, origin: "east"}, &site{T: t, origin: "west"}
	fromEast, fromWest := west.follower("from east"), east.follower("from west")
	fromEast.Told = func() bool { return west.received == len(west.log) }
	fromWest.Told = func() bool { return east.received == len(east.log) }
	east.declare(queue.Definition{Name: "q", Events: queue.AllEvents})
	sites := []struct {
		s *site
		f *Follower // follows the other site's log
	}{{east, fromWest}, {west, fromEast}}
	n := 0
	run := func(q *queue.Queue) {
		for range 200 {
			n++
			sites[0].s.commit(change(r, q, nil, n))
		}
	}
	for turn := range 6 {
		live, other := sites[0], sites[1]
		q := live.s.state.Queue("q")
		run(q)
		if err := other.f.follow(t, other.s, live.s, 0); err != nil {
			t.Fatal(err)
		}
		if got, want := contents(other.s.state.Queue("q"), true), contents(q, true); got != want {
			t.Fatalf("turn %d: the replica has\n%s\nwant\n%s", turn, got, want)
		}
		run(q) // the site fails with events that the other has not received
		copied := other.s.state.Queue("q")
		other.s.commit(copied.SetRole(nil, queue.Live))
		other.s.sync(copied, 100)
		if err := live.f.follow(t, live.s, other.s, other.s.received); err == nil {
			t.Fatalf("turn %d: a queue with unreplicated messages became a replica, want an error", turn)
		}
		live.s.commit(q.SetRole(nil, queue.Former)) // the site is back, and learns of the promotion
		if err := other.f.follow(t, other.s, live.s, 0); err != nil {
			t.Fatal(err)
		}
		if got, want := contents(copied, true), contents(q, true); got != want {
			t.Fatalf("turn %d: the promoted queue has\n%s\nwant\n%s", turn, got, want)
		}
		if err := live.f.follow(t, live.s, other.s, other.s.received); err != nil {
			t.Fatal(err)
		}
		if q.Definition.Role != queue.Copy {
			t.Fatalf("turn %d: the former queue has role %d", turn, q.Definition.Role)
		}
		sites[0], sites[1] = other, live
	}
}

// Any event is either refused or applied, and consumers can use the resulting queues.
func FuzzEvents(f *testing.F) {
	define := func(name, text string) []byte {
		return fmt.Appendf(nil, "q%c%sn\x00\x01\x01%c%s", len(name), name, len(text), text)
	}
	a, m := slices.Clip(define("a", `{"Name":"a","Events":2}`)), &queue.Message{Payload: []byte("m"), Priority: 9, Duplicate: 1}
	f.Add(appendMessage(append(a, 'm'), 1, m))
	f.Add(define("a", `{"Name":"bridge","Events":2}`))
	f.Add(binary.AppendUvarint(append(appendMessage(append(a, 'm'), math.MaxUint64, m), '-', 1, 0), math.MaxUint64))
	f.Add(appendMessage(append(define("a", `{"Name":"a","Events":1,"Priorities":99}`), 'm'), 1, m))
	f.Fuzz(func(t *testing.T, records []byte) {
		s := &site{T: t}
		follower := s.follower("bridge")
		follower.Touch = func(q *queue.Queue) { _ = q.Definition.Name }
		var b Batch
		if b.Add(&Event{Records: records}) != nil || follower.Fits(&b) != nil {
			return
		}
		s.commit(follower.Apply(nil, &b, "there"))
		for _, q := range s.state.All() {
			var c queue.Consumer
			q.Attach(&c)
			c.Next()
		}
	})
}

// put adds n messages to a queue, each with an event of its own.
func (s *site) put(q *queue.Queue, n int) {
	for range n {
		ops, _ := q.Propose(nil, &queue.Message{Payload: fmt.Append(nil, q.Next())})
		s.commit(ops)
	}
}

func (f *Follower) mustFollow(s, source *site, from int) {
	s.Helper()
	if err := f.follow(s.T, s, source, from); err != nil {
		s.Fatal(err)
	}
}

func TestMessageWaitsUntilItsSequenceNumberIsFree(t *testing.T) {
	here, there := &site{T: t, origin: "here"}, &site{T: t}
	q, f := here.declare(queue.Definition{Name: "q", Events: queue.AllEvents}), there.follower("bridge")
	f.mustFollow(there, here, 0)
	copied := there.state.Queue("q")
	there.put(copied, 1)
	purged := copied.Remove(nil, 1, queue.Purged)
	here.put(q, 1)
	if f.follow(t, there, here, 0) == nil {
		t.Error("follow succeeded, want an error that makes the follower wait")
	}
	there.commit(purged)
	f.mustFollow(there, here, 0)
	if got, want := contents(copied, true), contents(q, true); got != want {
		t.Errorf("the copy has %q, want %q", got, want)
	}
}

// The former site returns after a forced promotion, and sends its last changes.
func TestLateChangeLowersNoDeliveryCount(t *testing.T) {
	here, there := &site{T: t, origin: "here"}, &site{T: t}
	q, f := here.declare(queue.Definition{Name: "q", Events: queue.AllEvents}), there.follower("bridge")
	here.put(q, 1)
	f.mustFollow(there, here, 0)
	promoted := there.state.Queue("q")
	there.commit(promoted.SetRole(nil, queue.Live))
	failed, _ := promoted.Modify(nil, 1, true, nil)
	there.commit(failed)
	q.Acquire(1)
	here.commit(q.RecordSuspects(nil))
	f.mustFollow(there, here, 0)
	if m, _ := promoted.Get(1); m.DeliveryCount != 1 || m.Suspect != 1 {
		t.Errorf("the message has %d failed deliveries and the suspect count %d, want 1 and 1", m.DeliveryCount, m.Suspect)
	}
}

// Events are lost repeatedly before a sync has finished.
func TestGapsWithinASync(t *testing.T) {
	for _, events := range []queue.Events{queue.Enqueues, queue.AllEvents} {
		for seed := range uint64(50) {
			r := rand.New(rand.NewPCG(seed, 1))
			here, there := &site{T: t, origin: "here"}, &site{T: t}
			q, f := here.declare(queue.Definition{Name: "q", Events: events}), there.follower("bridge")
			here.put(q, 1)
			f.mustFollow(there, here, 0)
			for range 4 {
				here.put(q, 1+r.IntN(5))
				here.sync(q, 2)
			}
			for i := here.received; i < len(here.log); i += 1 + r.IntN(3) {
				f.mustFollow(there, &site{log: here.log[:i+1]}, i)
			}
			lost := len(here.log)
			here.sync(q, 2)
			f.mustFollow(there, here, lost)
			has := func(q *queue.Queue) []string { return slices.Sorted(strings.Lines(contents(q, false))) }
			if got, want := has(there.state.Queue("q")), has(q); !slices.Equal(got, want) {
				t.Fatalf("events %d, seed %d: the replica has %q, want %q", events, seed, got, want)
			}
		}
	}
}

func TestReplicaIsIncompleteAfterALostSyncEvent(t *testing.T) {
	here, there := &site{T: t, origin: "here"}, &site{T: t}
	q, f := here.declare(queue.Definition{Name: "q", Events: queue.AllEvents}), there.follower("bridge")
	here.put(q, 3)
	first := len(here.log)
	here.sync(q, 1)
	f.mustFollow(there, &site{log: here.log[:first+1]}, first)
	f.mustFollow(there, here, first+2)
	if copied := there.state.Queue("q"); copied.Definition.Until == 0 {
		t.Errorf("the replica counts as complete with only %q", contents(copied, true))
	}
}

// The first part of a sync has a message whose own event arrives before the second part.
func TestMessageWithinASyncArrivesOnce(t *testing.T) {
	here, there := &site{T: t, origin: "here"}, &site{T: t}
	q, f := here.declare(queue.Definition{Name: "q", Events: queue.Enqueues}), there.follower("bridge")
	messages := []queue.Message{{Payload: []byte("1")}, {Payload: []byte("2")}}
	ops, _ := q.Propose(nil, &messages[0])
	ops, _ = q.Propose(ops, &messages[1])
	here.rec.Define(q, true)
	here.rec.Contents(q, 0, 2, []queue.Seq{1}, messages[:1])
	here.commit(ops)
	here.rec.Contents(q, 2, 3, []queue.Seq{2}, messages[1:])
	here.write()
	f.mustFollow(there, here, 0)
	if got, want := contents(there.state.Queue("q"), false), contents(q, false); got != want {
		t.Errorf("the copy has %q, want %q", got, want)
	}
}

func TestReplicaHasTheAttributesOfItsQueue(t *testing.T) {
	here, there := &site{T: t, origin: "here"}, &site{T: t}
	q, f := here.declare(queue.Definition{Name: "q", Durable: true, Events: queue.AllEvents}), there.follower("bridge")
	d := *q.Definition
	d.MaxCount, d.DeadLetterAddress = 7, "dead"
	ops, _ := q.Set(nil, &d)
	here.commit(ops)
	f.mustFollow(there, here, 0)
	if got := there.state.Queue("q").Definition; got.MaxCount != 7 || got.DeadLetterAddress != "dead" || got.Role != queue.Copy {
		t.Errorf("the replica's definition is %+v, want the source's limits and dead-letter address", got)
	}
}

func TestReplicaOfADeletedQueue(t *testing.T) {
	for role, want := range map[queue.Role]int64{queue.Live: 0, queue.Former: 2} {
		here, there := &site{T: t, origin: "here"}, &site{T: t}
		q, f := here.declare(queue.Definition{Name: "q", Events: queue.AllEvents}), there.follower("bridge")
		here.put(q, 2)
		here.commit(q.SetRole(nil, role))
		here.rec.Define(q, true) // a sync that never ends
		here.commit(here.state.Delete(nil, q))
		f.mustFollow(there, here, 0)
		if c := there.state.Queue("q"); c.Stats().Count != want || c.Definition.Until != 0 {
			t.Errorf("role %d: the replica has %d messages, want %d, and waits for messages up to %d", role, c.Stats().Count, want, c.Definition.Until)
		}
	}
}

// Events of an earlier format version are understood, and those of a later one are refused.
func TestVersionsOfEvents(t *testing.T) {
	first := []byte{1, 1, 7, 9, 1, 'o', 'r'}
	if e, err := Parse(first); err != nil || !e.More || e.Seq != 7 || e.Origin != "o" || e.Run != 0 || string(e.Records) != "r" {
		t.Errorf("version 1 is %+v, %v", e, err)
	}
	if e, err := Parse(append([]byte{version + 1}, first[1:]...)); err == nil {
		t.Errorf("an event of a later version was parsed as %+v, want an error", e)
	}
}
