package router

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// link is what an in-link and an out-link have in common.
type link struct {
	in  *inLink // the whole of it: one of these two
	out *outLink

	id       uint64
	conn     *Conn
	sess     *session
	l        *amqp.Link
	near     *neighbour  // the router at the other end, if it is one
	own      *Link       // set when the router attached it for an owner
	pair     *pair       // set on a routed link, before any credit
	far      *brokerLink // set on a broker link, before any credit
	source   string      // for log lines
	attached uint32      // second
	priority uint32
	kind     linkKind
	fallback bool // of a fallback destination (RT F44, F45)

	// Owned by the core.
	binding   *queueBinding // of a client's link to a queue, or of a relayed broker link
	adoptable bool          // a client's link, which moves to a queue that appears under its address
	waypoint  bool          // the router's own link to the waypoint of one of its queues
	bound     bool
	removed   bool

	// Guarded by conn.mu.
	direct  *directEnd     // set while its credit comes from the other end of broker links
	host    queuelink.Host // of a routed link that leads to an embedded broker
	closed  bool           // set by close
	placed  bool           // it counts for what its peer may have
	blocked bool
	up      bool
	zeroAt  int64 // since when whoever sends has no credit, in nanoseconds; 0 = there is some
	counts  linkCounts
}

// inLink is a link on which the peer sends.
type inLink struct {
	link
	capacity uint32
	addr     atomic.Pointer[entry]   // nil = anonymous, set by the core before any credit
	behind   atomic.Pointer[account] // where a message of it waited last, while memory was scarce
	anon     bool
	toQueues bool   // an anonymous link of a client, whose messages may be for queues
	router   bool   // it brings what another router has for everybody: credit comes back on receipt (RT E46)
	edge     *Conn  // its own, when there is an edge router at one end: nothing goes back there (RT F50)
	beyond   *entry // takes what nobody at this edge router does (IR 6.5), nil elsewhere
	control  bool   // its control link
	template []byte // x-opt-qd.to of what comes in here: the target as attached
	limit    int    // octets that a message may have
	depth    amqp.Depth
	rights   *Rights // that each message is held against, nil = none

	// Owned by the reader.
	inRead     int   // deliveries of the read being processed that are not yet routed
	balanced   int   // of these, for which one of several consumers has been chosen
	listed     bool  // in batch.links
	contextAt  int32 // where the last message had its traceparent, 0 = nowhere
	run        int   // how many more may go to runTo without a new choice (RT F26a)
	backlogRun bool  // the run adds to a backlog, so it needs no credit (RT F26c)
	runTo      *outLink
	runAddr    *entry
	runTrack   *atomic.Int64
	partial    *partial
	auditName  []byte                     // see Conn.auditName
	annotated  []byte                     // the annotations for other routers of what comes without any; nil until there is such a message
	owed       uint32                     // credit not given back yet to a router
	addresses  map[string]*entry          // by "to", of an anonymous link
	routes     map[string]*anonymousRoute // likewise, for queues
	directory  uint32                     // the version of the queue directory at which both were found

	// Guarded by conn.mu.
	first    *delivery // unsettled, the oldest
	last     *delivery
	aged     *delivery // the last that is known to be old
	old      int       // how many are
	pending  uint32    // credit held back until the address is reachable
	advanced uint32    // credit that it has had already, of deliveries that have just ended
	withheld bool      // in entry.waiting, or being taken out of there
	poor     bool      // in memoryKeeper.poor: there is credit pending until there is room

	skipped   atomic.Uint32 // its delivery-count beyond counts.Deliveries: the initial one, aborted deliveries, drained credit
	ahead     atomic.Int32  // unsettled deliveries whose credit it has had
	settledTo atomic.Int64  // the id of a delivery that the router has settled lately, plus one; 0 = none yet

	waits int // place in entry.waiting plus one, guarded by its mutex; 0 = not there
}

// outLink is a link on which we send.
type outLink struct {
	link
	target string // for log lines

	// The choice reads these of many links, so they stand together. load counts undelivered and
	// unsettled deliveries; it is reserved when the link is chosen and given back once.
	capacity int32
	load     atomic.Int32
	credit   atomic.Int32 // a copy of the link credit
	settles  bool         // the receiver asked for settled deliveries (RT F75)
	stall
	silence

	// Guarded by conn.mu.
	addr    *entry
	first   *copyState // unsettled, the oldest
	last    *copyState
	aged    *copyState // the last that is known to be old
	old     int        // how many are, beside those in the queue
	queue   queue
	from    []uint64 // deliveries by the router where they entered the network; those of this one are the rest
	drained bool     // the peer's latest drain has been answered
	waiting bool     // in Conn.waiting
	taken   bool     // a streaming link with a message that has not all come
	idle    bool     // in neighbour.streams
	stuck   bool     // counted in lane.stuck
	beats   bool     // for an edge router's heartbeats

	credited func(*core) // called when there is credit, where the core itself sends

	// Owned by the core.
	place  int          // in the consumers of its address
	wishes *amqp.Source // of an adoptable link, see wishesOf
}

// linkKind is what a link to another router is for.
type linkKind uint8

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

// newLink makes the router's half of a link and enters it among those of the router.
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

// maxMessageSize is what our attach says of it (RT E16).
func (l *link) maxMessageSize() uint64 {
	if l.in == nil || l.in.limit == math.MaxInt {
		return 0
	}
	return uint64(l.in.limit)
}

// name notes the addresses of a link's termini, for log lines.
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

// close takes a link out of service. What counts towards the limits of its peer is counted by place and
// here, so that it cannot drift (SEC 6.2).
func (c *sender) close(l *link) {
	l.closed = true
	if l.placed {
		l.placed = false
		*c.place(l.l.Role)--
	}
}

// closeOut takes a link out of service: what is queued goes back released, what was sent and is
// unsettled modified (RT 2.9, F54). One step under the lock, so that no copy can slip in after.
func (c *sender) closeOut(out *outLink, b *batch) {
	if out.closed {
		return
	}
	c.close(&out.link)
	out.credit.Store(0)
	if out.direct != nil { // first, so that the queue does not offer it what goes back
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
		b.touch(c.Conn) // for what waited behind it
	}
	out.counts.Undelivered = 0
	for out.first != nil {
		st := out.first
		out.leave(st)
		out.unload(st)
		state := stateModifiedFailed
		if st.terminal && st.alone() {
			state = st.state // decided already, only not settled
		} else if st.fromQueue() {
			if state = c.abandonedOutcome(st); state == nil {
				continue
			}
		}
		b.outcome(st, state, true)
	}
}

// closeIn takes an in-link out of service. What it sent stays with the receivers; a message
// still arriving is aborted (RT F40, F56).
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

// loseSession takes all links of a session out of service without a detach.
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

// lossText begins the log line of a link that goes with its session or connection (RT S2).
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

// RemoteDetach takes a link out of service at once; the core answers.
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

// unload takes one delivery off what is under way on the link, once for each.
func (out *outLink) unload(st *copyState) {
	out.load.Add(-1)
	if st != nil {
		st.untrack()
	}
}

// untrack takes a copy off the count of what is unsettled on its way to a router (RT F25).
func (st *copyState) untrack() {
	if st.track != nil {
		st.track.Add(-1)
		st.track = nil
	}
}

// countFrom counts a delivery that entered the network at another router.
func (out *outLink) countFrom(router int) {
	if more := router + 1 - len(out.from); more > 0 {
		out.from = append(out.from, make([]uint64, more)...)
	}
	out.from[router]++
}

// linkCounts is what a link counts.
type linkCounts struct {
	LinkCounts
	rate settleRate
}

// settleRate counts settlements per second over the last five whole seconds (RT 6.1).
type settleRate struct {
	second  uint32
	buckets [6]uint32
}

func (s *settleRate) advance(now uint32) {
	for n := 0; s.second != now && n < len(s.buckets); n++ {
		s.second++
		if now-s.second >= uint32(len(s.buckets)) {
			s.second = now - uint32(len(s.buckets)) + 1
		}
		s.buckets[s.second%uint32(len(s.buckets))] = 0
	}
	s.second = now
}

func (s *settleRate) add(n, now uint32) {
	if s.second != now {
		s.advance(now)
	}
	s.buckets[now%uint32(len(s.buckets))] += n
}

func (s *settleRate) perSecond(now uint32) uint32 {
	s.advance(now)
	var sum uint32
	for i, n := range s.buckets {
		if uint32(i) != now%uint32(len(s.buckets)) {
			sum += n
		}
	}
	return sum / uint32(len(s.buckets)-1)
}

// count notes n deliveries that have come to an end.
func (k *linkCounts) count(code uint64, n, now uint32) {
	switch code {
	case amqp.CodeAccepted:
		k.Accepted += uint64(n)
		k.rate.add(n, now)
	case amqp.CodeRejected:
		k.Rejected += uint64(n)
		k.rate.add(n, now)
	case amqp.CodeReleased:
		k.Released += uint64(n)
	case amqp.CodeModified:
		k.Modified += uint64(n)
	}
}

// countSettled notes one finished delivery that came settled.
func (k *linkCounts) countSettled(wanted bool, now uint32) {
	k.Presettled++
	if wanted {
		k.rate.add(1, now)
	} else {
		k.DroppedPresettled++
	}
}

// delay notes how many seconds a delivery took.
func (k *linkCounts) delay(waited uint32) {
	if waited > 10 {
		k.Delayed10Sec++
	} else if waited > 1 {
		k.Delayed1Sec++
	}
}

const (
	linkEndpoint linkKind = iota
	linkControl
	linkData
	linkStream
	linkDownlink // to an edge router, for what is sent to itself (IR 6.2)
)

// links has the links that there are, and what those that are gone have counted, in parts: who wants to
// see all of a hundred thousand holds up few of those who attach and detach meanwhile. The lock of a part
// is taken within those of connections, never around them.
type links [64]linkPart

type linkPart struct {
	mu   sync.Mutex
	here []*link // by id
	gone RouterStats
}

func (t *links) part(id uint64) *linkPart { return &t[id%uint64(len(t))] }

func (p *linkPart) find(id uint64) (i int, here bool) {
	return slices.BinarySearchFunc(p.here, id, func(l *link, id uint64) int { return cmp.Compare(l.id, id) })
}

func (p *linkPart) remove(l *link) {
	if i, here := p.find(l.id); here {
		p.here = slices.Delete(p.here, i, i+1)
	}
}

func (t *links) add(l *link) {
	p := t.part(l.id)
	p.mu.Lock()
	defer p.mu.Unlock()
	i := len(p.here)
	for i > 0 && p.here[i-1].id > l.id { // who came at the same time was faster
		i--
	}
	p.here = slices.Insert(p.here, i, l)
}

// drop forgets a link that came to nothing.
func (t *links) drop(l *link) {
	p := t.part(l.id)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.remove(l)
}

// retire forgets a link that is gone and keeps its counts.
func (t *links) retire(l *link, k *linkCounts) {
	p := t.part(l.id)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.gone.add(l, k)
	p.remove(l)
}

// all returns the links there are, in no order, and the counts of those that have been.
func (t *links) all() (list []*link, gone RouterStats) {
	for i := range t {
		p := &t[i]
		p.mu.Lock()
		list = append(list, p.here...)
		g := p.gone
		p.mu.Unlock()
		gone.sum(&g)
	}
	return list, gone
}

// those returns the links of these identities, as far as there are any.
func (t *links) those(ids []uint64) (list []*link) {
	for _, id := range ids {
		p := t.part(id)
		p.mu.Lock()
		if i, here := p.find(id); here {
			list = append(list, p.here[i])
		}
		p.mu.Unlock()
	}
	return list
}

// shrink makes the tables as large as what is in them.
func (t *links) shrink() {
	for i := range t {
		p := &t[i]
		p.mu.Lock()
		p.here = slices.Clone(p.here)
		p.mu.Unlock()
	}
}
