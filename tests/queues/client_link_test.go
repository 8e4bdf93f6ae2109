package queues

import (
	"cmp"
	"errors"
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
)

// A link is the state that senders and receivers of the test client share.
type link struct {
	t       testing.TB
	conn    *conn
	session *session
	name    string
	handle  uint32
	role    amqp.Role
	address string // the queue or address that the link is for

	answer     *amqp.Attach // constant once attach has returned
	peerDetach *amqp.Detach

	deliveryCount uint32
	limit         uint32 // the delivery-count at which the credit is used up

	// Receivers only.
	revoked        bool        // credit was lowered, so transfers may cross the flow
	autoAccept     bool        // the reader accepts each delivery
	survivesAborts bool        // as Proton does
	partial        *delivery   // incomplete delivery
	inbox          []*delivery // complete deliveries that the test has not taken yet
}

// A delivery is a message that the test client sent or received.
type delivery struct {
	link        *link
	id          uint32
	payload     []byte
	peerState   amqp.Raw
	peerSettled bool

	// Outgoing deliveries only.
	offset     int // bytes of the payload that were sent
	presettled bool
	state      amqp.Raw

	// Incoming deliveries only.
	arrived time.Time
	message *amqp.Message // set when the test takes the delivery
}

// A linkOption changes an attach before it is sent.
type linkOption func(*amqp.Attach)

func withSenderSettleMode(mode uint8) linkOption {
	return func(a *amqp.Attach) { a.SndSettleMode = amqp.Some(mode) }
}

func withReceiverSettleMode(mode uint8) linkOption {
	return func(a *amqp.Attach) { a.RcvSettleMode = amqp.Some(mode) }
}

// attach sends an attach and waits for the answer, which may be a refusal.
func (s *session) attach(address string, a *amqp.Attach, options []linkOption) *link {
	c := s.conn
	c.t.Helper()
	for _, option := range options {
		option(a)
	}
	var l *link
	c.do(func() { l = s.sendAttach(address, a) })
	l.await("the peer's attach", func() bool { return l.answer != nil })
	return l
}

// sendAttach queues an attach. The caller holds the lock.
func (s *session) sendAttach(address string, a *amqp.Attach) *link {
	c := s.conn
	l := &link{t: c.t, conn: c, session: s, role: a.Role, address: address, handle: uint32(len(s.links))}
	l.name = cmp.Or(a.Name, fmt.Sprintf("%s-%d-%d", c.container, s.channel, l.handle))
	s.links = append(s.links, l)
	a.Name, a.Handle = l.name, l.handle
	c.write(s.channel, a)
	c.changed.Broadcast() // for the writer
	return l
}

// await waits for a condition on a link that must stay attached meanwhile.
func (l *link) await(what string, done func() bool) {
	l.t.Helper()
	var lost error
	err := l.conn.wait(func() bool {
		if done() {
			return true
		}
		lost = l.lost()
		return lost != nil
	})
	if err == nil {
		err = lost
	}
	if err != nil {
		state := locked(l.conn, func() string {
			return fmt.Sprintf("credit %d, delivery-count %d, %d unread deliveries", l.credit(), l.deliveryCount, len(l.inbox))
		})
		l.t.Fatalf("%s for %q, waiting for %s: %v (%s)", l.role, l.address, what, err, state)
	}
}

// lost returns why the peer ended the link, or nil. The caller holds the lock.
func (l *link) lost() error {
	switch {
	case l.peerDetach != nil:
		return fmt.Errorf("the peer detached the link with error %v", l.peerDetach.Error)
	case l.session.peerEnd != nil:
		return fmt.Errorf("the peer ended the session with error %v", l.session.peerEnd.Error)
	}
	return nil
}

// credit returns the link credit. The caller holds the lock.
func (l *link) credit() int { return max(0, int(int32(l.limit-l.deliveryCount))) }

// refused reports whether the peer's attach lacks the peer's terminus (AMQP 1.0 part 2 §2.6.3).
func (l *link) refused() bool {
	if l.role == amqp.RoleReceiver {
		return l.answer.Source == nil
	}
	return l.answer.Target == nil && l.answer.Coordinator == nil
}

// expectRefusal returns the reason for which the peer refused the link.
func (l *link) expectRefusal() *amqp.Error {
	l.t.Helper()
	if !l.refused() {
		l.t.Fatalf("%s for %q: the attach was confirmed, want a refusal", l.role, l.address)
	}
	l.await("the peer's detach", func() bool { return l.peerDetach != nil })
	reason := l.peerDetach.Error
	if reason == nil || reason.Description == "" {
		l.t.Fatalf("%s for %q: refused with error %v, want a condition and a description", l.role, l.address, reason)
	}
	return reason
}

// sendDetach starts to close the link.
func (l *link) sendDetach() {
	l.conn.do(func() { l.conn.write(l.session.channel, &amqp.Detach{Handle: l.handle, Closed: true}) })
}

// detach closes the link in good order.
func (l *link) detach() {
	l.t.Helper()
	l.sendDetach()
	l.await("the peer's detach", func() bool { return l.peerDetach != nil })
}

// suspend detaches the link without closing it, which keeps a durable subscription.
func (l *link) suspend() {
	l.t.Helper()
	l.conn.do(func() { l.conn.write(l.session.channel, &amqp.Detach{Handle: l.handle}) })
	l.await("the peer's detach", func() bool { return l.peerDetach != nil })
	if d := l.peerDetach; d.Closed || d.Error != nil {
		l.t.Fatalf("%s for %q: the peer's detach has closed %v and error %v, want neither", l.role, l.address, d.Closed, d.Error)
	}
}

func (l *link) handleFlow(f *amqp.Flow) error {
	if l.role == amqp.RoleSender {
		l.limit = f.DeliveryCount.V + f.LinkCredit.V
		return nil
	}
	if f.DeliveryCount.Set && int32(f.DeliveryCount.V-l.deliveryCount) > 0 { // The sender completed a drain.
		l.deliveryCount = f.DeliveryCount.V
	}
	return nil
}

func (l *link) handleTransfer(t *amqp.Transfer, payload []byte) (err error) {
	if l.partial == nil {
		if l.credit() == 0 && !l.revoked {
			err = fmt.Errorf("a delivery without credit on the link for %q", l.address)
		}
		l.deliveryCount++
		l.partial = &delivery{link: l, id: t.DeliveryID.V}
		l.session.received[t.DeliveryID.V] = l.partial
	}
	d := l.partial
	d.payload = append(d.payload, payload...)
	d.peerSettled = d.peerSettled || t.Settled.V
	switch {
	case t.Aborted && l.survivesAborts:
		l.partial = nil
	case t.Aborted:
		return errors.New("the router has aborted a delivery, which Qpid JMS and rhea do not survive")
	case !t.More:
		d.arrived = time.Now()
		l.partial, l.inbox = nil, append(l.inbox, d)
		if l.autoAccept && !d.peerSettled {
			d.writeDisposition(amqp.StateAccepted, true)
		}
	}
	return err
}

// writeDisposition queues a disposition. The caller holds the lock.
func (d *delivery) writeDisposition(state amqp.Raw, settled bool) {
	l := d.link
	l.conn.write(l.session.channel, &amqp.Disposition{Role: l.role, First: d.id, Settled: settled, State: state})
}

// settle settles the delivery with a state.
func (d *delivery) settle(state amqp.Raw) {
	d.link.conn.do(func() { d.writeDisposition(state, true) })
}

// update sends a state and leaves the delivery unsettled.
func (d *delivery) update(state amqp.Raw) {
	d.link.conn.do(func() { d.writeDisposition(state, false) })
}

// settledByPeer reports whether the peer has settled the delivery so far.
func (d *delivery) settledByPeer() bool {
	return locked(d.link.conn, func() bool { return d.peerSettled })
}

// awaitSettlement waits until the peer settles the delivery.
func (d *delivery) awaitSettlement() {
	d.link.t.Helper()
	d.link.await("the peer to settle a delivery", func() bool { return d.peerSettled })
}
