package broker_test

import (
	"fmt"
	"slices"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

// Each outcome has the effect of AMQP 1.0 part 3 §3.4: the message is either removed, or redelivered in its original position with
// the right delivery-count.
func TestOutcomes(t *testing.T) {
	annotations := amqp.Raw(amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("x-opt-why"), Value: "tired"}}))
	failure := &amqp.Error{Condition: amqp.ErrCondInternalError}
	for _, tt := range []struct {
		name  string
		state amqp.Raw
		end   func(*peer) // runs instead of sending a state
		next  string      // the first message that the next consumer gets
		count uint32
		dead  int64
	}{
		{name: "accepted", state: amqp.StateAccepted, next: "b"},
		{name: "released", state: amqp.StateReleased, next: "a"},
		{name: "modified", state: amqp.AppendModified(nil, false, false, nil), next: "a"},
		{name: "modified, failed", state: amqp.AppendModified(nil, true, false, nil), next: "a", count: 1},
		{name: "modified, annotated", state: amqp.AppendModified(nil, true, false, annotations), next: "a", count: 1},
		{name: "modified, not here", state: amqp.AppendModified(nil, false, true, nil), next: "a"},
		{name: "rejected", state: amqp.AppendRejected(nil, nil), next: "b", dead: 1},
		{name: "settled without an outcome", next: "a", count: 1},
		{name: "link lost", end: func(p *peer) { p.send(&amqp.Detach{Handle: 1, Closed: true, Error: failure}); want[*amqp.Detach](p) }, next: "a", count: 1},
		{name: "session lost", end: func(p *peer) { p.send(&amqp.End{Error: failure}); want[*amqp.End](p) }, next: "a", count: 1},
		{name: "connection lost", end: func(p *peer) { p.nc.Close() }, next: "a", count: 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b, addr := start(t, broker.Options{}, queue.Definition{Name: "q", DeadLetterAddress: "dead"}, queue.Definition{Name: "dead"})
			p := open(t, addr)
			p.sender(0, "q")
			for i, body := range []string{"a", "b"} {
				p.put(0, uint32(i), nil, message(body))
			}
			p.receiver(1, from("q"))
			p.send(credit(1, 0, 1))
			tr, payload := wantPayload[*amqp.Transfer](p)
			if got, count := text(t, payload); got != "a" || count != 0 {
				t.Fatalf("first received %v, delivery-count %d", got, count)
			}
			if tt.end != nil {
				tt.end(p)
			} else {
				p.settle(tr, tt.state)
			}
			until(t, "the outcome", func() bool { q, _ := b.Queue("q"); return q.Acquired == 0 })
			p = open(t, addr)
			p.receiver(0, from("q"))
			p.send(credit(0, 0, 1))
			_, payload = wantPayload[*amqp.Transfer](p)
			if got, count := text(t, payload); got != tt.next || count != tt.count {
				t.Errorf("then received %v with delivery-count %d, want %s with %d", got, count, tt.next, tt.count)
			}
			if q, _ := b.Queue("dead"); q.Count != tt.dead {
				t.Errorf("%d messages at the dead-letter address, want %d", q.Count, tt.dead)
			}
			if m, _ := amqp.DecodeMessage(payload); tt.name == "modified, annotated" {
				if why, _ := m.MessageAnnotations.Get("x-opt-why"); why != "tired" {
					t.Errorf("message annotations %v", m.MessageAnnotations)
				}
			}
		})
	}
}

// An undeliverable-here message goes to another consumer, and never back to the same one.
func TestUndeliverableHere(t *testing.T) {
	_, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	p := open(t, addr)
	p.sender(0, "q")
	p.put(0, 0, nil, message("a"))
	p.receiver(1, from("q"))
	p.send(credit(1, 0, 5))
	p.settle(want[*amqp.Transfer](p), amqp.AppendModified(nil, false, true, nil))
	p.transfer(&amqp.Transfer{DeliveryID: amqp.Some[uint32](1), DeliveryTag: []byte("b")}, message("b"))
	var got any
	for got == nil {
		if f, payload, err := p.next(); err != nil {
			t.Fatal(err)
		} else if _, ok := f.(*amqp.Transfer); ok {
			got, _ = text(t, payload)
		}
	}
	if got != "b" {
		t.Errorf("%v was delivered again", got)
	}
	other := open(t, addr)
	other.receiver(0, from("q"))
	other.send(credit(0, 0, 5))
	if _, payload := wantPayload[*amqp.Transfer](other); payload == nil {
		t.Error("the other consumer received nothing")
	}
}

// A message that reaches maxDeliveryAttempts moves to the dead-letter address.
func TestMaxDeliveryAttempts(t *testing.T) {
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q", DeadLetterAddress: "dead", MaxDeliveryAttempts: 3}, queue.Definition{Name: "dead"})
	p := open(t, addr)
	p.sender(0, "q")
	p.put(0, 0, nil, message("a"))
	p.receiver(1, from("q"))
	p.send(credit(1, 0, 9))
	for i := range uint32(3) {
		tr, payload := wantPayload[*amqp.Transfer](p)
		if _, count := text(t, payload); count != i {
			t.Errorf("delivery-count %d, want %d", count, i)
		}
		p.settle(tr, amqp.AppendModified(nil, true, false, nil))
	}
	until(t, "the dead letter", func() bool { q, _ := b.Queue("dead"); return q.Count == 1 })
	if q, _ := b.Queue("q"); q.Count != 0 || q.Dequeued[queue.DeadLettered] != 1 {
		t.Errorf("queue %+v", q.Stats)
	}
}

// An expired message moves to the expiry address, and is not delivered from its original queue.
func TestTimeToLive(t *testing.T) {
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q", ExpiryAddress: "late"}, queue.Definition{Name: "late"})
	p := open(t, addr)
	p.sender(0, "q")
	p.put(0, 0, nil, (&amqp.Message{Header: &amqp.Header{TTL: amqp.Some[uint32](60_000)}, Body: "lasts"}).Append(nil))
	p.put(0, 1, nil, (&amqp.Message{Header: &amqp.Header{TTL: amqp.Some[uint32](1)}, Body: "ttl"}).Append(nil))
	p.put(0, 2, nil, (&amqp.Message{Properties: &amqp.Properties{AbsoluteExpiryTime: amqp.Some[amqp.Timestamp](1)}, Body: "date"}).Append(nil))
	until(t, "two to expire", func() bool { q, _ := b.Queue("late"); return q.Count == 2 })
	p.receiver(1, from("q"))
	p.send(credit(1, 0, 5))
	_, payload := wantPayload[*amqp.Transfer](p)
	m, err := amqp.DecodeMessage(payload)
	if err != nil || m.Body != "lasts" || m.Header.TTL.V > 60_000 || m.Header.TTL.V < 30_000 {
		t.Errorf("message %+v, header %+v, %v", m, m.Header, err)
	}
}

// A browser sees every message and removes none, and the attach response confirms the mode. A drain completes at the end of the
// queue.
func TestBrowse(t *testing.T) {
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	p := open(t, addr)
	p.sender(0, "q")
	p.put(0, 0, nil, message("a"))
	p.put(0, 1, nil, message("b"))
	s := from("q")
	s.DistributionMode = "copy"
	if a := p.receiver(1, s); a.Source.DistributionMode != "copy" {
		t.Errorf("mode %q", a.Source.DistributionMode)
	}
	f := credit(1, 0, 5)
	f.Drain = true
	p.send(f)
	for _, want := range []string{"a", "b"} {
		tr, payload := wantPayload[*amqp.Transfer](p)
		if got, _ := text(t, payload); got != want {
			t.Errorf("got %v, want %s", got, want)
		}
		p.settle(tr, amqp.StateAccepted)
	}
	p.flow(func(f *amqp.Flow) bool {
		return f.Handle.Set && f.Drain && f.LinkCredit.V == 0 && f.DeliveryCount.V == 5 && f.Available.Set
	})
	if q, _ := b.Queue("q"); q.Count != 2 || q.Acquired != 0 {
		t.Errorf("%d messages, %d acquired", q.Count, q.Acquired)
	}
}

// Several consumers get messages round-robin.
func TestConsumersAreServedRoundRobin(t *testing.T) {
	_, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	consumers := make([]*peer, 3)
	for i := range consumers {
		consumers[i] = open(t, addr)
		consumers[i].receiver(0, from("q"))
		consumers[i].send(credit(0, 0, 100), &amqp.Flow{IncomingWindow: 1000, OutgoingWindow: 1000, Echo: true})
		consumers[i].flow(func(f *amqp.Flow) bool { return true })
	}
	p := open(t, addr)
	p.sender(0, "q")
	for i := range uint32(30) {
		p.put(0, i, nil, message("m"))
	}
	for _, c := range consumers {
		for range 10 {
			want[*amqp.Transfer](c)
		}
	}
}

// Many consumers get equal shares of the available messages, each share as one run (QUEUE 3.8).
func TestManyConsumersGetRuns(t *testing.T) {
	const consumers, share = 20, 4
	_, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	p := open(t, addr)
	p.sender(0, "q")
	for i := range uint32(consumers * share) {
		p.put(0, i, nil, message("m"))
	}
	c := open(t, addr)
	var flows []amqp.Performative
	for h := range uint32(consumers) {
		c.send(&amqp.Attach{Name: fmt.Sprint(h), Handle: h, Role: amqp.RoleReceiver, Source: from("q"), Target: &amqp.Target{}})
		want[*amqp.Attach](c)
		flows = append(flows, credit(h, 0, 100))
	}
	c.send(flows...) // in one write, so that all have credit before the first delivery
	var handles []uint32
	for range consumers * share {
		handles = append(handles, want[*amqp.Transfer](c).Handle)
	}
	if runs := slices.Compact(slices.Clone(handles)); len(runs) != consumers || len(slices.Compact(slices.Sorted(slices.Values(runs)))) != consumers {
		t.Errorf("the messages went to %v, want one run for each consumer", handles)
	}
}

// An attach to a missing queue, or without a terminus, is refused with the reason.
func TestRefusedAttaches(t *testing.T) {
	_, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	p := open(t, addr)
	for i, tt := range []struct {
		attach *amqp.Attach
		cond   amqp.Symbol
	}{
		{&amqp.Attach{Target: &amqp.Target{Address: amqp.Some("no")}, Source: &amqp.Source{}}, amqp.ErrCondNotFound},
		{&amqp.Attach{Source: &amqp.Source{}}, amqp.ErrCondInvalidField},
		{&amqp.Attach{Role: amqp.RoleReceiver, Source: from("no"), Target: &amqp.Target{}}, amqp.ErrCondNotFound},
		{&amqp.Attach{Role: amqp.RoleReceiver, Target: &amqp.Target{}}, amqp.ErrCondInvalidField},
		{&amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{}, Target: &amqp.Target{}}, amqp.ErrCondInvalidField},
	} {
		tt.attach.Name, tt.attach.Handle = string(rune('a'+i)), uint32(i)
		p.send(tt.attach)
		a := want[*amqp.Attach](p)
		if d := want[*amqp.Detach](p); !d.Closed || d.Error == nil || d.Error.Condition != tt.cond || a.Role == amqp.RoleSender && a.Source != nil {
			t.Errorf("%d: answer %+v, %+v, want %s", i, a, d.Error, tt.cond)
		}
	}
}

// A dynamic node lives as long as its lifetime-policy says.
func TestDynamicNodes(t *testing.T) {
	for _, tt := range []struct {
		policy        uint64
		link, message bool // whether the queue exists after the link ends, and after its last message is consumed too
	}{
		{0, false, false},
		{amqp.CodeDeleteOnClose, false, false},
		{amqp.CodeDeleteOnNoLinks, false, false},
		{amqp.CodeDeleteOnNoMessages, true, false},
		{amqp.CodeDeleteOnNoLinksOrMessages, true, false},
	} {
		b, addr := start(t, broker.Options{})
		p := open(t, addr)
		target := &amqp.Target{Dynamic: true}
		if tt.policy != 0 {
			target.DynamicNodeProperties = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("lifetime-policy"), Value: amqp.Described{Descriptor: tt.policy, Value: amqp.List{}}}})
		}
		p.send(&amqp.Attach{Name: "l", Source: &amqp.Source{}, Target: target, InitialDeliveryCount: amqp.Some[uint32](0)})
		name := want[*amqp.Attach](p).Target.Address.V
		if _, ok := b.Queue(name); !ok || name == "" {
			t.Fatalf("policy %x: no node %q", tt.policy, name)
		}
		p.put(0, 0, nil, message("m"))
		p.send(&amqp.Detach{Closed: true})
		want[*amqp.Detach](p)
		if _, ok := b.Queue(name); ok != tt.link {
			t.Errorf("policy %x: %v behind the link, want %v", tt.policy, ok, tt.link)
		}
		b.Purge(name, 0)
		if _, ok := b.Queue(name); ok != tt.message {
			t.Errorf("policy %x: %v behind the message, want %v", tt.policy, ok, tt.message)
		}
	}
}

// A consumer with a selector gets only matching messages, and the attach response confirms the selector. An invalid one is refused.
func TestSelector(t *testing.T) {
	_, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	p := open(t, addr)
	p.sender(0, "q")
	for i, colour := range []string{"red", "blue", "red"} {
		p.put(0, uint32(i), nil, (&amqp.Message{ApplicationProperties: amqp.Map{{Key: "colour", Value: colour}}, Body: int32(i)}).Append(nil))
	}
	filter := func(text string) *amqp.Source {
		s := from("q")
		s.Filter = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("selector"),
			Value: amqp.Described{Descriptor: amqp.Symbol("apache.org:selector-filter:string"), Value: text}}})
		return s
	}
	if a := p.receiver(1, filter("colour = 'blue'")); a.Source.Filter.IsNull() {
		t.Error("the answer does not tell the filter")
	}
	f := credit(1, 0, 9)
	f.Drain = true
	p.send(f)
	if _, payload := wantPayload[*amqp.Transfer](p); len(payload) > 0 {
		if got, _ := text(t, payload); got != int32(1) {
			t.Errorf("received the unexpected message %v", got)
		}
	}
	p.flow(func(f *amqp.Flow) bool { return f.Handle.Set && f.DeliveryCount.V == 9 })
	p.send(&amqp.Attach{Name: "wrong", Handle: 2, Role: amqp.RoleReceiver, Source: filter("colour = "), Target: &amqp.Target{}})
	want[*amqp.Attach](p)
	if d := want[*amqp.Detach](p); d.Error == nil || d.Error.Condition != amqp.ErrCondInvalidField {
		t.Errorf("detach %+v", d)
	}
}

// The message-format of a transfer is kept with the message (AMQP 1.0 part 2 §2.7.5), and a redelivered message has first-acquirer
// cleared (part 3 §3.2.1).
func TestFormatAndFirstAcquirer(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		const format = 0x80013700
		o := broker.Options{Dir: t.TempDir()}
		b, addr := start(t, o, queue.Definition{Name: "q", Durable: true})
		p := open(t, addr)
		p.sender(0, "q")
		first := (&amqp.Message{Header: &amqp.Header{Durable: true, FirstAcquirer: true}, Body: "m"}).Append(nil)
		p.transfer(&amqp.Transfer{DeliveryID: amqp.Some[uint32](0), DeliveryTag: []byte{0}, MessageFormat: amqp.Some[uint32](format)}, first)
		want[*amqp.Disposition](p)
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
		_, addr = start(t, o)
		p = open(t, addr)
		p.receiver(0, from("q"))
		p.send(credit(0, 0, 2))
		for _, wanted := range []bool{true, false} {
			tr, payload := wantPayload[*amqp.Transfer](p)
			if m, err := amqp.DecodeMessage(payload); err != nil || m.Header.FirstAcquirer != wanted || tr.MessageFormat.V != format {
				t.Errorf("format %x, header %+v, %v; want first-acquirer %v", tr.MessageFormat.V, m.Header, err, wanted)
			}
			p.settle(tr, amqp.StateReleased)
		}
	})
}

// Only one of several messages with the same id is kept. The application property x-opt-qd-duplicate-id overrides message-id.
func TestDuplicates(t *testing.T) {
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q", DuplicateWindow: 10})
	p := open(t, addr)
	p.sender(0, "q")
	for i, tt := range []struct {
		id, property any
		count        int64
	}{{"a", nil, 1}, {"a", nil, 1}, {"a", "x", 2}, {"b", "x", 2}, {"b", nil, 3}} {
		m := amqp.Message{Properties: &amqp.Properties{MessageID: tt.id}, Body: "m"}
		if tt.property != nil {
			m.ApplicationProperties = amqp.Map{{Key: "x-opt-qd-duplicate-id", Value: tt.property}}
		}
		if d := p.put(0, uint32(i), nil, m.Append(nil)); string(d.State) != string(amqp.StateAccepted) {
			t.Errorf("message %d has the outcome %x", i, d.State)
		}
		if q, _ := b.Queue("q"); q.Count != tt.count {
			t.Errorf("%d messages after number %d, want %d", q.Count, i, tt.count)
		}
	}
}
