package client

import (
	"fmt"
	"strings"
	"time"

	"qdrouter/amqp"
)

// A frameHandler is the [amqp.Handler] that receives the router's frames.
type frameHandler struct{ *wire }

func (g frameHandler) Lock() { g.mu.Lock() }

func (g frameHandler) Unlock() { g.mu.Unlock() }

// Flush does nothing: transfers are not batched.
func (g frameHandler) Flush() {}

// Follow does nothing.
func (g frameHandler) Follow(*amqp.Session) {}

// RemoteOpen records the router's idle timeout, and starts the renewal of tokens.
func (g frameHandler) RemoteOpen(o *amqp.Open) *amqp.Error {
	g.idleTimeout = time.Duration(o.IdleTimeout.V) * time.Millisecond
	g.startRenewing(o)
	return nil
}

// RemoteBegin records that the router has answered the client's begin. It ignores other sessions.
func (g frameHandler) RemoteBegin(s *amqp.Session, _ *amqp.Begin) *amqp.Error {
	g.begun = g.begun || s == g.session
	return nil
}

// RemoteAttach records the reply to the client's attach. It refuses links that the router initiates, except autolinks, which it
// leaves unanswered. A reply without a terminus is a refusal, whose reason follows in a detach (part 2 §2.6.3).
func (g frameHandler) RemoteAttach(l *amqp.Link, a *amqp.Attach) *amqp.Error {
	e, ours := l.Owner.(*localLink)
	switch {
	case strings.HasPrefix(l.Name, autoLinkPrefix):
	case !ours:
		l.Attach(&amqp.Attach{})
		l.Detach(true, &amqp.Error{Condition: amqp.ErrCondNotFound, Description: "a management tool has no nodes"})
	case l.Role == amqp.RoleSender:
		e.attached, e.isStored = a.Target != nil, ShowsStore(a)
	case a.Source != nil:
		e.attached, e.address, e.isStored = true, a.Source.Address.V, ShowsStore(a)
	}
	return nil
}

// ShowsStore reports whether a router's answer to an attach shows a queue or topic. A broker states
// its target's expiry policy and its source's distribution mode, whereas a plain address only echoes
// the request (RT E14). The request must therefore have set neither.
func ShowsStore(answer *amqp.Attach) bool {
	if answer.Role == amqp.RoleReceiver {
		return answer.Target != nil && answer.Target.ExpiryPolicy == amqp.ExpiryLinkDetach
	}
	return answer.Source != nil && answer.Source.DistributionMode != ""
}

// autoLinkPrefix starts the names that routers give to the links of autolinks (RT A3).
const autoLinkPrefix = "qdlink."

// LinkFlow records whether the router has credit left.
func (g frameHandler) LinkFlow(l *amqp.Link, f *amqp.Flow, _ uint32) {
	if e, ours := l.Owner.(*localLink); ours {
		e.peerHasNoCredit = f.LinkCredit.V == 0
	}
}

// SessionFlow does nothing: await checks the window after every read.
func (g frameHandler) SessionFlow(*amqp.Session) {}

// Transfer reassembles messages from transfer frames, and queues complete ones on their link. It drops an aborted delivery and
// replaces its credit, unless the receiver has revoked its credit.
func (g frameHandler) Transfer(l *amqp.Link, t *amqp.Transfer, payload []byte) *amqp.Error {
	e, ours := l.Owner.(*localLink)
	if !ours {
		return nil // sent before the router saw the refusal of the link
	}
	if e.payload == nil {
		e.payload = make([]byte, 0, max(e.sizeHint, len(payload)))
	}
	e.payload = append(e.payload, payload...)
	if t.More && !t.Aborted {
		return nil
	}
	d := delivery{id: amqp.Serial(t.DeliveryID.V), settled: t.Settled.V, message: e.payload}
	e.payload = nil
	g.mu.Lock()
	defer g.mu.Unlock()
	if t.Aborted { // an aborted delivery still uses up its credit
		if !e.isRevoked {
			l.Grant(1)
		}
		return nil
	}
	e.sizeHint = len(d.message) + len(d.message)/16
	e.arrived = append(e.arrived, d)
	e.backlog += len(d.message)
	return nil
}

// Disposition records the outcomes that senders wait for, and settles those messages if the router has not. Settlement without an
// outcome counts as accepted.
func (g frameHandler) Disposition(s *amqp.Session, d *amqp.Disposition) {
	if s != g.session || d.Role != amqp.RoleReceiver {
		return
	}
	outcome := amqp.StateAccepted
	switch code, _ := amqp.StateCode(d.State); code {
	case amqp.CodeAccepted, amqp.CodeRejected, amqp.CodeReleased, amqp.CodeModified:
		outcome = d.State.Clone()
	default:
		if !d.Settled {
			return
		}
	}
	first, last := amqp.Serial(d.First), amqp.Serial(d.Last.Or(d.First))
	settle := func(id amqp.Serial) {
		record := g.outcomes[id]
		if record == nil {
			return
		}
		delete(g.outcomes, id)
		record(outcome)
		if !d.Settled {
			s.Dispose(amqp.RoleSender, id, id, true, outcome)
		}
	}
	if int64(last-first) < int64(len(g.outcomes)) { // walk the shorter of the range and the map
		for id := first; id != last+1; id++ {
			settle(id)
		}
		return
	}
	for id := range g.outcomes {
		if !id.Before(first) && !last.Before(id) {
			settle(id)
		}
	}
}

// LinkFailed records that the protocol engine has closed a link because of an error.
func (g frameHandler) LinkFailed(l *amqp.Link, err *amqp.Error) {
	if e, ours := l.Owner.(*localLink); ours {
		e.err = &remoteCloseError{link: true, reason: err}
	}
}

// RemoteDetach records the detach as the link's error, and answers it.
func (g frameHandler) RemoteDetach(l *amqp.Link, d *amqp.Detach) {
	if e, ours := l.Owner.(*localLink); ours {
		e.err = &remoteCloseError{link: true, reason: d.Error.Clone()}
	}
	l.Detach(d.Closed, nil)
}

// RemoteEnd records the end of the client's session as the connection's error, unless it has one.
func (g frameHandler) RemoteEnd(s *amqp.Session, e *amqp.End) {
	if s == g.session && g.err == nil {
		g.err = fmt.Errorf("session %v", &remoteCloseError{reason: e.Error})
	}
}

// RemoteClose records the close as the connection's error, unless it has one.
func (g frameHandler) RemoteClose(c *amqp.Close) {
	if g.err == nil {
		g.err = g.renewal.explain(&remoteCloseError{reason: c.Error.Clone()})
	}
}
