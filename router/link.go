package router

import (
	"math"
	"sync/atomic"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/budget"
)

// link is the part common to inLink and outLink.
type link struct {
	in  *inLink // the enclosing link: exactly one of in and out is set
	out *outLink

	id       uint64
	conn     *Conn
	sess     *session
	l        *amqp.Link
	near     *neighbour  // the router at the other end; nil for an endpoint
	own      *Link       // set if the router attached the link on behalf of an owner
	pair     *pair       // set on a routed link, before any credit
	far      *brokerLink // set on a broker link, before any credit
	source   string      // for log lines
	attached uint32      // on the router's clock, in seconds
	priority uint32
	kind     linkKind
	fallback bool // of a fallback destination (RT F44, F45)

	// Owned by the core.
	binding   *queueBinding // of a client's link to a queue, or of a relayed broker link
	adoptable bool          // a client's link that moves to a queue if one is created at its address
	waypoint  bool          // the router's own link to the waypoint of one of its queues
	bound     bool
	removed   bool

	// Guarded by conn.mu.
	direct  *directEnd     // set while the link's credit comes from the other end of broker links
	host    queuelink.Host // of a routed link that leads to an embedded broker
	closed  bool           // set by markClosed
	placed  bool           // counts towards the peer's link limits
	blocked bool
	up      bool
	zeroAt  int64 // since when the sending end has had no credit, in nanoseconds; 0 = it has credit
	counts  linkCounts
}

// inLink is a link on which the peer sends.
type inLink struct {
	link
	capacity uint32
	addr     atomic.Pointer[entry]          // nil = anonymous, set by the core before any credit
	behind   atomic.Pointer[budget.Account] // the account that last queued a message of this link while memory was scarce
	anon     bool
	toQueues bool   // a client's anonymous link, whose messages may be addressed to queues
	router   bool   // carries another router's traffic for many addresses; credit is returned on receipt (RT E46)
	edge     *Conn  // conn if it is an edge connection, else nil; messages are never sent back on it (RT F50)
	beyond   *entry // on an edge router, takes messages that have no local consumer (IR 6.5); nil elsewhere
	control  bool   // another router's control link
	template []byte // the target as attached; becomes x-opt-qd.to of incoming messages
	limit    int    // in bytes
	depth    amqp.Depth
	rights   *Rights // checked for each message; nil = unrestricted

	// Owned by the reader.
	inRead     int   // deliveries of this link in the read being routed
	balanced   int   // how many of inRead have been balanced across several consumers so far
	listed     bool  // in batch.links
	contextAt  int32 // offset of the traceparent in the last message; 0 = it had none
	run        int   // how many more deliveries may go to runTo without a new choice (RT F26a)
	backlogRun bool  // the run adds to a backlog, so it needs no credit (RT F26c)
	runTo      *outLink
	runAddr    *entry
	runTrack   *atomic.Int64
	partial    *partial
	auditName  []byte                     // see Conn.auditName
	annotated  []byte                     // cached router annotations for messages that have none; nil until first needed
	owed       uint32                     // credit not yet returned to a router
	addresses  map[string]*entry          // cache of an anonymous link, keyed by "to"
	routes     map[string]*anonymousRoute // cache of routes to queues, keyed by "to"
	directory  uint32                     // the queue directory version for which both caches are valid

	// Guarded by conn.mu.
	first    *delivery // list of unsettled deliveries, oldest first
	last     *delivery
	aged     *delivery // the newest delivery known to be old
	old      int       // number of deliveries known to be old
	pending  uint32    // credit held back until the address is reachable
	advanced uint32    // credit already granted in advance for deliveries that have just been settled
	withheld bool      // in addressEntry.waiting, or being removed from it
	poor     bool      // on the memory keeper's list; pendingCredit is granted when memory allows

	skipped   atomic.Uint32 // delivery-count minus counts.Deliveries: the initial count, aborted deliveries, drained credit
	ahead     atomic.Int32  // unsettled deliveries whose credit was granted in advance
	settledTo atomic.Int64  // the id of a delivery that the router settled recently, plus one; 0 = none yet

	waits int // index in addressEntry.waiting plus one, guarded by that list's mutex; 0 = not listed
}

// outLink is a link on which the router sends.
type outLink struct {
	link
	target string // for log lines

	// Balancing reads these fields of many links, so they are adjacent. load counts undelivered and unsettled deliveries. It is
	// incremented when the link is chosen and decremented exactly once for each delivery.
	capacity int32
	load     atomic.Int32
	credit   atomic.Int32 // a copy of the link credit
	settles  bool         // the receiver asked for settled deliveries (RT F75)
	stall
	silence

	// Guarded by conn.mu.
	addr    *entry
	first   *copyState // list of unsettled copies, oldest first
	last    *copyState
	aged    *copyState // the newest copy known to be old
	old     int        // number of sent copies known to be old; the queue counts its own
	queue   queue
	from    []uint64 // delivery counts by index of the ingress router; the remainder entered here
	drained bool     // the peer's latest drain has been answered
	waiting bool     // in lockedConn.blockedLinks
	taken   bool     // a streaming link whose current message is still arriving
	idle    bool     // in streamLinks.idle
	stuck   bool     // counted in lane.stuck
	beats   bool     // carries an edge router's heartbeats

	credited func(*core) // called when credit arrives on a link on which the core itself sends

	// Owned by the core.
	place  int          // index among the consumers of its address
	wishes *amqp.Source // the source that an adoptable link requested, kept for binding it to a queue
}

// linkKind is the purpose of a link: to an endpoint, or one of the kinds of link between routers.
type linkKind uint8

const (
	linkEndpoint linkKind = iota
	linkControl
	linkData
	linkStream
	linkDownlink // to an edge router, for messages addressed to that router (IR 6.2)
)

// String is the link's type as management shows it (RT 6.1).
func (k linkKind) String() string {
	switch k {
	case linkEndpoint:
		return "endpoint"
	case linkControl:
		return "router-control"
	case linkDownlink:
		return "edge-downlink"
	}
	return "inter-router"
}

// newLink creates the router's half of a link and adds it to the link registry.
func (r *Router) newLink(sess *session, l *amqp.Link, now int64) *link {
	c := sess.conn
	var made *link
	if l.Role == amqp.RoleReceiver {
		in := &inLink{capacity: c.o.LinkCapacity, limit: math.MaxInt, depth: amqp.DepthMessageAnnotations}
		if rights := c.remote.Load().rights; rights != nil {
			in.hold(rights)
		}
		if c.o.Role == RoleEdge {
			in.edge = c
		}
		in.in, l.Owner, made = in, in, &in.link
	} else {
		out := &outLink{capacity: int32(c.o.LinkCapacity)}
		out.out, l.Owner, made = out, out, &out.link
	}
	made.id, made.conn, made.sess, made.l, made.attached, made.zeroAt = r.NextIdentity(), c, sess, l, uint32(now/1e9), now
	r.links.add(made)
	return made
}

// maxMessageSize returns the max-message-size for the router's attach, 0 for no limit (RT E16).
func (l *link) maxMessageSize() uint64 {
	if l.in == nil || l.in.limit == math.MaxInt {
		return 0
	}
	return uint64(l.in.limit)
}

// recordTermini records the source and target addresses of a link for log lines. It takes the connection's lock.
func (l *link) name(a *amqp.Attach) {
	s := l.conn.lock()
	s.name(l, a)
	s.unlock()
}

func (c *sender) name(l *link, a *amqp.Attach) {
	l.source = sourceAddress(a)
	if l.out != nil {
		l.out.target = targetAddress(a)
	}
}

// markClosed takes a link out of service. The count of the peer's links is decremented only here, so that it cannot drift (SEC
// 6.2).
func (c *sender) close(l *link) {
	l.closed = true
	if l.placed {
		l.placed = false
		*c.place(l.l.Role)--
	}
}

// closeOut takes an outgoing link out of service. Queued deliveries are released, and sent but unsettled ones are settled as
// modified (RT 2.9, F54). It is one step under the lock, so that no copy can be queued afterwards.
func (c *sender) closeOut(out *outLink, b *batch) {
	if out.closed {
		return
	}
	c.close(&out.link)
	out.credit.Store(0)
	if out.direct != nil { // first, so that the broker does not offer this link the released messages
		c.offerCredit(out, b)
	}
	for it := range out.queue.all() {
		c.discharge(out, it)
		if it.listed {
			c.delist(out)
		}
		if it.stream != nil {
			it.stream.dead = true
			c.drop(it.stream, b)
		}
		if it.started && it.copy != nil && !out.settles {
			if out.sess.out.Get(it.copy.id) == it.copy {
				out.leave(it.copy)
			} else {
				it.copy = nil // settled while it was being sent
			}
		}
		if it.copy == nil && !it.settled {
			continue
		}
		out.unload(it.copy)
		if it.owes != nil {
			b.credit(it.owes, false)
		}
		if it.settled {
			c.r.droppedLate.Add(1)
			out.counts.Presettled++
			out.counts.DroppedPresettled++
		} else {
			b.outcome(it.copy, amqp.StateReleased, true)
		}
	}
	out.queue = queue{}
	if out.pair != nil {
		c.keep(out, -out.pair.held, b)
		c.unstick(out)
		delete(out.sess.commits, out)
		c.unline(out, b)
		b.touch(c.Conn) // lane entries may have been waiting behind this link
	}
	out.counts.Undelivered = 0
	for out.first != nil {
		st := out.first
		out.leave(st)
		out.unload(st)
		state := stateModifiedFailed
		if st.terminal && st.alone() {
			state = st.state // the receiver sent an outcome but did not settle
		} else if st.fromQueue() {
			if state = c.abandonedOutcome(st); state == nil {
				continue
			}
		}
		b.outcome(st, state, true)
	}
}

// closeIn takes an incoming link out of service. Its complete messages stay with their receivers; a message that is still arriving
// is aborted (RT F40, F56).
func (e engine) closeIn(in *inLink) {
	if in.closed {
		return
	}
	e.out.close(&in.link)
	if p := in.partial; p != nil {
		in.whole()
		if p.copies != nil {
			e.in.abortStream(p)
		}
		if t := p.enlisted; t != nil {
			t.fail("a link ended in the middle of one of the transaction's messages")
		}
		e.in.freePart(p)
	}
	e.out.orphanAll(in, e.in.b)
}

// closeSessionLinks takes all links of a session out of service without a detach.
func (e engine) loseSession(s *amqp.Session) {
	sess, _ := s.Owner.(*session)
	if sess == nil {
		return
	}
	s.Links(func(l *amqp.Link) {
		switch k := l.Owner.(type) {
		case *inLink:
			e.closeIn(k)
			e.in.b.post(event{kind: eventLost, link: &k.link, lost: e.out.lossText()})
		case *outLink:
			e.out.closeOut(k, e.in.b)
			e.in.b.postOut(event{kind: eventLost, link: &k.link, lost: e.out.lossText()})
		}
		l.Owner = nil
	})
	sess.in.Reset()
	sess.out.Reset()
	sess.begun.Reset()
}

// linkLossText returns the start of the log line for a link that ends with its session or connection (RT S2).
func (c *sender) lossText() string {
	if c.dead {
		return "Link closed due to connection loss"
	}
	return "Link closed with its session"
}

// LinkFailed takes out of service a link that the engine has detached.
func (e engine) LinkFailed(l *amqp.Link, err *amqp.Error) {
	switch k := l.Owner.(type) {
	case *inLink:
		e.closeIn(k)
		e.in.b.post(event{kind: eventDetach, link: &k.link, closed: true, err: err})
	case *outLink:
		e.out.closeOut(k, e.in.b)
		e.in.b.postOut(event{kind: eventDetach, link: &k.link, closed: true, err: err})
	}
	e.in.b.touch(e.Conn)
	e.r.logf("ROUTER_CORE", Info, "[C%d] link %q detached: %v", e.o.ID, l.Name, err)
}

// RemoteDetach takes a link out of service at once. The core sends the reply.
func (e engine) RemoteDetach(l *amqp.Link, d *amqp.Detach) {
	e.in.b.parted = e.in.b.parted || l.Session.Ordered
	switch k := l.Owner.(type) {
	case *inLink:
		e.closeIn(k)
		e.in.b.post(event{kind: eventDetach, link: &k.link, closed: d.Closed, err: d.Error.Clone()})
	case *outLink:
		e.out.orderly = d.Error == nil
		e.out.closeOut(k, e.in.b)
		e.out.orderly = false
		e.in.b.postOut(event{kind: eventDetach, link: &k.link, closed: d.Closed, err: d.Error.Clone()})
	}
}

// releaseLoad subtracts one delivery from the link's load. It must be called exactly once for each delivery; st may be nil.
func (out *outLink) unload(st *copyState) {
	out.load.Add(-1)
	if st != nil {
		st.untrack()
	}
}

// releaseInFlight subtracts the copy from the count of unsettled deliveries towards a neighbour (RT F25).
func (st *copyState) untrack() {
	if st.track != nil {
		st.track.Add(-1)
		st.track = nil
	}
}
