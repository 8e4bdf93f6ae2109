package commitgate

import (
	"fmt"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A hold delays a commit while the client sends its buffered messages. In each round, the senders
// that may have such messages get credit, and a barrier (a round trip to the client) follows. The
// commit is passed on after a round that has brought no message of the transaction.
type hold struct {
	txn      string
	session  *amqp.Session // the session on which the commit arrived
	suspects []*sender
	frames   []frame // the commit and the later commands
	size     int

	askedAt time.Time // when the round began; zero while a sender with possibly buffered messages is blocked
	barrier bool      // this round's round trip to the client has started
	awaited *sender   // the latest sender that blocked the commit because it could not send; named in the error
	worked  bool      // a message of the transaction has arrived in this round
	timer   *time.Timer
	workAt  time.Time
}

const (
	// patience is how long a commit is held without a message of its transaction arriving.
	patience = 30 * time.Second
	// crossing is how long after a grant of credit for a delayed commit a heartbeat is ignored,
	// because the client may have sent it before it received that credit.
	crossing = 2 * time.Second
	// maxHeld bounds the bytes of a delayed commit and the commands behind it.
	maxHeld       = 4 * queuelink.MaxRoutedRequest
	frameOverhead = 256
)

func (g *Gate) startHold(id string, session *amqp.Session, suspects []*sender) {
	h := &hold{txn: id, session: session, suspects: suspects, awaited: suspects[0], workAt: time.Now()}
	h.timer = time.AfterFunc(patience, func() { g.host.Do(func() { g.continueHold(h) }) })
	g.hold = h
	g.continueHold(h)
}

// add copies a frame, and reports whether there is space for more.
func (h *hold) add(f frame) bool {
	h.frames = append(h.frames, f.clone())
	h.size += f.size()
	return h.size < maxHeld
}

// noteWork records that a frame of the delayed commit's transaction has arrived, so that the commit
// keeps waiting. Any other frame counts in s.others if the sender has never worked in a
// transaction. h may be nil.
func (h *hold) noteWork(s *sender) {
	switch {
	case h == nil:
	case s.txn == h.txn:
		h.worked, h.workAt, s.buffers = true, time.Now(), true
	case !s.hasWorked:
		s.others++
	}
}

// continueHold starts the round trip (barrier) for a delayed commit once all senders that may have
// buffered messages can send. They may wait for an attach, a rate limit or the session window.
func (g *Gate) continueHold(h *hold) {
	if g.hold != h {
		return
	}
	waited := time.Since(h.workAt)
	switch {
	case waited >= 2*patience: // the client sends no heartbeats
		g.giveUp(h)
	case !h.askedAt.IsZero() || g.startRound(h):
		h.timer.Reset(2*patience - waited)
	default:
		h.timer.Reset(max(waited/8, time.Millisecond))
	}
}

func (g *Gate) startRound(h *hold) (ready bool) {
	ready = true
	for _, s := range h.suspects {
		if !g.ignores(s) && !s.link.LocalDetached() && !s.prepareBarrier(g.advanceFor(s)) {
			ready, h.awaited = false, s
		}
	}
	if ready {
		h.worked, h.askedAt = false, time.Now()
		h.barrier = g.mayAsk() && h.session.Barrier(func() *amqp.Error { return g.noteAnswer(h) }) == nil
	}
	return ready
}

// noteAnswer records that the client has answered a barrier (a round trip), and then releases the
// delayed commit or starts another round. It does neither if a heartbeat has already ended the
// barrier's round.
func (g *Gate) noteAnswer(h *hold) *amqp.Error {
	g.Lock()
	current := g.hold == h && h.barrier
	g.manner = answering
	g.Unlock()
	if !current {
		return nil
	}
	return g.endRound(h)
}

// noteIdle takes a heartbeat or a close as a sign that the client has nothing more to send, and may
// then release the delayed commit or start its next round. Proton sends a close without an error
// only when its buffers are empty.
func (g *Gate) noteIdle(cl *amqp.Close) *amqp.Error {
	if err := g.passParked(); err != nil {
		return err
	}
	g.Lock()
	if cl != nil {
		for s := range g.parking {
			g.answerClosing(s)
		}
	}
	h := g.hold
	if h == nil || (cl != nil && cl.Error != nil) { // after a close with an error, the held transaction rolls back
		g.Unlock()
		return nil
	}
	ends := !h.askedAt.IsZero() && time.Since(h.askedAt) >= crossing && !(h.barrier && g.manner == answering)
	if ends && h.barrier {
		g.manner = silent
	}
	late, lost, cause := time.Since(h.workAt) >= patience, h.lostSender(), g.lackOfCredit(h.awaited)
	g.Unlock()
	switch {
	case cl != nil:
		if err := g.release(h, lost); err != nil {
			return err
		}
		return g.noteIdle(cl) // another commit may follow
	case ends:
		return g.endRound(h)
	case late:
		return g.release(h, cause)
	}
	return nil
}

// lostSender describes a sender whose buffered messages cannot arrive any more, or returns "".
func (h *hold) lostSender() string {
	if i := slices.IndexFunc(h.suspects, (*sender).isLost); i >= 0 {
		return fmt.Sprintf("the sender %.100q was refused or detached", h.suspects[i].link.Name)
	}
	return ""
}

// giveUp drops the held commands and detaches their coordinator links, which rolls their
// transactions back. It can run on a timer, and only the connection's reader could pass the
// commands on.
func (g *Gate) giveUp(h *hold) {
	for _, f := range h.frames {
		f.link.BeginDetach(&amqp.Error{Condition: queuelink.Rollback, Description: overtaken(g.lackOfCredit(h.awaited))})
	}
	g.endHold(h)
}

func (g *Gate) endHold(h *hold) {
	g.hold = nil
	h.timer.Stop()
	for _, s := range h.suspects {
		s.probe = 0
		if s.credit() == Loan && s.txn == h.txn { // revoke the loan, or each commit would let the sender exceed flow control by one message
			s.link.SetFloor(amqp.Opt[amqp.Serial]{})
		}
	}
}

// endRound starts another round of credit for the client's senders if more messages of the
// transaction may follow, and otherwise releases the commit.
func (g *Gate) endRound(h *hold) *amqp.Error {
	g.Lock()
	stopped := func(s *sender) bool { return !g.ignores(s) && s.mayHaveMore() }
	failure := h.lostSender()
	again := failure == "" && (h.worked || slices.ContainsFunc(h.suspects, stopped))
	if again {
		h.askedAt, h.barrier = time.Time{}, false
		g.WriteLater(h.session)
		g.continueHold(h)
	}
	g.Unlock()
	if again {
		return nil
	}
	return g.release(h, failure)
}

// release ends the delay of a commit, and passes the commit and the later commands on. If failure
// is not "", it first fails the transaction for that reason.
func (g *Gate) release(h *hold, failure string) *amqp.Error {
	g.Lock()
	current := g.hold == h
	if current {
		g.WriteLater(h.session)
		g.endHold(h)
		if failure != "" {
			g.host.FailTransaction(h.txn, overtaken(failure))
		}
	}
	g.Unlock()
	if !current {
		return nil
	}
	err := g.pass(h.frames[0])
	for _, f := range h.frames[1:] {
		if err == nil {
			err = g.command(f)
		}
	}
	return err
}
