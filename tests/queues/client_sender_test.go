package queues

import (
	"fmt"

	"qdrouter/amqp"
	"qdrouter/tests/internal/rig"
)

// A sender is a sending link of the test client.
type sender struct {
	*link
	kind senderKind
}

// A senderKind says where a sender puts the address.
type senderKind string

const (
	named     senderKind = "named"     // in the target of the link
	anonymous senderKind = "anonymous" // in the "to" property of each message
)

var senderKinds = []senderKind{named, anonymous}

// sender attaches a link that sends to an address.
func (s *session) sender(kind senderKind, address string, options ...linkOption) *sender {
	s.conn.t.Helper()
	a := senderAttach()
	if kind == named {
		a.Target.Address = amqp.Some(address)
	}
	return &sender{s.attach(address, a, options), kind}
}

// senderAttach returns the attach of an anonymous sender.
func senderAttach() *amqp.Attach {
	return &amqp.Attach{Role: amqp.RoleSender, Source: &amqp.Source{}, Target: &amqp.Target{}, InitialDeliveryCount: amqp.Some[uint32](0)}
}

// A sendOption changes a delivery before its first frame is sent.
type sendOption func(*delivery)

func presettled(d *delivery) { d.presettled = true }

// awaitCredit waits until the sender has credit.
func (s *sender) awaitCredit() {
	s.t.Helper()
	s.await("credit", func() bool { return s.credit() > 0 })
}

// send waits for credit and sends a message. It does not wait for the outcome.
func (s *sender) send(m *amqp.Message, options ...sendOption) *delivery {
	s.t.Helper()
	d := s.prepare(m, options...)
	d.finish()
	return d
}

// put sends messages and waits until all of them are accepted.
func (s *sender) put(messages ...*amqp.Message) {
	s.t.Helper()
	var sent []*delivery
	for _, m := range messages {
		sent = append(sent, s.send(m))
	}
	for _, d := range sent {
		d.expectOutcome(amqp.CodeAccepted)
	}
}

// putWithRetry sends a message again while it is released or modified, as an application does while a route changes.
func (s *sender) putWithRetry(m *amqp.Message) {
	s.t.Helper()
	var last outcome
	rig.Eventually(s.t, patience, func() bool {
		last = s.send(m).outcome()
		return last.code != amqp.CodeReleased && last.code != amqp.CodeModified
	}, func() string {
		return fmt.Sprintf("%s sender for %q: the outcome is still %v", s.kind, s.address, last)
	})
	if last.code != amqp.CodeAccepted {
		s.t.Fatalf("%s sender for %q: outcome %v, want accepted", s.kind, s.address, last)
	}
}

// prepare returns a delivery of which no frame has been sent.
func (s *sender) prepare(m *amqp.Message, options ...sendOption) *delivery {
	if s.kind == anonymous && (m.Properties == nil || !m.Properties.To.Set) {
		m = addressed(m, s.address)
	}
	d := &delivery{link: s.link, payload: m.Append(nil)}
	for _, option := range options {
		option(d)
	}
	return d
}

// finish sends the rest of the payload.
func (d *delivery) finish() {
	d.link.t.Helper()
	d.sendUpTo(len(d.payload))
}

// sendUpTo sends the payload up to an offset.
func (d *delivery) sendUpTo(end int) {
	l := d.link
	l.t.Helper()
	const overhead = 200 // frame header and transfer performative
	room := int(min(l.conn.peerOpen.MaxFrameSize.Or(maxFrameSize), maxFrameSize)) - overhead
	for d.offset < end {
		next := min(end, d.offset+room)
		d.writeTransfer(&amqp.Transfer{More: next < len(d.payload)}, d.payload[d.offset:next])
		d.offset = next
	}
}

// abort aborts a delivery that was sent in part.
func (d *delivery) abort() {
	d.link.t.Helper()
	d.writeTransfer(&amqp.Transfer{Aborted: true}, nil)
}

// writeTransfer sends one frame as soon as the link credit and the session window allow it.
func (d *delivery) writeTransfer(t *amqp.Transfer, payload []byte) {
	d.link.t.Helper()
	// The frame is queued under the same lock as the check, because the peer may revoke credit at any time.
	d.link.await("credit and session window", func() bool { return d.tryWriteTransfer(t, payload) })
}

// tryWriteTransfer queues one frame if the link credit and the session window allow it. The caller holds the lock.
func (d *delivery) tryWriteTransfer(t *amqp.Transfer, payload []byte) bool {
	l, s, first := d.link, d.link.session, d.offset == 0
	if l.lost() != nil || first && l.credit() == 0 || int32(s.outgoingLimit-s.nextOutgoing) <= 0 {
		return false
	}
	if first {
		d.id = s.nextDelivery
		s.sent[d.id] = d
		s.nextDelivery++
		l.deliveryCount++
		t.DeliveryID, t.DeliveryTag, t.MessageFormat = amqp.Some(d.id), fmt.Append(nil, d.id), amqp.Some[uint32](0)
	}
	t.Handle, t.Settled, t.State = l.handle, amqp.Some(d.presettled), d.state
	s.nextOutgoing++
	l.conn.output = amqp.AppendTransferFrame(l.conn.output, s.channel, t, payload)
	l.conn.noteWrite(t)
	l.conn.changed.Broadcast()
	return true
}

// answered reports whether the peer has sent a state for the delivery or settled it. The caller holds the lock.
func (d *delivery) answered() bool { return d.peerState != nil || d.peerSettled }

// outcome waits for the peer's answer to a delivery.
func (d *delivery) outcome() outcome {
	l := d.link
	l.t.Helper()
	l.await("an outcome", d.answered)
	return parseOutcome(locked(l.conn, func() amqp.Raw { return d.peerState }))
}

// expectOutcome waits for the peer's answer and checks its descriptor.
func (d *delivery) expectOutcome(code uint64) outcome {
	l := d.link
	l.t.Helper()
	got := d.outcome()
	if got.code != code {
		l.t.Fatalf("delivery %d to %q: outcome %v, want %v", d.id, l.address, got, outcome{code: code})
	}
	return got
}
