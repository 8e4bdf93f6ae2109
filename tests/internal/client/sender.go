package client

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/rig"
)

// A Sender is a sending link of the test client.
type Sender struct {
	*Link
	Kind SenderKind
}

// A SenderKind says where a sender puts the address.
type SenderKind string

const (
	Named     SenderKind = "named"     // in the target of the link
	Anonymous SenderKind = "anonymous" // in the "to" property of each message
)

var SenderKinds = []SenderKind{Named, Anonymous}

// Sender attaches a link that sends to an address.
func (s *Session) Sender(kind SenderKind, address string, options ...LinkOption) *Sender {
	s.Conn.T.Helper()
	a := SenderAttach()
	if kind == Named {
		a.Target.Address = amqp.Some(address)
	}
	return &Sender{s.attach(address, a, options), kind}
}

// SenderAttach returns the attach of an anonymous sender.
func SenderAttach() *amqp.Attach {
	return &amqp.Attach{Role: amqp.RoleSender, Source: &amqp.Source{}, Target: &amqp.Target{}, InitialDeliveryCount: amqp.Some[uint32](0)}
}

// A SendOption changes a delivery before its first frame is sent.
type SendOption func(*Delivery)

// Presettled sends a delivery settled.
func Presettled(d *Delivery) { d.Presettled = true }

// AwaitCredit waits until the sender has credit.
func (s *Sender) AwaitCredit() {
	s.T.Helper()
	s.Await("credit", func() bool { return s.Credit() > 0 })
}

// Send waits for credit and sends a message. It does not wait for the outcome.
func (s *Sender) Send(m *amqp.Message, options ...SendOption) *Delivery {
	s.T.Helper()
	d := s.Prepare(m, options...)
	d.Finish()
	return d
}

// Buffer sends a message of one frame without waiting, as Proton does. If it lacks credit, it follows when credit arrives, and the frames of
// other links overtake it.
func (s *Sender) Buffer(m *amqp.Message, options ...SendOption) *Delivery {
	d := s.Prepare(m, options...)
	s.Conn.Do(func() {
		s.buffered = append(s.buffered, d)
		s.flush()
	})
	return d
}

// flush sends the buffered messages that have credit. The caller holds the lock.
func (l *Link) flush() {
	for len(l.buffered) > 0 {
		d := l.buffered[0]
		if !d.TryWriteTransfer(&amqp.Transfer{}, d.Payload) {
			return
		}
		d.Offset, l.buffered = len(d.Payload), l.buffered[1:]
	}
}

// Put sends messages and waits until all of them are accepted.
func (s *Sender) Put(messages ...*amqp.Message) {
	s.T.Helper()
	var sent []*Delivery
	for _, m := range messages {
		sent = append(sent, s.Send(m))
	}
	for _, d := range sent {
		d.ExpectOutcome(amqp.CodeAccepted)
	}
}

// PutWithRetry sends a message again while it is released or modified, as an application does while a route changes.
func (s *Sender) PutWithRetry(m *amqp.Message) {
	s.T.Helper()
	var last Outcome
	rig.Eventually(s.T, Patience, func() bool {
		last = s.Send(m).Outcome()
		return last.Code != amqp.CodeReleased && last.Code != amqp.CodeModified
	}, func() string {
		return fmt.Sprintf("%s sender for %q: the outcome is still %v", s.Kind, s.Address, last)
	})
	if last.Code != amqp.CodeAccepted {
		s.T.Fatalf("%s sender for %q: outcome %v, want accepted", s.Kind, s.Address, last)
	}
}

// Prepare returns a delivery of which no frame has been sent.
func (s *Sender) Prepare(m *amqp.Message, options ...SendOption) *Delivery {
	if s.Kind == Anonymous && (m.Properties == nil || !m.Properties.To.Set) {
		m = Addressed(m, s.Address)
	}
	d := &Delivery{Link: s.Link, Payload: m.Append(nil)}
	for _, option := range options {
		option(d)
	}
	return d
}

// Finish sends the rest of the payload.
func (d *Delivery) Finish() {
	d.Link.T.Helper()
	d.SendUpTo(len(d.Payload))
}

// SendUpTo sends the payload up to an offset.
func (d *Delivery) SendUpTo(end int) {
	d.Link.T.Helper()
	for d.Offset < end {
		next := min(end, d.frameEnd())
		d.WriteTransfer(&amqp.Transfer{More: next < len(d.Payload)}, d.Payload[d.Offset:next])
		d.Offset = next
	}
}

// TryFinish queues the rest of the payload as far as the link credit and the session window allow, and reports whether that is all of it.
// The caller holds the lock.
func (d *Delivery) TryFinish() bool {
	for d.Offset < len(d.Payload) {
		next := d.frameEnd()
		if !d.TryWriteTransfer(&amqp.Transfer{More: next < len(d.Payload)}, d.Payload[d.Offset:next]) {
			return false
		}
		d.Offset = next
	}
	return true
}

// frameEnd returns the offset up to which the next frame can carry the payload.
func (d *Delivery) frameEnd() int {
	const overhead = 200 // frame header and transfer performative
	room := int(min(d.Link.Conn.PeerOpen.MaxFrameSize.Or(MaxFrameSize), MaxFrameSize)) - overhead
	return min(len(d.Payload), d.Offset+room)
}

// Abort aborts a delivery that was sent in part.
func (d *Delivery) Abort() {
	d.Link.T.Helper()
	d.WriteTransfer(&amqp.Transfer{Aborted: true}, nil)
}

// WriteTransfer sends one frame as soon as the link credit and the session window allow it.
func (d *Delivery) WriteTransfer(t *amqp.Transfer, payload []byte) {
	d.Link.T.Helper()
	// The frame is queued under the same lock as the check, because the peer may revoke credit at any time.
	d.Link.Await("credit and session window", func() bool { return d.TryWriteTransfer(t, payload) })
}

// TryWriteTransfer queues one frame if the link credit and the session window allow it. The caller holds the lock.
func (d *Delivery) TryWriteTransfer(t *amqp.Transfer, payload []byte) bool {
	l, s, first := d.Link, d.Link.Session, d.Offset == 0
	if l.Lost() != nil || first && l.Credit() == 0 || int32(s.outgoingLimit-s.nextOutgoing) <= 0 {
		return false
	}
	if first {
		d.ID = s.nextDelivery
		s.sent[d.ID] = d
		s.nextDelivery++
		l.DeliveryCount++
		t.DeliveryID, t.DeliveryTag, t.MessageFormat = amqp.Some(d.ID), fmt.Append(nil, d.ID), amqp.Some[uint32](0)
	}
	t.Handle, t.Settled, t.State = l.Handle, amqp.Some(d.Presettled), d.State
	s.nextOutgoing++
	l.Conn.output = amqp.AppendTransferFrame(l.Conn.output, s.Channel, t, payload)
	l.Conn.noteWrite(t)
	l.Conn.changed.Broadcast()
	return true
}

// Answered reports whether the peer has sent a state for the delivery or settled it. The caller holds the lock.
func (d *Delivery) Answered() bool { return d.PeerState != nil || d.PeerSettled }

// Outcome waits for the peer's answer to a delivery.
func (d *Delivery) Outcome() Outcome {
	l := d.Link
	l.T.Helper()
	l.Await("an outcome", d.Answered)
	return ParseOutcome(Locked(l.Conn, func() amqp.Raw { return d.PeerState }))
}

// ExpectOutcome waits for the peer's answer and checks its descriptor.
func (d *Delivery) ExpectOutcome(code uint64) Outcome {
	l := d.Link
	l.T.Helper()
	got := d.Outcome()
	if got.Code != code {
		l.T.Fatalf("delivery %d to %q: outcome %v, want %v", d.ID, l.Address, got, Outcome{Code: code})
	}
	return got
}

// PutInOneWrite sends messages that the router reads at once, and waits until all of them are accepted.
func (s *Sender) PutInOneWrite(count int) {
	s.T.Helper()
	var sent []*Delivery
	s.Conn.Batch(func() {
		for i := range count {
			sent = append(sent, s.Send(Number(i)))
		}
	})
	for _, d := range sent {
		d.ExpectOutcome(amqp.CodeAccepted)
	}
}

// ExpectNoCredit checks that the sender stays attached, and without credit.
func (s *Sender) ExpectNoCredit() {
	s.T.Helper()
	if s.Within(3*time.Second, func() bool { return s.Credit() > 0 }) {
		s.T.Fatalf("the sender for %q has credit, want it to wait", s.Address)
	}
}

// AttachSenders attaches senders without waiting for the answers.
func AttachSenders(s *Session, address string, count int) (senders []*Sender) {
	s.Conn.Do(func() {
		for range count {
			a := SenderAttach()
			a.Target.Address = amqp.Some(address)
			senders = append(senders, &Sender{s.SendAttach(address, a), Named})
		}
	})
	return senders
}

// SendPresettled sends [Numbered] messages, presettled.
func SendPresettled(l *Sender, count int) {
	for _, m := range Numbered(count) {
		l.Send(m, Presettled)
	}
}

// ForEachSenderKind runs a subtest for a named and for an anonymous sender, one after the other.
func ForEachSenderKind(t *testing.T, prefix string, test func(t *testing.T, kind SenderKind)) {
	for _, kind := range SenderKinds {
		t.Run(prefix+string(kind), func(t *testing.T) { test(t, kind) })
	}
}

// Reach attaches a sender to the address of a receiver and waits until its messages arrive there.
func Reach(s *Session, kind SenderKind, r *Receiver) *Sender {
	r.T.Helper()
	r.AcceptAll()
	l := s.Sender(kind, r.Address)
	l.PutWithRetry(Text("probe"))
	r.Expect("probe")
	return l
}

// SendWhileCredit sends messages until the link has no credit, or 100 are unanswered. It returns those, and how many were accepted.
func (s *Sender) SendWhileCredit(unanswered []*Delivery) (_ []*Delivery, accepted int) {
	for len(unanswered) > 0 && Locked(s.Conn, unanswered[0].Answered) {
		unanswered[0].ExpectOutcome(amqp.CodeAccepted)
		unanswered, accepted = unanswered[1:], accepted+1
	}
	for len(unanswered) < 100 {
		d := s.Prepare(Durable(strings.Repeat("x", 1000)))
		if !Locked(s.Conn, func() bool { return d.TryWriteTransfer(&amqp.Transfer{}, d.Payload) }) {
			break
		}
		unanswered = append(unanswered, d)
	}
	return unanswered, accepted
}
