package merge

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/hosttest"
)

type subscriptions = map[queuelink.Subscription]bool

// A world is the host, the catalog and the other broker. The test decides when each call is answered.
type world struct {
	hosttest.Core
	due           map[directory.Merge]bool
	local, remote subscriptions
	listed        subscriptions // local, at the last listing
	pending       []func(fails bool)
	confirm       func()
	found         *Answer // replaces the answer to a search
	broken        string
}

func newWorld(topics ...string) *world {
	w := &world{due: map[directory.Merge]bool{}, local: subscriptions{{Topic: "a"}: true}, remote: subscriptions{}}
	for _, name := range topics {
		w.due[directory.Merge{Key: directory.Key{Name: name}, To: "B:b"}] = true
	}
	return w
}

func (w *world) Dial(queuelink.Host) Broker                    { return w }
func (w *world) IsDue(m directory.Merge) bool                  { return w.due[m] }
func (w *world) IsListedAt(name string, _ queuelink.Host) bool { return name == "t::listed" }

func (w *world) ConfirmMerge(_ directory.Merge, _ time.Duration, done func()) { w.confirm = done }

func (w *world) Merges() iter.Seq2[string, directory.Merge] {
	return func(yield func(string, directory.Merge) bool) {
		maps.Keys(w.due)(func(m directory.Merge) bool { return yield("b", m) })
	}
}

func (w *world) Yield(m directory.Merge) {
	if !w.due[m] || !maps.Equal(w.listed, w.remote) {
		w.broken = fmt.Sprintf("it yields with %v copied of %v, and due %v", w.remote, w.listed, w.due[m])
	}
	delete(w.due, m)
}

func (w *world) Subscriptions(_ string, _ directory.Key, read func([]queuelink.Subscription, bool), done func()) {
	w.pending = append(w.pending, func(fails bool) {
		w.listed = maps.Clone(w.local)
		read(slices.SortedFunc(maps.Keys(w.local), func(a, b queuelink.Subscription) int { return cmp.Compare(a.Topic, b.Topic) }), !fails)
		done()
	})
}

func (w *world) Ask(s *queuelink.Subscription, action queuelink.Action, done func(Answer)) {
	if len(w.due) == 0 || len(w.pending) >= batchSize {
		w.broken = "it asks after its end, or too much at once"
	}
	w.pending = append(w.pending, func(fails bool) {
		var a Answer
		switch {
		case fails:
			a.Err = queuelink.ErrNoRoute
		case action == "":
			w.remote[*s] = true
		case w.found != nil:
			a = *w.found
		case !w.remote[*s]:
			a.Err = &amqp.Error{Condition: amqp.ErrCondNotFound}
		case action == queuelink.Withdraw:
			delete(w.remote, *s)
		}
		done(a)
	})
}

// answer answers the oldest call, and waits for the next step.
func (w *world) answer(fails bool) {
	if len(w.pending) > 0 {
		call := w.pending[0]
		w.pending = w.pending[1:]
		call(fails)
	}
	w.Run(time.Minute)
}

// QUEUE 7.1: a claim ends once, when the other broker has exactly the subscriptions of the last listing.
func TestEveryOrderEndsWithTheSameSubscriptions(t *testing.T) {
	for _, order := range hosttest.Sequences(6, "confirm", "answer", "fail", "subscribe", "unsubscribe", "stop") {
		w := newWorld("t")
		set := New(w, w)
		set.Update()
		for _, event := range order {
			switch event {
			case "confirm":
				w.confirm()
			case "subscribe":
				w.local[queuelink.Subscription{Topic: "b"}] = true
			case "unsubscribe":
				delete(w.local, queuelink.Subscription{Topic: "a"})
			case "stop":
				clear(w.due)
			default:
				w.answer(event == "fail")
			}
			set.Update()
			w.Run(0)
		}
		for range 20 {
			w.answer(false)
		}
		if w.broken != "" || len(w.due)+len(set.running) > 0 {
			t.Fatalf("%v: %d merges are due and %d run; %s", order, len(w.due), len(set.running), w.broken)
		}
	}
}

func TestWhatKeepsAClaimFromEnding(t *testing.T) {
	for name, tt := range map[string]struct {
		s     queuelink.Subscription
		found Answer
		ends  bool
	}{
		"the same subscription": {ends: true},
		"one that is in use":    {found: Answer{Err: &amqp.Error{Condition: amqp.ErrCondResourceLocked}}, ends: true},
		"another of its name":   {found: Answer{Differs: true}},
		"a replica":             {s: queuelink.Subscription{Replica: true}, found: Answer{Differs: true}, ends: true},
		"declared at both":      {s: queuelink.Subscription{Declared: true, Client: queuelink.TopicClient{Name: "t::listed"}}, ends: true},
		"declared only here":    {s: queuelink.Subscription{Declared: true}},
	} {
		w := newWorld("t")
		w.local, w.found = subscriptions{tt.s: true}, &tt.found
		set := New(w, w)
		set.Update()
		for range 10 {
			w.answer(false)
		}
		reported := len(w.Log) == 1 && set.Failure(directory.Key{Name: "t"}) != ""
		if (len(w.due) == 0) != tt.ends || reported == tt.ends || len(w.remote) > 0 {
			t.Errorf("%s: %d merges are due with %d copies and the log %q, want the claim to end: %v", name, len(w.due), len(w.remote), w.Log, tt.ends)
		}
	}
}

func TestManySubscriptionsAreCopiedInBatches(t *testing.T) {
	w := newWorld("t")
	for i := range 2 * batchSize {
		w.local[queuelink.Subscription{Topic: fmt.Sprint(i)}] = true
	}
	New(w, w).Update()
	for range 5 * batchSize {
		w.answer(false)
	}
	if w.broken != "" || len(w.due) > 0 {
		t.Errorf("%d of %d are copied; %s", len(w.remote), len(w.local), w.broken)
	}
}
