package broker_test

import (
	"errors"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/files/format"
)

func TestReservedNamesCannotBeCreated(t *testing.T) {
	b, addr := start(t, broker.Options{Dir: t.TempDir()})
	b.SetTemplates([]broker.Template{{Prefix: "*"}})
	p := open(t, addr)
	p.sender(0, "")
	for i, name := range []string{"$qd.commit-journal", "/$qd.applied-sections", "$qd.other", "\x00bridge/q"} {
		m := &amqp.Message{Properties: &amqp.Properties{To: amqp.Some(name)}, Body: "m"}
		if e, _ := amqp.DecodeRejected(p.put(0, uint32(i), nil, m.Append(nil)).State); e == nil || e.Condition != amqp.ErrCondNotAllowed {
			t.Errorf("a message to %q has the error %v, want %s", name, e, amqp.ErrCondNotAllowed)
		}
		if b.Declare(queue.Definition{Name: "first"}, queue.Definition{Name: name}) == nil {
			t.Errorf("the queue %q was declared", name)
		}
	}
	if queues := b.Queues(); len(queues) > 0 {
		t.Errorf("refused requests have created %+v", queues)
	}
}

func TestManagementCannotReachRecords(t *testing.T) {
	b, _ := start(t, broker.Options{Dir: t.TempDir()})
	mustSucceed(t, b.SetAppliedSections("record"))
	const name = "$qd.applied-sections"
	if b.UpdateFor("", queue.Definition{Name: name, Durable: true, MaxCount: 1}) == nil || b.Delete(name, false, false) == nil {
		t.Error("the record was updated or deleted")
	}
	if got := b.AppliedSections(); got != "record" || b.Info().Queues != 0 {
		t.Errorf("the record is %q, and the broker counts %d queues", got, b.Info().Queues)
	}
}

func TestStoredQueuesKeepTheirReservedNames(t *testing.T) {
	dir, names := t.TempDir(), []string{"$qd.applied-sections", "$qd.commit-journal", "$qd.mine"}
	var state queue.State
	var ops []queue.Op
	for _, name := range names {
		var q *queue.Queue
		ops, q, _ = state.Declare(ops, &queue.Definition{Name: name, Durable: true})
		payload := durableMessage(name)
		ops, _ = q.Propose(ops, &queue.Message{Durable: true, Payload: payload, Size: uint32(len(payload))})
	}
	s, err := store.Open(dir, store.Options{})
	mustSucceed(t, err)
	mustSucceed(t, s.Load(func([]queue.Op) error { return nil }))
	stored := make(chan error, 1)
	s.Apply(ops, func(err error) { stored <- err })
	mustSucceed(t, errors.Join(<-stored, s.Close()))

	b, addr := start(t, broker.Options{Dir: dir})
	if b.SetAppliedSections("record") == nil || len(b.Queues()) != len(names) {
		t.Errorf("a record has replaced a queue, or a queue is missing: %+v", b.Queues())
	}
	expectOwnNames(t, addr, names)
}

// expectOwnNames checks that the first message of each queue is its name.
func expectOwnNames(t *testing.T, addr string, names []string) {
	t.Helper()
	for _, name := range names {
		p := open(t, addr)
		p.receiver(0, from(name))
		p.send(credit(0, 0, 1))
		_, payload := wantPayload[*amqp.Transfer](p)
		if got, _ := text(t, payload); got != name {
			t.Errorf("the queue %q has the message %v", name, got)
		}
	}
}

func TestRecordsAreStoredWithTheirVersion(t *testing.T) {
	dir := t.TempDir()
	b, err := broker.New(broker.Options{Name: "b", Dir: dir})
	mustSucceed(t, err)
	b.ListHeader() // creates the store's id
	mustSucceed(t, errors.Join(b.SetAppliedSections("first"), b.SetAppliedSections("second"), b.Close()))

	s, err := store.Open(dir, store.Options{})
	mustSucceed(t, err)
	defer s.Close()
	var state queue.State
	mustSucceed(t, s.Load(func(ops []queue.Op) error { state.Apply(ops); return nil }))
	for _, name := range []string{"$qd.identity", "$qd.applied-sections"} {
		if d := state.Queue(name).Definition; d.Feed.Queue != format.First || d.Version() != format.First {
			t.Errorf("%s has the version %d in a definition of version %d, want 1 for both", name, d.Feed.Queue, d.Version())
		}
	}
}
