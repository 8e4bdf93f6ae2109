package router

import (
	"cmp"

	"qdrouter/amqp"
)

// A probe is a link without credit, with which the router learns how a broker answers an attach.
type probe struct {
	link     *Link
	closes   bool // its detach ends the terminus
	answer   *amqp.Attach
	attached func()                                         // if set, it is called at the answer, and the link stays until detach is called
	done     func(answer *amqp.Attach, refusal *amqp.Error) // gets one of the two, when the link's name is free again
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
	if p.answer = a; p.attached != nil {
		p.attached()
	} else {
		p.detach()
	}
}

func (p *probe) detach() {
	l := p.link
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
