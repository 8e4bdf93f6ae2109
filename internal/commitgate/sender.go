package commitgate

import (
	"bytes"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// Credit says how much extra credit the gate may give a client's sender, beyond what the router or
// broker grants, so that the client sends its buffered messages ahead of a commit.
type Credit uint8

// The kinds of credit.
const (
	None    Credit = iota // the link cannot carry messages of a transaction, and is ignored
	Loan                  // one credit at a time, before each round trip that checks for buffered messages
	Advance               // ample credit up front, because the owner buffers what the destination cannot accept yet
	Probe                 // the sender's address has no consumer, so the sender gets credit only at a barrier; see Parker
)

// A Sender is the Owner of a link on which the client sends. It tells the gate how much extra
// credit the link may get for a transaction. It is called with the connection's lock held.
type Sender interface{ TransactionCredit() Credit }

// advance is the credit that a sender gets for a transaction. It is a prime, so that no usual batch
// size ends exactly at the credit limit.
const advance = 10_007

// A sender tracks the credit limits and messages of one link on which the client sends, to judge
// whether the client may have buffered messages for it.
type sender struct {
	link      *amqp.Link
	floor     amqp.Serial
	atBarrier amqp.Serial // the delivery-count limit when the latest round trip (barrier) was prepared
	hasSent   bool        // a message has arrived since the last declare that found no open transaction
	hasWorked bool        // the link has carried a message of a transaction
	others    int         // the messages outside transactions for which commits have waited
	buffers   bool        // a message of a transaction has arrived after its commit
	advanced  amqp.Serial // the credit that the sender last got up front for a transaction
	closed    bool        // the client detached the link before the owner did

	latest  limit                 // the limit in the latest flow
	earlier map[amqp.Serial]limit // the limits of earlier flows that the sender has not passed yet

	state    amqp.Raw // the transactional state of the latest message, or nil
	txn      string   // the transaction id in state, or ""
	beyond   bool     // the latest message exceeded the credit that the owner has granted
	arriving bool     // the latest message is incomplete

	parked parking
	// probe is the latest credit given, during this delayed commit, to a sender whose address has
	// no consumer; it doubles in each round.
	probe     amqp.Serial
	usedProbe bool // a message has arrived since probe was granted
}

// A limit is a delivery-count at which the peer has been told to stop.
type limit struct {
	count    amqp.Serial
	sparse   bool // limits of its kind are so far apart that a sender seldom ends at one by chance
	declares int  // the value of Gate.declares when a later flow replaced this limit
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

// overruns reports whether the sender spends the gate's extra credit on messages outside
// transactions.
func (s *sender) overruns() bool { return s.txn == "" && s.beyond && s.link.CreditOut() == 0 }

// isBlocked reports whether the sender has spent the largest extra credit that it can get on
// messages outside transactions. It gets no more, because flow control could otherwise never stop
// it.
func (s *sender) isBlocked() bool {
	return s.overruns() && (s.advanced == advance || s.credit() != Advance)
}

// advanceFor returns how much credit a sender gets in advance of a transaction. If a round trip to
// the client can find buffered messages, the advance is one credit until the sender has shown that
// it needs more.
func (g *Gate) advanceFor(s *sender) amqp.Serial {
	if g.onDemand && !s.buffers && !s.overruns() {
		return 1
	}
	return advance
}

// renew raises the sender's credit to at least size, whatever the connection's owner has granted,
// if fewer than min(least, size) credits are left of the previous such raise. It reports whether it
// did.
func (s *sender) renew(least int32, size amqp.Serial) (renewed bool) {
	renewed = s.floor.Diff(s.link.Received()) < min(least, int32(size)) && s.credit() == Advance && !s.isBlocked()
	if renewed {
		s.advanced = size
		s.lend(size)
	}
	return renewed
}

// lend lets the sender send credit further messages, regardless of what the link's owner grants.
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

// stop reports whether the sender has stopped exactly at a credit limit that may be the latest it
// knows of, and returns that limit. answered is the number of declares whose answers the client has
// seen; it then also knows of the flows that preceded them.
func (s *sender) stop(answered int) (limit, bool) {
	count := s.link.Received()
	if !count.Before(s.latest.count) {
		return s.latest, true
	}
	earlier, ok := s.earlier[count]
	return earlier, ok && earlier.declares > answered
}

// prepareBarrier lends the sender a credit if it has none, and reports whether it could then send a
// buffered message.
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

// mayHaveMore reports whether the sender may still have buffered messages after a round trip to the
// client. A sender without a consumer may have been asked to drain, and then gives up all credit
// that it does not need.
func (s *sender) mayHaveMore() bool {
	hasDrained := s.credit() == Probe && !s.usedProbe
	return s.arriving || (!s.link.Received().Before(s.atBarrier) && !hasDrained)
}

// isLost reports whether the router or broker has detached the link before the client did, so that
// messages which the client has buffered for it can no longer arrive.
func (s *sender) isLost() bool { return s.link.LocalDetached() && !s.closed }
