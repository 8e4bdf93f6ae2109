package router

import (
	"errors"
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A SessionClass says which of a connection's sessions a link of the router's own is in. There
// is one session for each class, begun with its first link, and again when the peer ended it
// (RT E12, L35); further ones where the peer takes no more links in it. A link of LoneSession has
// one to itself. Routed links have as many as routedSession says.
type SessionClass uint8

// The session classes.
const (
	ClientSession SessionClass = iota // autolinks and the like
	RoutedSession                     // routed links (RT L7)
	CoreSession                       // what an edge router has to tell an interior one (IR 6.2)
	sessionClasses

	// LoneSession is for a link for which the peer may end the session that it is in.
	LoneSession SessionClass = 255
)

// A LinkOwner is told by the core what the peer does with a link that the router attached.
type LinkOwner interface {
	// Attached has the peer's attach, which the owner may keep. A refusal comes as an attach
	// without the terminus, and Detached soon after it.
	Attached(a *amqp.Attach)
	// Detached comes with the peer's detach, error nil when it gave none, or when the peer broke
	// the rules of the link. The link is out of service; the owner answers with Link.Detach. It
	// does not come when Link.Detach was first.
	Detached(closed bool, err *amqp.Error)
	// Lost comes when the link went without a detach: with its session alone, or with its
	// connection.
	Lost(connection bool)
}

// Link is one that the router attached. Its methods belong to the core.
type Link struct {
	r     *core
	owner LinkOwner // nil when nothing is told any more
	*link
}

// Why there is no link.
var (
	errConnGone   = errors.New("the connection is about to end")
	errAttachSize = errors.New("the attach does not fit into a frame of the peer")
)

// Attach attaches a link to a container: name, role and termini are as a says; handle, settle
// modes and initial delivery count are filled in (RT L10). It is not in service before the owner
// binds it. An error means that there is no link and nothing has been sent.
func (k *Core) Attach(c *Conn, class SessionClass, a *amqp.Attach, owner LinkOwner) (*Link, error) {
	return k.attach(c, func(s *sender) (*session, error) { return s.classSession(class) }, a, owner)
}

// attach is Attach in the session that choose returns.
func (k *Core) attach(c *Conn, choose func(*sender) (*session, error), a *amqp.Attach, owner LinkOwner) (*Link, error) {
	r := k.r
	snd := c.lock()
	defer snd.unlock()
	if snd.dead || !c.HasOpened() || snd.eng.CloseSent() || snd.eng.CloseReceived() {
		return nil, errConnGone
	}
	snd.readyOut()
	sess, err := choose(snd)
	if err != nil {
		return nil, err
	}
	a.SndSettleMode, a.RcvSettleMode = amqp.Some(amqp.SndSettleModeMixed), amqp.Some(amqp.RcvSettleModeFirst)
	a.MaxMessageSize = amqp.Some(uint64(0))
	for name := a.Name; snd.ownLink(a.Name, a.Role); {
		// Two peers that call themselves the same, or one that is back before the other end knows
		// that it went: a second link of that name would end the connection (RT E8), or take the
		// place of the first, in whatever session it is (part 2 §2.6.1).
		a.Name = name + "@" + RandomName()
	}
	if !snd.eng.TakesAttach(a) { // it would end the connection, or the link would not be what was asked for
		return nil, errAttachSize
	}
	own := &Link{r: r, owner: owner, link: r.newLink(sess, sess.s.NewLink(a.Name, a.Role), r.now())}
	own.own, own.waypoint = own, a.DesiredCapabilities.HasSymbol(queuelink.Waypoint) && c.o.Broker != ""
	own.l.Attach(a)
	r.touch(c)
	return own, nil
}

// ownLink reports whether the router has a link of its own of that name and role, or had one that
// is not forgotten yet.
func (c *sender) ownLink(name string, role amqp.Role) bool {
	has := func(s *session) bool { return !s.s.Ended() && s.s.HasLink(name, role) }
	for _, list := range c.own {
		if slices.ContainsFunc(list, has) {
			return true
		}
	}
	return slices.ContainsFunc(c.lone, has)
}

// classSession returns a session of a class that has room for a link. Where lone sessions have taken all that the peer allows, it is one of these.
func (c *sender) classSession(class SessionClass) (*session, error) {
	if class == LoneSession {
		return c.loneSession()
	}
	c.own[class] = slices.DeleteFunc(c.own[class], func(s *session) bool { return s.s.Ended() })
	for _, s := range c.own[class] {
		if s.s.Room() {
			return s, nil
		}
	}
	sess, err := c.begin()
	if err == nil {
		c.own[class] = append(c.own[class], sess)
		return sess, nil
	}
	for _, s := range c.lone {
		if !s.s.Ended() && s.s.Room() {
			return s, nil
		}
	}
	return nil, err
}

// sessionKey tells sessions apart.
type sessionKey struct {
	conn    uint64
	channel uint16
}

func (s *session) key() sessionKey { return sessionKey{s.conn.o.ID, s.s.Channel()} }

// routedSessions is how many sessions of a connection are for routed links, where the peer leaves
// spareChannels for others.
const (
	routedSessions = 64
	spareChannels  = 8
)

// routedSession returns a session for the far half of a link whose near half is in the session
// near. Links of one near session share one, as a transaction may
// need; those of others have another, so that a receiver who does not read a great message, which
// in the end holds the session that it comes in, holds no links but those in its own session.
// Where that would be too many sessions, some are shared; 1.19 has but one (RT E12).
func (c *sender) routedSession(near *session) (*session, error) {
	list := slices.DeleteFunc(c.own[RoutedSession], func(s *session) bool { return s.s.Ended() })
	c.own[RoutedSession] = list
	key := near.key()
	var shared, free, least *session
	for _, s := range list {
		switch {
		case !s.s.Room():
		case s.serves == key:
			return s, nil
		case slices.Contains(near.shares, s.key()):
			shared = s
		case s.s.LinkCount() == 0:
			free = s
		case least == nil || s.s.LinkCount() < least.s.LinkCount():
			least = s
		}
	}
	if shared != nil {
		return shared, nil
	}
	if free == nil && len(list) < routedSessions && (least == nil || c.eng.FreeChannels() > spareChannels) {
		if sess, err := c.begin(); err == nil {
			c.own[RoutedSession] = append(list, sess)
			free = sess
		}
	}
	switch {
	case free != nil:
		free.serves = key
		return free, nil
	case least != nil:
		if len(near.shares) >= 16 { // most of them of connections that have gone
			near.shares = near.shares[:0]
		}
		near.shares = append(near.shares, least.key())
		return least, nil
	}
	return c.classSession(RoutedSession)
}

// loneSession returns a session without links: one whose link has gone, or a new one. Where the peer
// allows no further session, but for those that the classes are to have, the link is in the one of
// all.
func (c *sender) loneSession() (*session, error) {
	c.lone = slices.DeleteFunc(c.lone, func(s *session) bool { return s.s.Ended() })
	for _, s := range c.lone {
		used := false
		s.s.Links(func(*amqp.Link) { used = true })
		if !used {
			return s, nil
		}
	}
	kept := 0
	for class, list := range c.own {
		if SessionClass(class) == CoreSession && c.o.Role != RoleEdge {
			continue
		}
		if !slices.ContainsFunc(list, func(s *session) bool { return !s.s.Ended() }) {
			kept++
		}
	}
	if c.eng.FreeChannels() <= kept {
		return c.classSession(ClientSession)
	}
	sess, err := c.begin()
	if err != nil {
		return nil, err
	}
	c.lone = append(c.lone, sess)
	return sess, nil
}

// begin begins a session for links of the router's own.
func (c *sender) begin() (*session, error) {
	s, err := c.eng.Begin()
	if err != nil {
		return nil, err
	}
	return c.newSession(s), nil
}

// ID returns the identity of the link, which management shows.
func (l *Link) ID() uint64 { return l.id }

// EndError returns the error with which the peer ended the link's session, nil if it gave none.
func (l *Link) EndError() *amqp.Error {
	l.conn.lock()
	defer l.conn.unlock()
	return l.sess.endError
}

// Conn returns the connection that the link is on.
func (l *Link) Conn() *Conn { return l.conn }

// Detach sends our detach: the first, or the answer to the peer's. After it the owner is told
// nothing more.
func (l *Link) Detach(closed bool, err *amqp.Error) {
	l.owner = nil
	c := l.conn
	b := l.r.newBatch()
	s := c.lock()
	if l.in != nil {
		// What the reader has of a message in progress is its own: it ends that with the peer's
		// detach.
		l.in.l.TellAnswer = true
	} else {
		s.closeOut(l.out, b)
	}
	s.inTurn(l.link, b, func(*batch) { l.l.Detach(closed, err) })
	s.unlock()
	b.run()
	b.done()
	l.r.touch(c)
	l.r.unbind(l.link, "Link detached", nil)
}

// inTurn has a detach keep its place among what else goes out in the session.
func (c *sender) inTurn(l *link, b *batch, detach func(*batch)) {
	passes := l.out == nil || l.pair == nil || len(l.out.pair.lined) == 0
	if s := l.sess; c.waits(s, passes) {
		c.line(s, b, &turn{passes: passes, do: detach})
		return
	}
	detach(b)
}

// An AddressHold keeps an entry in the address table.
type AddressHold struct {
	r    *core
	addr *entry
}

// HoldAddress makes sure that a mobile address has an entry for that phase, 0 to 9, or for what
// its fallback takes, until Release. Without a matching configuration it is balanced, and so it is
// where that says unavailable (RT A2). The result is nil when the text names no mobile address.
func (k *Core) HoldAddress(written string, phase int, fallback bool) *AddressHold {
	digit := byte('0' + phase)
	if fallback {
		digit = address.FallbackPhase // RT F42
	}
	key, ok := k.r.home.Key(written, digit)
	if !ok || key.Class() != address.Mobile {
		return nil
	}
	dist, priority := Balanced, int32(-1)
	if cfg := k.r.configFor(key.Text()); cfg != nil {
		priority = int32(cfg.Priority)
		if cfg.Distribution != Unavailable && !fallback {
			dist = cfg.Distribution
		}
	}
	h := &AddressHold{r: k.r, addr: k.r.addressFor(key, dist, priority)}
	h.addr.refs++
	return h
}

// Text returns the address without what it may be decorated with (RT E40).
func (h *AddressHold) Text() string { return h.addr.key.Text() }

// Release gives the entry up. Links bound to it stay so.
func (h *AddressHold) Release() {
	h.addr.refs--
	h.r.dropIfUnused(h.addr)
}

// Bind puts an attached link into service as a producer or consumer of an address like any other
// (RT A11, A12), or as one of its fallback (RT A16). a is the peer's attach.
func (l *Link) Bind(h *AddressHold, a *amqp.Attach, fallback bool) {
	l.bind(h.addr, h.Text(), a, fallback)
}

// bind is Bind to an entry; what comes in is sent to that address.
func (l *Link) bind(to *entry, text string, a *amqp.Attach, fallback bool) {
	c := l.conn
	s := c.lock()
	if l.in != nil {
		if l.in.closed {
			c.unlock()
			return
		}
		l.in.template = []byte(text) // not what the container calls it (RT F1)
		l.in.source, l.in.fallback = sourceAddress(a), fallback
		l.r.produce(s, l.in, to)
		c.unlock()
		l.r.usersChanged(to)
		l.r.touch(c)
		l.r.logAttach(l.link, a)
		return
	}
	l.out.settles = a.SndSettleMode.Set && a.SndSettleMode.V == amqp.SndSettleModeSettled // RT F75
	l.out.fallback = fallback
	l.out.source, l.out.target = sourceAddress(a), targetAddress(a)
	c.unlock()
	if l.join(to) {
		l.r.logAttach(l.link, a)
	}
}

// join makes an out-link a consumer of an address, if it is still there.
func (l *Link) join(to *entry) bool {
	s := l.conn.lock()
	if l.out.closed {
		s.unlock()
		return false
	}
	l.r.consume(s, l.out, to)
	l.r.touch(l.conn)
	return true
}

// told hands what happened to a link to its owner, if it has one still.
func (l *Link) told(f func(LinkOwner)) {
	if l != nil && l.owner != nil {
		f(l.owner)
	}
}

// sessionEnded reports whether the session of a lost link was ended, rather than its connection.
func (l *link) sessionEnded() bool {
	l.conn.lock()
	defer l.conn.unlock()
	return l.sess.s.Ended()
}

// attachedEvent tells the owner of a link that the peer has attached too.
func attachedEvent(own *Link, a *amqp.Attach) event {
	a = a.Clone()
	return event{kind: eventCall, call: func(*core) { own.told(func(o LinkOwner) { o.Attached(a) }) }}
}
