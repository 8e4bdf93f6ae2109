package router

import (
	"cmp"
	"hash/maphash"

	"qdrouter/amqp"
)

// A probe is a link without credit, with which the router learns how a broker answers an attach.
type probe struct {
	link   *Link
	closes bool // its detach ends the terminus
	answer *amqp.Attach
	done   func(answer *amqp.Attach, refusal *amqp.Error) // gets one of the two, when the link's name is free again
}

func (p *probe) start(r *core, to *Conn, session func(*lockedConn) (*session, error), a amqp.Attach) {
	var err error
	if p.link, err = r.attachAsGiven(to, session, &a, p); err != nil {
		p.done(nil, refusalOfAttach(err))
	}
}

// Attached implements LinkOwner.
func (p *probe) Attached(a *amqp.Attach) {
	l := p.link
	if (l.in != nil && a.Source == nil) || (l.out != nil && a.Target == nil) {
		return // the broker's detach follows
	}
	p.answer = a
	l.r.withConnLocked(l.conn, func(*lockedConn, *batch) {
		l.l.TellAnswer = true
		l.l.Detach(p.closes, nil)
	})
}

// Detached implements LinkOwner.
func (p *probe) Detached(closed bool, err *amqp.Error) {
	p.link.owner = nil
	p.link.r.withConnLocked(p.link.conn, func(*lockedConn, *batch) { p.link.l.Detach(closed, nil) })
	if p.answer != nil && err == nil {
		p.done(p.answer, nil)
	} else {
		p.done(nil, cmp.Or(err, errNoRoute))
	}
}

// Lost implements LinkOwner.
func (p *probe) Lost(bool) { p.done(nil, cmp.Or(p.link.EndError(), errLinkLost)) }

// addressTrials keep a broker that refuses a link by ending its session from ending other clients' links. While clients have to share
// sessions, each new address is first tried in a session of its own, one at a time (RT L39).
type addressTrials struct {
	endsSessions bool // the broker has refused a link in that way
	accepted     map[trial]bool
	waiting      []func() // the first one is running
}

type trial struct {
	address uint64 // its hash
	role    amqp.Role
}

const maxAcceptedTrials = 4096

func (t *addressTrials) noteEndedSession() { t.endsSessions, t.accepted = true, nil }

// tryAddress calls next, unless a trial shows that the broker refuses the link.
func (x *linkChain) tryAddress(to *Conn, onward *amqp.Attach, next func()) {
	t, node := &to.trials, terminusOf(onward).address
	key := trial{maphash.String(idSeed, node), onward.Role}
	if node == "" || t.accepted[key] || !to.needsTrials() {
		next()
		return
	}
	advance := func() {
		t.waiting[0] = nil
		if t.waiting = t.waiting[1:]; len(t.waiting) > 0 {
			x.r.postCall(func(*core) { t.waiting[0]() })
		}
	}
	p := &probe{closes: !x.survives, done: func(_ *amqp.Attach, refusal *amqp.Error) {
		if advance(); refusal != nil {
			x.giveUp(refusal)
			return
		}
		if t.accepted == nil || len(t.accepted) >= maxAcceptedTrials {
			t.accepted = map[trial]bool{}
		}
		t.accepted[key] = true
		next()
	}}
	t.waiting = append(t.waiting, func() {
		if t.accepted[key] || x.hasPeerLeft() {
			advance()
			next()
		} else {
			p.start(x.r, to, (*lockedConn).loneSession, *onward)
		}
	})
	if len(t.waiting) == 1 {
		t.waiting[0]()
	}
}

func (c *Conn) needsTrials() bool {
	if !c.servesClients() || !(c.trials.endsSessions || c.traits().refusesBySession) {
		return false
	}
	defer c.unlock()
	return c.lock().sharesRoutedSessions()
}
