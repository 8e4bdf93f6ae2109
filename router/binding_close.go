package router

import (
	"slices"

	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

// A consumer's clean detach, end or close is answered once the brokers have stored its
// acknowledgements (QUEUE 9.9). The client can otherwise reach a broker by a faster path, take its
// subscription over, and get those messages again.

// pendingCloses tracks the closed consumers of one connection whose acknowledgements no broker has
// confirmed yet. It maps the name of the client's link to its closing broker links, and each of
// these to the replies that wait for it. The core owns it.
type pendingCloses map[string]map[*closingLink][]*heldAnswer

// A heldAnswer is the router's reply to a detach, end or close, delayed until the brokers have
// confirmed the client's acknowledgements.
type heldAnswer struct {
	awaited int // the number of closing links that are still unconfirmed
	timeout *Timer
	send    func()
}

// holdAnswers delays the reply to the client's detach, end or close until the broker has confirmed
// that it has stored the acknowledgements sent on k's link. A temporary node is exempt, because no
// other connection can consume from it.
func (k *closingLink) holdAnswers() {
	qb := k.x.binding
	if queuelink.IsTemporary(qb.name) || !slices.ContainsFunc(k.x.claims, func(c *claim) bool { return c.settled && consumes(c.state) }) {
		return
	}
	c := qb.client.conn
	if c.closes == nil {
		c.closes = pendingCloses{}
	}
	addToSet(c.closes, qb.client.amqp.Name, k, nil)
}

// releaseAnswers sends the delayed replies to the client's detach, end or close that wait only for
// the broker to confirm k. No later reply waits for k.
func (k *closingLink) releaseAnswers() {
	l := k.x.binding.client
	answers := l.conn.closes[l.amqp.Name][k]
	removeFromSet(l.conn.closes, l.amqp.Name, k)
	for _, a := range answers {
		if a.awaited--; a.awaited == 0 {
			a.timeout.Stop()
			a.send()
		}
	}
}

// named returns the links to brokers that still await confirmation of their acknowledgements, for
// the closed consumers that had the name and session of l.
func (p pendingCloses) named(l *link) (links []*closingLink) {
	for k := range p[l.amqp.Name] {
		if k.x.binding.client.sess == l.sess {
			links = append(links, k)
		}
	}
	return links
}

// inSession returns the links to brokers that still await confirmation of their acknowledgements,
// for the closed consumers of the session s, or of all sessions if s is nil.
func (p pendingCloses) inSession(s *session) (links []*closingLink) {
	for _, named := range p {
		for k := range named {
			if s == nil || k.x.binding.client.sess == s {
				links = append(links, k)
			}
		}
	}
	return links
}

// answerAfter calls send, which replies to a client's detach, end or close, when each of the links
// is lost or its broker has confirmed the client's acknowledgements, and at the latest after
// timing.ClosePatience.
func (co *core) answerAfter(links []*closingLink, send func()) {
	if len(links) == 0 || co.stopping.Load() {
		send()
		return
	}
	a := &heldAnswer{awaited: len(links), send: send, timeout: co.after(timing.ClosePatience, func() { releaseAnswers(links) })}
	for _, k := range links {
		l := k.x.binding.client
		named := l.conn.closes[l.amqp.Name]
		named[k] = append(named[k], a)
	}
}

func releaseAnswers(links []*closingLink) {
	for _, k := range links {
		k.releaseAnswers()
	}
}

// closeConsumer unbinds a client's queue consumer after its clean detach, and answers the detach
// once the brokers have confirmed its acknowledgements. For any other link it does nothing and
// returns false.
func (co *core) closeConsumer(l *link, closed bool) bool {
	if qb := l.binding; qb == nil || qb.isSender() || qb.pendingAttach != nil || !l.conn.servesClients() {
		return false
	}
	co.unbindLink(l, "Link detached", nil)
	co.answerAfter(l.conn.closes.named(l), func() {
		co.withConnLocked(l.conn, func(*lockedConn, *batch) { l.amqp.Detach(closed, nil) })
	})
	return true
}

// makeWayFor sends the delayed detach replies of the links whose name or handle the new link l
// needs. The client has attached l without waiting for these replies.
func (p pendingCloses) makeWayFor(l *link) {
	if len(p) == 0 {
		return
	}
	releaseAnswers(p.named(l))
	l.conn.lock()
	hasHandle := l.amqp.Session.Room()
	l.conn.unlock()
	if !hasHandle {
		releaseAnswers(p.inSession(l.sess))
	}
}

// holdEnd delays the reply to a session's clean end until its consumers' acknowledgements are
// confirmed. The core sends the reply, after it has handled the ends of the session's links.
func (fh frameHandler) holdEnd(s *session) {
	s.s.DeferEnd()
	fh.reader.b.addLinkEvent(fh.Conn, routedLinkEvent{kind: linkEventCore, ev: &event{kind: eventCall, call: func(co *core) {
		co.answerAfter(fh.closes.inSession(s), func() {
			co.withConnLocked(fh.Conn, func(*lockedConn, *batch) { s.s.End(nil) })
		})
	}}})
}

// holdClose returns when the connection's clean close may be answered. It releases the connection's
// lock while it waits.
func (fh frameHandler) holdClose() {
	fh.Unlock()
	defer fh.Lock()
	fh.reader.runBatch()
	due := make(chan struct{})
	if fh.r.postCall(func(co *core) { co.answerAfter(fh.closes.inSession(nil), func() { close(due) }) }) {
		fh.reader.pause(func() { <-due })
	}
}
