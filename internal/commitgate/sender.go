package commitgate

import (
	"bytes"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// Credit says how much a sender may get beyond what its owner grants.
type Credit uint8

// The kinds of credit.
const (
	None    Credit = iota // it can carry no work, and is ignored
	Loan                  // one at a time, during a barrier
	Advance               // its owner keeps what its destination cannot take yet
	Probe                 // the sender's address has no consumer, so the sender gets credit only at a barrier; see Parker
)

// A Sender is the Owner of a link on which the peer sends. It is asked with the connection's lock held.
type Sender interface{ TransactionCredit() Credit }

// advance is the credit for a transaction. It is a prime, so that no usual batch ends exactly at a limit.
const advance = 10_007

// A sender is what a Gate knows about such a link.
type sender struct {
	link      *amqp.Link
	floor     amqp.Serial
	atBarrier amqp.Serial // its limit at the latest
	hasSent   bool        // since no transaction was open
	hasWorked bool        // it has carried a message of a transaction
	others    int         // the messages outside transactions for which commits have waited
	buffers   bool        // it has sent work behind a commit
	advanced  amqp.Serial // the size of its latest advance
	closed    bool        // the peer has detached it first

	latest  limit                 // of the last flow
	earlier map[amqp.Serial]limit // those that it has not passed yet

	state    amqp.Raw // of its latest message
	txn      string   // in that state, or ""
	beyond   bool     // that message was beyond the owner's credit
	arriving bool     // that message is incomplete

	parked    parking
	probe     amqp.Serial // the latest credit of the kind Probe in this hold; it doubles in each round
	usedProbe bool        // a message has followed that credit
}

// A limit is a delivery-count at which the peer has been told to stop.
type limit struct {
	count    amqp.Serial
	sparse   bool // limits of its kind are so far apart that a sender seldom ends at one by chance
	declares int  // how many had been read when another limit replaced it
}

func newSender(l *amqp.Link) *sender {
	return &sender{link: l, floor: l.Received(), latest: limit{count: l.Received() + amqp.Serial(l.Announced())}}
}

func (s *sender) credit() Credit {
	if owner, ok := s.link.Owner.(Sender); ok && s.link.Attached() {
		return owner.TransactionCredit()
	}
	return None
}

// overruns reports whether the link spends our credit on messages outside transactions.
func (s *sender) overruns() bool { return s.txn == "" && s.beyond && s.link.CreditOut() == 0 }

// isBlocked reports whether it has done so with all that it may get. It gets no more, or flow control could not stop it.
func (s *sender) isBlocked() bool {
	return s.overruns() && (s.advanced == advance || s.credit() != Advance)
}

// advanceFor returns the size of a sender's advance. Where a barrier can find buffered messages, that is one credit until it has shown that
// it needs more.
func (g *Gate) advanceFor(s *sender) amqp.Serial {
	if g.onDemand && !s.buffers && !s.overruns() {
		return 1
	}
	return advance
}

// renew gives the sender an advance of that size if less than least of the last one is left.
func (s *sender) renew(least int32, size amqp.Serial) (renewed bool) {
	renewed = s.floor.Diff(s.link.Received()) < min(least, int32(size)) && s.credit() == Advance && !s.isBlocked()
	if renewed {
		s.advanced = size
		s.lend(size)
	}
	return renewed
}

// lend gives the sender credit for so many further messages, whatever its owner grants.
func (s *sender) lend(credit amqp.Serial) {
	s.floor = s.link.Received() + credit
	s.link.SetFloor(amqp.Some(s.floor))
}

func (s *sender) noteLimit(next limit, declares int, open bool) {
	last := s.latest
	if last.count == next.count {
		next.sparse = next.sparse || last.sparse
	} else if open && !last.count.Before(s.link.Received()) {
		if s.earlier == nil {
			s.earlier = map[amqp.Serial]limit{}
		}
		last.declares = declares
		s.earlier[last.count] = last
	}
	s.latest = next
}

func (s *sender) noteFrame(t *amqp.Transfer) {
	count := s.link.Received()
	if !s.arriving && !bytes.Equal(t.State, s.state) {
		s.state, s.txn = nil, ""
		if code, _ := amqp.StateCode(t.State); code == amqp.CodeTransactionalState && len(t.State) <= maxState {
			s.state = t.State.Clone()
			s.txn, _ = queuelink.ParseState(s.state)
			s.hasWorked = true
		}
	}
	delete(s.earlier, count-1)
	s.hasSent = true
	s.usedProbe = true
	if s.floor.Before(count) { // serial numbers wrap around
		s.floor = count
		s.link.SetFloor(amqp.Opt[amqp.Serial]{})
	}
	s.arriving, s.beyond = t.More && !t.Aborted, s.link.Limit().Before(count)
}

// maxState is far above the size of a transactional state, whose id has at most 32 bytes.
const maxState = 256

// stop returns the limit at which the sender stands, if that may be the last it knows of after the answers to that many declares.
func (s *sender) stop(answered int) (limit, bool) {
	count := s.link.Received()
	if !count.Before(s.latest.count) {
		return s.latest, true
	}
	earlier, ok := s.earlier[count]
	return earlier, ok && earlier.declares > answered
}

// prepareBarrier lends the sender a credit if it has none, and reports whether it could then send a buffered message.
func (s *sender) prepareBarrier(size amqp.Serial) bool {
	l := s.link
	s.renew(advance/4, size)
	if s.credit() == Loan && l.Announced() == 0 && !s.isBlocked() {
		s.lend(1)
	}
	if s.credit() == Probe && l.Announced() == 0 {
		s.probe = min(max(2*s.probe, 1), maxParked)
		s.usedProbe = false
		s.lend(s.probe)
	}
	s.atBarrier = l.Received() + amqp.Serial(l.Announced())
	return l.Attached() && l.Announced() > 0 && !l.Choked && !l.Session.Hold
}

// mayHaveMore reports whether the sender may still have buffered messages after a barrier. A sender without a consumer may have been asked to
// drain, and then gives up all credit that it does not need.
func (s *sender) mayHaveMore() bool {
	hasDrained := s.credit() == Probe && !s.usedProbe
	return s.arriving || (!s.link.Received().Before(s.atBarrier) && !hasDrained)
}

// isLost reports whether the owner has ended the link, and with it any buffered messages.
func (s *sender) isLost() bool { return s.link.LocalDetached() && !s.closed }
