package commitgate

import (
	"bytes"
	"fmt"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A hold is a commit that waits while the client empties its buffers. In each round, the suspected senders get credit and a barrier follows.
// The commit goes on after a round that has brought no work.
type hold struct {
	txn      string
	session  *amqp.Session // of the commit
	suspects []*sender
	frames   []frame // the commit and the later commands
	size     int

	asked  bool // the round's barrier is sent
	worked bool // the round has brought work
	timer  *time.Timer
	workAt time.Time
}

const (
	// patience is how long a hold lasts without work.
	patience = 30 * time.Second
	// maxHeld bounds the bytes of its frames.
	maxHeld       = 4 * queuelink.MaxRoutedRequest
	frameOverhead = 256
)

func (g *Gate) startHold(id string, session *amqp.Session, suspects []*sender) {
	h := &hold{txn: id, session: session, suspects: suspects, workAt: time.Now()}
	h.timer = time.AfterFunc(patience, func() { g.host.Do(func() { g.continueHold(h) }) })
	g.hold = h
	g.continueHold(h)
}

// add copies a frame, and reports whether there is space for more.
func (h *hold) add(f frame) bool {
	t := &f.transfer
	t.DeliveryTag, t.State, f.payload = bytes.Clone(t.DeliveryTag), t.State.Clone(), bytes.Clone(f.payload)
	h.frames = append(h.frames, f)
	h.size += frameOverhead + len(t.DeliveryTag) + len(t.State) + len(f.payload)
	return h.size < maxHeld
}

// noteWork records a sender's frame. h may be nil.
func (h *hold) noteWork(s *sender) {
	switch {
	case h == nil:
	case s.txn == h.txn:
		h.worked, h.workAt = true, time.Now()
	case !s.hasWorked:
		s.others++
	}
}

// continueHold sends the round's barrier once all suspects can send. They may wait for an attach, a rate limit or the session window.
func (g *Gate) continueHold(h *hold) {
	if g.hold != h {
		return
	}
	waited := time.Since(h.workAt)
	if waited >= patience {
		g.giveUp(h)
		return
	}
	if !h.asked {
		ready := true
		for _, s := range h.suspects {
			ready = (g.ignores(s) || s.link.LocalDetached() || s.prepareBarrier()) && ready
		}
		h.worked = false
		h.asked = ready && h.session.Barrier(func() *amqp.Error { return g.endRound(h) }) == nil
	}
	if h.asked {
		h.timer.Reset(patience - waited)
	} else {
		h.timer.Reset(max(waited/8, time.Millisecond))
	}
}

// giveUp drops the commands, which only the reader could pass on, and ends their links. That rolls their transactions back.
func (g *Gate) giveUp(h *hold) {
	for _, f := range h.frames {
		f.link.BeginDetach(&amqp.Error{Condition: queuelink.Rollback, Description: overtaken(g.lackOfCredit(h.suspects[0]))})
	}
	g.endHold(h)
}

func (g *Gate) endHold(h *hold) {
	g.hold = nil
	h.timer.Stop()
	for _, s := range h.suspects {
		if s.credit() == Loan {
			s.link.SetFloor(amqp.Opt[amqp.Serial]{})
		}
	}
}

// endRound handles the answer to a barrier.
func (g *Gate) endRound(h *hold) *amqp.Error {
	g.Lock()
	again, failure := h.worked, ""
	for _, s := range h.suspects {
		switch {
		case s.isLost():
			failure = fmt.Sprintf("the sender %.100q was refused or detached", s.link.Name)
		case g.ignores(s):
		case s.arriving, !s.link.Received().Before(s.atBarrier): // work may be behind its other messages
			again = true
		}
	}
	again = again && failure == ""
	if again {
		h.asked = false
		g.WriteLater(h.session)
		g.continueHold(h)
	}
	g.Unlock()
	if again {
		return nil
	}
	return g.release(h, failure)
}

// release passes the frames on. A failure other than "" makes the commit fail.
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
