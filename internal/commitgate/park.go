package commitgate

import (
	"slices"
	"time"

	"qdrouter/amqp"
)

// The gate can find out what Proton has buffered for an address without a consumer only by granting
// credit. If a message of a transaction then arrives, it goes to the connection's owner, which
// fails the commit. Any other message would have waited in the client, so the gate buffers
// ("parks") its frames until the address has a consumer.

// A Parker is a [Sender] whose messages the gate may park (buffer) while their address has no
// consumer; see [Probe]. It is called with the connection's lock held.
type Parker interface {
	// ChargeParked charges the bytes of a frame that waits for a consumer, or reports false if
	// there is no memory for them. At the link's end, the owner refunds them and reports the
	// messages as dropped.
	ChargeParked(bytes int, startsMessage bool) bool
	// RefundParked refunds everything that ChargeParked has charged.
	RefundParked()
}

const (
	// A sender with maxParked messages or maxParkedBytes waiting for a consumer gets no further
	// credit, and commits ignore it.
	maxParked      = 250
	maxParkedBytes = 1 << 20
	// parkPoll is how often the gate asks whether the address of buffered messages has a consumer.
	parkPoll = 250 * time.Millisecond
)

// A parking has the frames of one sender's messages that wait for a consumer, in order.
type parking struct {
	frames   []frame
	messages []parkedMessage
	bytes    int
}

type parkedMessage struct {
	id         amqp.Serial
	presettled bool
}

// isFull reports whether the sender gets no further credit. One presettled message is enough,
// because it cannot be returned to the client.
func (p *parking) isFull() bool {
	return len(p.messages) >= maxParked || p.bytes >= maxParkedBytes || p.hasPresettled()
}

func (p *parking) hasPresettled() bool {
	return slices.ContainsFunc(p.messages, func(m parkedMessage) bool { return m.presettled })
}

// isInMessage reports whether the latest parked message is incomplete.
func (p *parking) isInMessage() bool {
	if len(p.frames) == 0 {
		return false
	}
	last := &p.frames[len(p.frames)-1].transfer
	return last.More && !last.Aborted
}

var errParkedDropped = &amqp.Error{Condition: amqp.ErrCondNotFound,
	Description: "messages of this sender were not delivered: its link has ended before its address had a consumer"}

// park keeps a sender's frame if the message must wait for a consumer. first says that the frame
// starts a message. If the frame need not wait, park returns the parked frames that must precede
// it.
func (g *Gate) park(s *sender, f frame, first bool) (parked bool, earlier []frame) {
	p := &s.parked
	if !s.beyond && len(p.frames) == 0 {
		return false, nil
	}
	if s.credit() != Probe {
		return false, g.unpark(s)
	}
	if waits := p.isInMessage() || (first && s.txn == "" && g.manner != unknown); !waits {
		return false, nil
	}
	if !s.link.Owner.(Parker).ChargeParked(f.size(), first) { // without memory, pass the messages on; the owner releases them for lack of a consumer
		return false, g.unpark(s)
	}
	p.frames = append(p.frames, f.clone())
	p.bytes += f.size()
	if first {
		p.messages = append(p.messages, parkedMessage{amqp.Serial(f.transfer.DeliveryID.V), f.transfer.Settled.V})
	}
	g.parking[s] = true
	g.watchParked()
	return true, nil
}

// unpark removes and returns a sender's frames that waited for a consumer.
func (g *Gate) unpark(s *sender) []frame {
	frames := s.parked.frames
	s.parked = parking{}
	delete(g.parking, s)
	if len(frames) == 0 || hasEnded(s.link) {
		return nil
	}
	s.link.Owner.(Parker).RefundParked()
	return frames
}

// ReturnParked gives the outcome released to the messages that wait for a consumer, for a client
// that the router sends away. It detaches no sender, because Proton would then close its connection
// instead of reconnecting. g may be nil.
func (g *Gate) ReturnParked() {
	if g == nil {
		return
	}
	for s := range g.parking {
		g.releaseParked(s)
	}
}

// answerClosing reports the messages that still wait for a consumer to a client that closes their
// sender: by their outcomes, or else by an error in the detach.
func (g *Gate) answerClosing(s *sender) {
	if !g.releaseParked(s) {
		s.link.BeginDetach(errParkedDropped)
	}
}

// releaseParked gives a sender's messages that wait for a consumer the outcome released, and
// reports whether it did. It cannot if one of them is presettled or incomplete; the owner then
// reports them as dropped.
func (g *Gate) releaseParked(s *sender) (released bool) {
	l := s.link
	owner, isOpen := l.Owner.(Parker)
	if !isOpen || s.parked.hasPresettled() || s.parked.isInMessage() {
		return false
	}
	for _, m := range s.parked.messages {
		l.Session.Dispose(amqp.RoleReceiver, m.id, m.id, true, g.released)
	}
	g.conn.Prepare()
	owner.RefundParked() // unpark refunds nothing for a link that is ending
	g.unpark(s)
	return true
}

// watchParked polls for consumers while messages are parked. Only the connection's reader can pass
// frames on, so once there is a consumer, a barrier makes the client send a frame that wakes the
// reader. If the client answers no barrier, its next heartbeat or command wakes the reader.
func (g *Gate) watchParked() {
	if g.watchesParked || len(g.parking) == 0 {
		return
	}
	g.watchesParked = true
	time.AfterFunc(parkPoll, func() { g.host.Do(g.pollParked) })
}

func (g *Gate) pollParked() {
	for s := range g.parking {
		switch {
		case hasEnded(s.link):
			g.unpark(s)
		case s.credit() != Probe && !g.wakesReader && g.mayAsk():
			g.wakesReader = s.link.Session.Barrier(g.noteWaking) == nil
		}
	}
	g.watchesParked = false
	g.watchParked()
}

// noteWaking passes on the waiting messages that have a consumer now. It runs when the client
// answers the round trip by which pollParked wakes the connection's reader.
func (g *Gate) noteWaking() *amqp.Error {
	g.Lock()
	g.wakesReader = false
	g.Unlock()
	return g.passParked()
}

// passParked gives the connection's owner the buffered messages that have a consumer now. The
// reader calls it without the lock.
func (g *Gate) passParked() *amqp.Error {
	var frames []frame
	g.Lock()
	for s := range g.parking {
		if s.credit() != Probe {
			frames = append(frames, g.unpark(s)...)
		}
	}
	g.Unlock()
	return g.passMessages(frames)
}

func (g *Gate) passMessages(frames []frame) *amqp.Error {
	for i := range frames {
		f := &frames[i]
		if hasEnded(f.link) { // an earlier frame has made the owner detach the link
			continue
		}
		if err := g.Next.Transfer(f.link, &f.transfer, f.payload); err != nil {
			return err
		}
	}
	return nil
}
