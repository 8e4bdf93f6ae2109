package client

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
)

// A Link is the state that senders and receivers of the test client share.
type Link struct {
	T       testing.TB
	Conn    *Conn
	Session *Session
	Name    string
	Handle  uint32
	Role    amqp.Role
	Address string // the queue or address that the link is for

	Answer     *amqp.Attach // constant once attach has returned
	PeerDetach *amqp.Detach

	DeliveryCount uint32
	Limit         uint32 // the delivery-count at which the credit is used up

	// Senders only.
	Starved   bool        // the peer has taken all credit back, and given none since
	stoppedAt uint32      // the latest delivery-count at which a flow found it without credit
	buffered  []*Delivery // see Sender.Buffer

	// Receivers only.
	Revoked        bool        // credit was lowered, so transfers may cross the flow
	AutoAccept     bool        // the reader accepts each delivery
	SurvivesAborts bool        // as Proton does
	Partial        *Delivery   // incomplete delivery
	Inbox          []*Delivery // complete deliveries that the test has not taken yet
}

// A Delivery is a message that the test client sent or received.
type Delivery struct {
	Link        *Link
	ID          uint32
	Payload     []byte
	PeerState   amqp.Raw
	PeerSettled bool

	// Outgoing deliveries only.
	Offset     int // bytes of the payload that were sent
	Presettled bool
	State      amqp.Raw
	AnsweredAt time.Time

	// Incoming deliveries only.
	Arrived time.Time
	Message *amqp.Message // set when the test takes the delivery
}

// A LinkOption changes an attach before it is sent.
type LinkOption func(*amqp.Attach)

// WithSenderSettleMode sets snd-settle-mode.
func WithSenderSettleMode(mode uint8) LinkOption {
	return func(a *amqp.Attach) { a.SndSettleMode = amqp.Some(mode) }
}

// WithReceiverSettleMode sets rcv-settle-mode.
func WithReceiverSettleMode(mode uint8) LinkOption {
	return func(a *amqp.Attach) { a.RcvSettleMode = amqp.Some(mode) }
}

// attach sends an attach and waits for the answer, which may be a refusal.
func (s *Session) attach(address string, a *amqp.Attach, options []LinkOption) *Link {
	c := s.Conn
	c.T.Helper()
	for _, option := range options {
		option(a)
	}
	var l *Link
	c.Do(func() { l = s.SendAttach(address, a) })
	l.Await("the peer's attach", func() bool { return l.Answer != nil })
	return l
}

// SendAttach queues an attach. The caller holds the lock.
func (s *Session) SendAttach(address string, a *amqp.Attach) *Link {
	c := s.Conn
	l := &Link{T: c.T, Conn: c, Session: s, Role: a.Role, Address: address, Handle: uint32(len(s.Links))}
	l.Name = cmp.Or(a.Name, fmt.Sprintf("%s-%d-%d", c.Container, s.Channel, l.Handle))
	s.Links = append(s.Links, l)
	a.Name, a.Handle = l.Name, l.Handle
	c.Write(s.Channel, a)
	c.changed.Broadcast() // for the writer
	return l
}

// Await waits for a condition on a link that must stay attached meanwhile.
func (l *Link) Await(what string, done func() bool) {
	l.T.Helper()
	var lost error
	err := l.Conn.Wait(func() bool {
		if done() {
			return true
		}
		lost = l.Lost()
		return lost != nil
	})
	if err == nil {
		err = lost
	}
	if err != nil {
		state := Locked(l.Conn, func() string {
			return fmt.Sprintf("credit %d, delivery-count %d, %d unread deliveries", l.Credit(), l.DeliveryCount, len(l.Inbox))
		})
		l.T.Fatalf("%s for %q, waiting for %s: %v (%s)", l.Role, l.Address, what, err, state)
	}
}

// Lost returns why the peer ended the link, or nil. The caller holds the lock.
func (l *Link) Lost() error {
	switch {
	case l.PeerDetach != nil:
		return fmt.Errorf("the peer detached the link with error %v", l.PeerDetach.Error)
	case l.Session.PeerEnd != nil:
		return fmt.Errorf("the peer ended the session with error %v", l.Session.PeerEnd.Error)
	}
	return nil
}

// Credit returns the link credit. The caller holds the lock.
func (l *Link) Credit() int { return max(0, int(int32(l.Limit-l.DeliveryCount))) }

// Refused reports whether the peer's attach lacks the peer's terminus (AMQP 1.0 part 2 §2.6.3).
func (l *Link) Refused() bool {
	if l.Role == amqp.RoleReceiver {
		return l.Answer.Source == nil
	}
	return l.Answer.Target == nil && l.Answer.Coordinator == nil
}

// ExpectRefusal returns the reason for which the peer refused the link.
func (l *Link) ExpectRefusal() *amqp.Error {
	l.T.Helper()
	if !l.Refused() {
		l.T.Fatalf("%s for %q: the attach was confirmed, want a refusal", l.Role, l.Address)
	}
	l.Await("the peer's detach", func() bool { return l.PeerDetach != nil })
	reason := l.PeerDetach.Error
	if reason == nil || reason.Description == "" {
		l.T.Fatalf("%s for %q: refused with error %v, want a condition and a description", l.Role, l.Address, reason)
	}
	return reason
}

// SendDetach starts to close the link.
func (l *Link) SendDetach() {
	l.Conn.Do(func() { l.Conn.Write(l.Session.Channel, &amqp.Detach{Handle: l.Handle, Closed: true}) })
}

// Detach closes the link in good order.
func (l *Link) Detach() {
	l.T.Helper()
	l.SendDetach()
	l.Await("the peer's detach", func() bool { return l.PeerDetach != nil })
}

// Suspend detaches the link without closing it, which keeps a durable subscription.
func (l *Link) Suspend() {
	l.T.Helper()
	l.Conn.Do(func() { l.Conn.Write(l.Session.Channel, &amqp.Detach{Handle: l.Handle}) })
	l.Await("the peer's detach", func() bool { return l.PeerDetach != nil })
	if d := l.PeerDetach; d.Closed || d.Error != nil {
		l.T.Fatalf("%s for %q: the peer's detach has closed %v and error %v, want neither", l.Role, l.Address, d.Closed, d.Error)
	}
}

// RanOutOfCredit reports whether a sender has been without credit at any time since its latest message. The caller holds the lock.
func (l *Link) RanOutOfCredit() bool { return l.Credit() == 0 || l.stoppedAt == l.DeliveryCount }

func (l *Link) handleFlow(f *amqp.Flow) error {
	if l.Role == amqp.RoleSender {
		had := l.Credit() > 0
		if !had {
			l.stoppedAt = l.DeliveryCount
		}
		l.Limit = f.DeliveryCount.V + f.LinkCredit.V
		l.Starved = l.Credit() == 0 && (had || l.Starved)
		return nil
	}
	if f.DeliveryCount.Set && int32(f.DeliveryCount.V-l.DeliveryCount) > 0 { // The sender completed a drain.
		l.DeliveryCount = f.DeliveryCount.V
	}
	return nil
}

func (l *Link) handleTransfer(t *amqp.Transfer, payload []byte) (err error) {
	if l.Partial == nil {
		if l.Credit() == 0 && !l.Revoked {
			err = fmt.Errorf("a delivery without credit on the link for %q", l.Address)
		}
		l.DeliveryCount++
		l.Partial = &Delivery{Link: l, ID: t.DeliveryID.V}
		l.Session.Received[t.DeliveryID.V] = l.Partial
	}
	d := l.Partial
	d.Payload = append(d.Payload, payload...)
	d.PeerSettled = d.PeerSettled || t.Settled.V
	switch {
	case t.Aborted && l.SurvivesAborts:
		l.Partial = nil
	case t.Aborted:
		return errors.New("the router has aborted a delivery, which Qpid JMS and rhea do not survive")
	case !t.More:
		d.Arrived = time.Now()
		l.Partial, l.Inbox = nil, append(l.Inbox, d)
		if l.AutoAccept && !d.PeerSettled {
			d.WriteDisposition(amqp.StateAccepted, true)
		}
	}
	return err
}

// WriteDisposition queues a disposition. The caller holds the lock.
func (d *Delivery) WriteDisposition(state amqp.Raw, settled bool) {
	l := d.Link
	l.Conn.Write(l.Session.Channel, &amqp.Disposition{Role: l.Role, First: d.ID, Settled: settled, State: state})
}

// Settle settles the delivery with a state.
func (d *Delivery) Settle(state amqp.Raw) {
	d.Link.Conn.Do(func() { d.WriteDisposition(state, true) })
}

// Update sends a state and leaves the delivery unsettled.
func (d *Delivery) Update(state amqp.Raw) {
	d.Link.Conn.Do(func() { d.WriteDisposition(state, false) })
}

// SettledByPeer reports whether the peer has settled the delivery so far.
func (d *Delivery) SettledByPeer() bool {
	return Locked(d.Link.Conn, func() bool { return d.PeerSettled })
}

// AwaitSettlement waits until the peer settles the delivery.
func (d *Delivery) AwaitSettlement() {
	d.Link.T.Helper()
	d.Link.Await("the peer to settle a delivery", func() bool { return d.PeerSettled })
}

// ExpectSenderSettleMode checks the snd-settle-mode of the peer's attach.
func ExpectSenderSettleMode(l *Link, want uint8) {
	l.T.Helper()
	if got := l.Answer.SndSettleMode.Or(amqp.SndSettleModeMixed); got != want {
		l.T.Errorf("%s for %q: the answer has snd-settle-mode %d, want %d", l.Role, l.Address, got, want)
	}
}

// ExpectFailure waits until the peer detaches the link with a condition.
func (l *Link) ExpectFailure(condition amqp.Symbol) *amqp.Error {
	l.T.Helper()
	l.Await("the peer's detach", func() bool { return l.PeerDetach != nil })
	err := l.PeerDetach.Error
	if err == nil || err.Condition != condition {
		l.T.Fatalf("%s for %q: detached with %v, want %s", l.Role, l.Address, err, condition)
	}
	return err
}

// ExpectRefusalWith checks the condition and a part of the description with which the peer has refused the link.
func (l *Link) ExpectRefusalWith(condition amqp.Symbol, text string) {
	l.T.Helper()
	if e := l.ExpectRefusal(); e.Condition != condition || !strings.Contains(e.Description, text) {
		l.T.Errorf("%s for %q: refused with %v, want %s and %q", l.Role, l.Address, e, condition, text)
	}
}

// IsAnswered reports whether the peer's attach has arrived. The caller holds the lock.
func (l *Link) IsAnswered() bool { return l.Answer != nil }

// AwaitDetach waits until the peer detaches the link, and returns the description of its error.
func (l *Link) AwaitDetach() string {
	l.T.Helper()
	l.Await("the peer's detach", func() bool { return l.PeerDetach != nil })
	if err := l.PeerDetach.Error; err != nil {
		return err.Description
	}
	return ""
}

// Usable reports whether a link and its connection still work. A library drops its prefetch when they do not.
func (l *Link) Usable() bool {
	return Locked(l.Conn, func() bool { return l.Lost() == nil && l.Conn.PeerClose == nil && l.Conn.Err == nil })
}

// ExpectUsable ends the attempt unless the link is usable.
func (l *Link) ExpectUsable() {
	if !l.Usable() {
		l.Await("the link's next use", func() bool { return false })
	}
}

// Within waits up to a duration for a condition that need not come true.
func (l *Link) Within(d time.Duration, done func() bool) bool {
	deadline := time.Now().Add(d)
	l.Await("the time to pass", func() bool { return done() || !time.Now().Before(deadline) }) // heartbeats wake it
	return Locked(l.Conn, done)
}
