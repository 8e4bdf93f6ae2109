package router

import (
	"errors"
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A SessionClass selects the session for a link that the router attaches. Each class has one session on a connection. It is begun
// with the first link, and again if the peer ends it (RT E12, L35). A class gets further sessions when the peer's handle-max is
// reached. A link of LoneSession has a session to itself. For routed links, see routedSession.
type SessionClass uint8

// The session classes.
const (
	ClientSession SessionClass = iota // autolinks and an edge router's proxy links
	RoutedSession                     // routed links (RT L7)
	CoreSession                       // an edge router's tracking, lookup, management and heartbeat links (IR 6.2)
	sessionClasses

	// LoneSession is for a link whose attach may cause the peer to end the whole session.
	LoneSession SessionClass = 255
)

// A LinkOwner is notified, in the core, of the peer's actions on a link that the router attached.
type LinkOwner interface {
	// Attached receives the peer's attach, which the owner may keep. A refusal is an attach without the requested terminus,
	// followed by Detached.
	Attached(a *amqp.Attach)
	// Detached is called when the peer detaches the link or violates the protocol on it. err is nil if the peer gave no error. The
	// link is out of service, and the owner must answer with Link.Detach. Detached is not called if Link.Detach came first.
	Detached(closed bool, err *amqp.Error)
	// Lost is called when the link ends without a detach. connection is true if the connection ended, and false if only the session
	// did.
	Lost(connection bool)
}

// Link is a link that the router attached. Its methods may be called only in the core.
type Link struct {
	r     *core
	owner LinkOwner // nil once no more callbacks are to be made
	*link
}

// The errors of Core.Attach.
var (
	errConnGone   = errors.New("the connection is closing")
	errAttachSize = errors.New("the attach does not fit into a frame of the peer")
)

// Attach attaches a link on c with the name, role and termini of a. It fills in the handle, the settle modes and the initial
// delivery count (RT L10). The link is not in service until the owner binds it. After an error there is no link and nothing has
// been sent.
func (k *Core) Attach(c *Conn, class SessionClass, a *amqp.Attach, owner LinkOwner) (*Link, error) {
	return k.attach(c, func(s *sender) (*session, error) { return s.classSession(class) }, a, owner)
}

// attachInSession is Attach in the session that choose returns.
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
		// The name can be in use if two peers have the same container id, or if a peer reconnects before its old connection is seen
		// to be lost. A second link with that name would end the connection (RT E8) or steal the first link, in any session (AMQP
		// part 2 §2.6.1).
		a.Name = name + "@" + RandomName()
	}
	if !snd.eng.TakesAttach(a) { // an oversized attach would end the connection, or lose part of the request
		return nil, errAttachSize
	}
	own := &Link{r: r, owner: owner, link: r.newLink(sess, sess.s.NewLink(a.Name, a.Role), r.now())}
	own.own, own.waypoint = own, a.DesiredCapabilities.HasSymbol(queuelink.Waypoint) && c.o.Broker != ""
	own.l.Attach(a)
	r.touch(c)
	return own, nil
}

// hasOwnLink reports whether one of the router's own sessions has a link with this name and role, including one that is still
// detaching.
func (c *sender) ownLink(name string, role amqp.Role) bool {
	has := func(s *session) bool { return !s.s.Ended() && s.s.HasLink(name, role) }
	for _, list := range c.own {
		if slices.ContainsFunc(list, has) {
			return true
		}
	}
	return slices.ContainsFunc(c.lone, has)
}

// classSession returns a session of the class that has a free handle, and begins one if necessary. If lone sessions have used up
// the peer's channels, it returns one of those.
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

// sessionKey identifies a session within the router.
type sessionKey struct {
	conn    uint64
	channel uint16
}

func (s *session) key() sessionKey { return sessionKey{s.conn.o.ID, s.s.Channel()} }

// A connection has at most routedSessions sessions for routed links, and leaves spareChannels channels for other sessions.
const (
	routedSessions = 64
	spareChannels  = 8
)

// routedSession returns a session for the far half of a routed link whose near half is in the session near. Links of the same near
// session share a far session, which transactions may require. Links of different near sessions are kept apart: a receiver that
// does not read a large message eventually blocks the session that delivers it, and should block only its own links. Far sessions
// are shared when there would be too many. 1.19 uses a single session (RT E12).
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
		if len(near.shares) >= 16 { // most of these belong to connections that have ended
			near.shares = near.shares[:0]
		}
		near.shares = append(near.shares, least.key())
		return least, nil
	}
	return c.classSession(RoutedSession)
}

// loneSession returns a session without links: an earlier lone session whose link has ended, or a new one. If the only free
// channels are those reserved for the session classes, it returns the shared client session.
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

// beginSession begins a session for links that the router attaches.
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

// Detach sends the router's detach, either first or in answer to the peer's. The owner gets no further callbacks.
func (l *Link) Detach(closed bool, err *amqp.Error) {
	l.owner = nil
	c := l.conn
	b := l.r.newBatch()
	s := c.lock()
	if l.in != nil {
		// The reader owns any partly received message, and aborts it when the peer's detach arrives.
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

// detachInOrder runs detach now, or queues it behind the frames that wait in the link's session.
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

// HoldAddress keeps the entry of a mobile address in the table until Release. The entry is that of the given phase, 0 to 9, or of
// the address's fallback. It is balanced if no configuration matches or the configuration says unavailable (RT A2). The result is
// nil if written is not a mobile address.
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

// Text returns the address in its plain form, without a URL prefix or other decoration (RT E40).
func (h *AddressHold) Text() string { return h.addr.key.Text() }

// Release releases the entry. Links that are bound to it stay bound.
func (h *AddressHold) Release() {
	h.addr.refs--
	h.r.dropIfUnused(h.addr)
}

// Bind puts an attached link into service as an ordinary producer or consumer of an address (RT A11, A12), or of its fallback (RT
// A16). a is the peer's attach.
func (l *Link) Bind(h *AddressHold, a *amqp.Attach, fallback bool) {
	l.bind(h.addr, h.Text(), a, fallback)
}

// bindEntry is Bind for a table entry. Messages that arrive on the link are addressed to text.
func (l *Link) bind(to *entry, text string, a *amqp.Attach, fallback bool) {
	c := l.conn
	s := c.lock()
	if l.in != nil {
		if l.in.closed {
			c.unlock()
			return
		}
		l.in.template = []byte(text) // the router's name for the address, not the container's (RT F1)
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

// addAsConsumer makes an out-link a consumer of an address. It returns false if the link has closed.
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

// notifyOwner calls f with the link's owner, if it still has one.
func (l *Link) told(f func(LinkOwner)) {
	if l != nil && l.owner != nil {
		f(l.owner)
	}
}

// sessionEnded reports whether a lost link ended with its session rather than with its connection.
func (l *link) sessionEnded() bool {
	l.conn.lock()
	defer l.conn.unlock()
	return l.sess.s.Ended()
}

// attachedEvent returns the event that passes the peer's attach to the owner of a link.
func attachedEvent(own *Link, a *amqp.Attach) event {
	a = a.Clone()
	return event{kind: eventCall, call: func(*core) { own.told(func(o LinkOwner) { o.Attached(a) }) }}
}
