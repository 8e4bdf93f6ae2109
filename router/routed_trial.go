package router

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"time"

	"qdrouter/amqp"
	"qdrouter/router/internal/gate"
)

// addressTrials protects clients from a broker that refuses a link by ending its session, which
// would also end other clients' links. While clients have to share sessions, each attach is first
// tried in a separate session, one attach at a time (RT L39).
type addressTrials struct {
	endsSessions bool            // the broker has refused a link by ending its session
	accepted     map[uint64]bool // attaches that have passed a trial, by trialKey
	expiresAt    int64           // when the entries of accepted expire, on the router's clock
	waiting      []*trial        // unfinished trials; the first is running
}

const (
	trialValidity = 2 * time.Second  // how long a passed trial counts; short, because a queue may be deleted
	trialLimit    = 10 * time.Second // how long an unfinished trial delays the next
)

// A trial tests in a separate session whether a broker accepts an attach, because the broker may
// refuse it by ending a session that other clients share.
type trial struct {
	core      *core
	to        *Conn
	attach    amqp.Attach
	abandoned func() bool
	decide    func(refusal *amqp.Error)
	probe     probe
	limit     *Timer
}

var hashSeed = maphash.MakeSeed()

func trialKey(a *amqp.Attach) uint64 {
	var filter amqp.Raw
	if a.Source != nil {
		filter = a.Source.Filter
	}
	return maphash.String(hashSeed, fmt.Sprint(a.Role, a.SndSettleMode, a.RcvSettleMode, []byte(filter), gate.TerminusOf(a).Address))
}

func (rl *routedLinks) needsTrial(c *Conn, a *amqp.Attach) bool {
	all := &c.routed.trials
	refusesBySession := c.servesClients() && (all.endsSessions || c.product().RefusesBySession)
	if !refusesBySession || gate.TerminusOf(a).Address == "" ||
		(rl.core.now() < all.expiresAt && all.accepted[trialKey(a)]) {
		return false
	}
	defer c.unlock()
	return c.lock().sharesRoutedSessions()
}

// tryAddress tests an attach in a separate session, if the broker might refuse it by ending a
// shared one, and calls decide once, with the broker's refusal or nil. It returns the test, or nil.
// For a receiver, the caller must end the test, but only after the real link has been answered: the
// broker may delete a queue whose last consumer leaves.
func (rl *routedLinks) tryAddress(to *Conn, a *amqp.Attach, abandoned func() bool, decide func(*amqp.Error)) *trial {
	if !rl.needsTrial(to, a) {
		decide(nil)
		return nil
	}
	t := &trial{core: rl.core, to: to, attach: *a, abandoned: abandoned, decide: decide}
	to.routed.trials.waiting = append(to.routed.trials.waiting, t)
	if len(to.routed.trials.waiting) == 1 {
		t.start()
	}
	return t
}

func (t *trial) start() {
	t.limit = t.core.after(trialLimit, t.yield)
	t.probe = probe{closes: true, attached: t.pass, done: func(_ *amqp.Attach, refusal *amqp.Error) {
		t.yield()
		if t.probe.answer == nil {
			t.decide(refusal)
		}
	}}
	if t.abandoned() || !t.core.routed.needsTrial(t.to, &t.attach) {
		t.probe.done(nil, nil)
		return
	}
	t.attach.Name = "trial." + RandomName()
	t.probe.start(t.core, t.to, (*lockedConn).loneSession, t.attach)
}

func (t *trial) pass() {
	all := &t.to.routed.trials
	if now := t.core.now(); all.accepted == nil || now >= all.expiresAt {
		all.accepted = map[uint64]bool{}
		all.expiresAt = now + int64(trialValidity)
	}
	all.accepted[trialKey(&t.attach)] = true
	t.decide(nil)
	if t.attach.Role == amqp.RoleSender {
		t.end()
	}
}

// end detaches the link of a test attach that the broker has accepted. t may be nil.
func (t *trial) end() {
	if t != nil && t.probe.answer != nil {
		t.probe.detach()
	}
}

// yield lets the connection's next test attach start, unless t has done so before.
func (t *trial) yield() {
	all := &t.to.routed.trials
	if len(all.waiting) == 0 || all.waiting[0] != t {
		return
	}
	t.limit.Stop()
	t.end()
	all.waiting[0], all.waiting = nil, all.waiting[1:]
	if len(all.waiting) > 0 {
		next := all.waiting[0]
		t.core.postCall(func(*core) { next.start() })
	}
}

// A probe is a link without credit, with which the router learns how a broker answers an attach.
type probe struct {
	link     *Link
	closes   bool // the probe's detach has the closed flag, which ends the terminus
	answer   *amqp.Attach
	attached func() // if set, it is called at the answer, and the link stays until detach is called
	// done is called with either the broker's attach or its refusal, once the link's name is free
	// again.
	done func(answer *amqp.Attach, refusal *amqp.Error)
}

func (p *probe) start(co *core, to *Conn, session func(*lockedConn) (*session, error), a amqp.Attach) {
	var err error
	p.link, err = co.attachAsGiven(to, session, &a, p)
	if err != nil {
		p.done(nil, refusalOfAttach(err))
	}
}

// Attached implements LinkOwner.
func (p *probe) Attached(a *amqp.Attach) {
	if p.link.isRefusal(a) {
		return // the broker's detach follows
	}
	p.answer = a
	if p.attached != nil {
		p.attached()
	} else {
		p.detach()
	}
}

func (p *probe) detach() {
	l := p.link
	l.core.withConnLocked(l.conn, func(*lockedConn, *batch) {
		l.amqp.TellAnswer = true
		l.amqp.Detach(p.closes, nil)
	})
}

// Detached implements LinkOwner.
func (p *probe) Detached(closed bool, err *amqp.Error) {
	p.link.owner = nil
	p.link.core.withConnLocked(p.link.conn, func(*lockedConn, *batch) { p.link.amqp.Detach(closed, nil) })
	if p.answer != nil && err == nil {
		p.done(p.answer, nil)
	} else {
		p.done(nil, cmp.Or(err, errNoRoute))
	}
}

// Lost implements LinkOwner.
func (p *probe) Lost(bool) { p.done(nil, cmp.Or(p.link.EndError(), errLinkLost)) }
