package router

import (
	"math"
	"sync/atomic"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A routed link is two links on two connections, paired for life: what comes in on the one goes
// out on the other, and what is said of it comes back (RT 3.7). The router has no part in it: it
// gives no credit of its own, and looks no farther into a message than its header.

// pair is the two halves of a routed link.
type pair struct {
	in         *inLink
	out        *outLink
	owningAddr string // as management shows it (RT 6.1)
	commits    bool   // it leads to a transaction coordinator

	// What the out-link's side has decided last. It is told to the in-link's side by a word, which
	// may be overtaken by the next; so the word makes it look here.
	drain  atomic.Bool // the receiver wants to be drained
	choked atomic.Bool // too much waits for the receiver

	// Guarded by the out-link's connection.
	passed amqp.Serial  // the delivery-count up to which the sender has been given credit
	drains uint32       // credit that the sender has drained, to be taken when the queue is empty
	held   int          // octets in the queue
	excess int          // those of them that count against the sender's session
	ending *amqp.Detach // to be sent when the queue is empty
	lined  []*turn      // its transfers in the session's lane
}

// Bounds of what may wait in the out-link of a routed link, in octets. Its receiver gave the
// credit for what comes, however much that is. At routedHigh the sender is told that there is no
// credit for now, at routedLow that there is again. What comes beyond, because it was under way
// or is the rest of a message, counts against the session it comes in on. That one may be shared
// with other routed links, so its window is held only at routedHeld, far above what can be under
// way.
const (
	routedHigh = 1 << 19
	routedLow  = 1 << 18
	routedHeld = 16 << 20
)

var rejectTag = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{
	Condition: amqp.ErrCondInvalidField, Description: "delivery tag length exceeded"}))

// A linkWord tells one half of a routed link what the other half has learnt.
type linkWord struct {
	kind wordKind
	in   *inLink  // of the first three kinds
	out  *outLink // of wordDrained
	n    uint32
	ev   *event      // of wordEvent
	via  *brokerLink // of wordOfferDrained
}

type wordKind uint8

const (
	wordFlow    wordKind = iota // the receiver has given n credit, or changed its mind about drain
	wordGrant                   // n deliveries did not use their credit
	wordChoke                   // look whether too much waits
	wordDrained                 // the sender has used up n credit without sending (RT L27)
	wordEvent                   // the core is to know, now that the sender has been told the outcomes

	wordOffer        // a broker link has a new limit
	wordOfferDrained // the broker has used up n credit without sending
)

func (b *batch) word(c *Conn, w linkWord) {
	k := b.to(c)
	k.next(workWords)
	k.words = append(k.words, w)
}

// postOut adds what the core is to decide about an out-link that has gone; of a routed link, not
// before its deliveries have gone back.
func (b *batch) postOut(ev event) {
	if p := ev.link.pair; p != nil {
		b.word(p.in.conn, linkWord{kind: wordEvent, ev: new(ev)})
		return
	}
	if ev.link.direct != nil {
		b.word(ev.link.conn, linkWord{kind: wordEvent, ev: new(ev)})
		return
	}
	b.post(ev)
}

// unused gives a sender the credit back of a delivery of which its receiver will see nothing.
func (b *batch) unused(in *inLink) { b.word(in.conn, linkWord{kind: wordGrant, in: in, n: 1}) }

// unsent gives a sender the credit back of a delivery that it aborted before any of it went on.
func (b *batch) unsent(in *inLink) {
	in.skipped.Add(1)
	if in.pair != nil {
		b.unused(in)
	} else {
		b.credit(in, false)
	}
}

// keep notes that n octets more wait in the queue of a routed link, or less.
func (c *sender) keep(out *outLink, n int, b *batch) {
	if n == 0 {
		return
	}
	out.pair.held += n
	in := out.pair.in
	limit := routedHigh
	if out.pair.choked.Load() {
		limit = routedLow
	}
	if choked := out.pair.held > limit; choked != out.pair.choked.Load() {
		out.pair.choked.Store(choked)
		b.word(in.conn, linkWord{kind: wordChoke, in: in})
	}
	excess := max(0, out.pair.held-routedHigh)
	if d := excess - out.pair.excess; d != 0 {
		out.pair.excess = excess
		if s := in.sess; s.held.Add(int64(d)) <= routedHeld/2 && d < 0 && s.holding.Load() {
			b.resume(s)
		}
	}
}

// passCredit passes on what a flow of the receiver has brought: credit that the sender has not
// been given yet, and the drain flag (RT L26, L27). A decrease stays here (RT E53).
func (c *sender) passCredit(out *outLink, b *batch) {
	in := out.pair.in
	passed := uint32(out.pair.passed - out.l.DeliveryCount()) // and not used yet
	n := out.l.Credit() - min(out.l.Credit(), passed)
	out.pair.passed += amqp.Serial(n)
	drain := out.l.Drain
	if was := out.pair.drain.Swap(drain); n > 0 || drain || was {
		b.word(in.conn, linkWord{kind: wordFlow, in: in, n: n})
	}
}

// turn returns the session in which the word has to keep its place, if any, and whether it may leave
// that when there is no room: credit that was drained comes behind the deliveries before it.
func (w *linkWord) turn() (s *session, passes bool) {
	switch w.kind {
	case wordFlow:
		return w.in.sess, true
	case wordDrained:
		return w.out.sess, len(w.out.pair.lined) == 0
	}
	return nil, false
}

// linkSays carries out a word of the other half of a routed link.
func (c *sender) linkSays(w *linkWord, b *batch) {
	if s, passes := w.turn(); s != nil && c.waits(s, passes) {
		w := *w
		c.line(s, b, &turn{passes: passes, do: func(b *batch) { c.linkSays(&w, b) }})
		return
	}
	switch w.kind {
	case wordOffer, wordOfferDrained:
		c.directSays(w, b)
		return
	case wordDrained:
		w.out.pair.drains += w.n
		c.drain(w.out, b)
		return
	case wordEvent:
		b.post(*w.ev) // behind what the core is to know of the link from before
		b.parted = true
		return
	}
	in := w.in
	if in.closed || in.pair == nil { // see takeOverCoordinator
		return
	}
	switch w.kind {
	case wordChoke:
		in.l.Choked = in.pair.choked.Load()
		in.l.FlowDue()
	case wordFlow:
		in.l.Draining = in.pair.drain.Load()
		c.passed(in, w.n)
	case wordGrant:
		c.passed(in, w.n)
	}
}

// passed gives the sender credit that its receiver gave. There is more than half of all
// numbers of it to be had at no time, so that serial numbers can tell before from after.
func (c *sender) passed(in *inLink, n uint32) {
	all := uint64(in.pending) + uint64(n)
	now := min(all, math.MaxInt32-uint64(in.l.CreditOut()))
	in.pending = uint32(min(all-now, math.MaxUint32))
	if now > 0 {
		c.grant(in, uint32(now))
	} else {
		in.l.FlowDue()
	}
}

// emptied does what had to wait until the queue of a routed link was empty.
func (c *sender) emptied(out *outLink, b *batch) {
	if out.pair.drains > 0 {
		n := min(out.pair.drains, out.l.Credit())
		out.pair.passed -= amqp.Serial(out.pair.drains - n) // what the receiver had taken back (RT E53)
		out.pair.drains = 0
		out.l.DrainedBy(n)
		out.drained = out.l.Credit() == 0
		out.spent(out.l.Credit(), b.now)
	}
	if e := out.pair.ending; e != nil {
		c.closeOut(out, b)
		out.l.Detach(e.Closed, e.Error)
	}
}

// chain is the life of a routed link at this router: the half that a peer attached, and the half
// that this router attached for it, to a container or to the next router (RT L7, L8). The core
// owns it.
//
// Each half is detached once from this end, with what the far side of the other half said
// (RT L31): the first detach is passed on, and the answer to it is passed back.
type chain struct {
	r         *core
	near, far half
	attach    *amqp.Attach // of the near peer; nil once it is answered with a link
	answer    func(*amqp.Attach) *amqp.Attach
	answered  bool // our attach has gone to the near peer
	refused   bool // and it has no terminus: the far end's detach is to come
	survives  bool
}

// half is one end of a chain.
type half struct {
	x        *chain
	link     *Link
	detached bool // the peer's detach is here
	told     bool // our detach is sent, or is to be behind what is queued
	gone     bool // lost with its session or connection
}

var errAttachTooLong = &amqp.Error{Condition: amqp.ErrCondFrameSizeTooSmall, Description: "Link attach does not fit into a frame of the next container"}

var errAnswerTooLong = &amqp.Error{Condition: amqp.ErrCondFrameSizeTooSmall, Description: "Link attach of the container does not fit into a frame of the peer"}

var errLinkLost = &amqp.Error{Condition: "qd:routed-link-lost", Description: "Connectivity to the peer container was lost"}

// routeLink attaches a link for one that a peer attached, if it is to be routed. said is what an interior
// router has to say to that.
func (r *core) routeLink(l *link, a *amqp.Attach, said Said) (done bool) {
	c := l.conn
	if r.queues.templates.Len() > 0 && isQueueClient(l, a) &&
		r.queues.onlyTemplateRoute(l.in != nil, c.remote.Load().tenant.Full(address.Plain(terminusOf(a).address))) {
		return false
	}
	q := &r.query // used again, so that other attaches cost no garbage
	q.Attach, q.Container, q.Tenant, q.InterRouter = a, c.ContainerID(), c.remote.Load().tenant, c.o.Role == RoleInterRouter
	q.Uplink, q.Said, q.FromRouter, q.Broker = r.edge.asked(c), said, c.o.Role.OfRouters(), c.o.Broker
	d := r.routing.Route(q)
	near := q.Attach
	q.Attach, q.Uplink = nil, nil
	switch {
	case d == nil:
		return false
	case d.Ask != "":
		r.edge.ask(l, near, d.Ask)
		return true
	}
	x := &chain{r: r, attach: near, answer: d.Answer, survives: d.Survives}
	x.near = half{x: x, link: &Link{r: r, owner: &x.near, link: l}}
	x.far = half{x: x}
	refusal := d.Refusal
	if refusal == nil {
		r.markOrigin(c, near, d)
		refusal = x.begin(d)
	}
	if refusal == nil {
		return true
	}
	x.refuse(true, refusal)
	x.r.noteRefused(x.near.link.link, x.attach, refusal, "")
	r.dropLink(l)
	return true
}

// routedCopies is what a routed link takes beyond its near half, in links: the far half, and the attaches that the chain keeps.
const routedCopies = 2

// begin attaches the far half and pairs it with the near one.
func (x *chain) begin(d *RoutedLink) *amqp.Error {
	to := d.Conn
	if to == nil {
		to = x.r.nextHop(d.Router)
	}
	if to == nil {
		return errNoRoute
	}
	near := x.near.link
	sess := near.sess
	near.conn.lock()
	if sess.s.LinkCount() == 1 { // this one: there is nothing to be near to
		sess.shares = nil
	}
	near.l.KeepCopies(routedCopies) // the peer's next attach or begin checks the total
	near.conn.unlock()
	k := Core{x.r}
	far, err := k.attach(to, func(s *sender) (*session, error) { return s.routedSession(sess) }, d.Attach, &x.far)
	switch {
	case err == errAttachSize:
		return errAttachTooLong
	case err != nil:
		return errNoRoute
	}
	x.far.link = far
	p := &pair{in: near.in, out: far.out, commits: x.attach.Coordinator != nil}
	written := targetAddress(x.attach)
	near.own = near
	if near.out != nil {
		p.in, p.out = far.in, near.out
		written = sourceAddress(x.attach)
	}
	if written != "" {
		p.owningAddr = string(address.MobileKey('0', written))
	}
	if near.in != nil { // the in-link first: from then on the out-link's credit comes to it
		x.r.pairLink(near, p, false)
		x.r.pairLink(far, p, true)
	} else {
		x.r.pairLink(far, p, true)
		x.r.pairLink(near, p, false)
	}
	return nil
}

// pairLink makes a link one half of a pair. What credit its peer has given already is passed on
// (RT L13). far says that it is the half this router attached.
func (r *core) pairLink(l *Link, p *pair, far bool) {
	b := r.newBatch()
	c := l.conn
	s := c.lock()
	l.sess.s.Ordered = true
	if l.in != nil {
		l.in.pair = p
		l.in.sess.routed.Store(true)
		if far {
			l.in.capacity = 0 // RT L30
		}
	} else {
		l.out.pair, p.passed = p, l.out.l.DeliveryCount()
		if far {
			l.out.capacity = 0
		}
		if !l.out.closed {
			s.passCredit(l.out, b)
		}
	}
	c.unlock()
	b.run()
	b.done()
}

// refuse answers the near peer's attach with one whose terminus is not there, and detaches
// (RT E18).
func (x *chain) refuse(closed bool, err *amqp.Error) {
	own := *x.attach
	near := x.near.link
	c := near.conn
	b := x.r.newBatch()
	s := c.lock()
	if near.in != nil {
		own.Target, own.Coordinator = nil, nil
		s.close(&near.in.link)
	} else {
		own.Source = nil
		s.closeOut(near.out, b)
	}
	if l := near.l; !s.dead && !l.Session.Ended() {
		l.Attach(x.r.answer(&own))
		l.Detach(closed, err)
		l.Owner = nil
	}
	s.unlock()
	b.run()
	b.done()
	x.r.touch(c)
}

// Attached puts the link into service: the far end has answered (RT L8).
func (h *half) Attached(a *amqp.Attach) {
	x := h.x
	x.far.link.setUp()
	if x.near.gone || x.near.told {
		return
	}
	near := x.near.link
	c := near.conn
	host, _ := queuelink.ParseProperties(a.Properties)
	if host != "" && a.Coordinator != nil && c.servesClients() {
		x.takeOverCoordinator()
		return
	}
	reply := x.answer(a)
	reply.SndSettleMode, reply.RcvSettleMode = settleModeFor(x.attach), amqp.Some(amqp.RcvSettleModeFirst) // RT L10
	reply.MaxMessageSize, reply.Unsettled, reply.IncompleteUnsettled = amqp.Some(near.maxMessageSize()), nil, false
	near.name(x.attach)
	x.far.link.name(a)
	s := c.lock()
	if s.dead || near.l.Session.Ended() {
		s.unlock()
		return
	}
	refused := near.in != nil && reply.Target == nil && reply.Coordinator == nil || near.out != nil && reply.Source == nil
	if reply.Name = near.l.Name; !refused && !s.eng.TakesAttach(reply) { // see begin
		s.unlock()
		x.near.tell(true, errAnswerTooLong)
		x.r.noteRefused(x.near.link.link, x.attach, errAnswerTooLong, "")
		x.far.tell(true, errAnswerTooLong)
		return
	}
	near.host = host
	near.l.Attach(reply)
	s.unlock()
	x.answered, x.refused = true, refused
	near.setUp()
	in, out := near, x.far.link
	if near.in == nil {
		in, out = out, in
	}
	x.r.logAttach(in.link, x.attach)
	x.r.logAttach(out.link, x.attach)
	x.answer = nil
	if !refused { // the link may last, and an attach may be as long as a frame
		x.attach = nil
	}
}

// setUp puts one half into service.
func (l *Link) setUp() {
	b := l.r.newBatch()
	c := l.conn
	s := c.lock()
	if l.in != nil {
		l.in.up = !l.in.closed
	} else if !l.out.closed {
		l.out.up = true
		s.readyOut()
		s.drain(l.out, b)
	}
	s.unlock()
	b.run()
	b.done()
	l.r.touch(c)
}

// Detached passes a detach on, or the answer to one back.
func (h *half) Detached(closed bool, err *amqp.Error) {
	h.detached = true
	if h.link.l.LocalDetached() {
		h.told = true // if not by the chain, then for breaking the rules
		if h == &h.x.near && !h.x.answered {
			h.x.refuse(true, nil) // that detach waits for an attach to go behind
		}
	}
	if h == &h.x.far && !h.x.near.told && err != nil && h.x.refused {
		h.x.r.noteRefused(h.x.near.link.link, h.x.attach, err, "")
	}
	o := h.other()
	if !o.gone && !o.told {
		o.tell(closed, err)
	}
	switch {
	case h.told:
		h.link.detachNow() // what was to go before it has nobody to go to any more
	case o.gone:
		h.tell(closed, nil)
	}
}

// Lost tells the other half (RT L33).
func (h *half) Lost(bool) {
	h.gone = true
	if o := h.other(); !o.gone && !o.told {
		o.tell(h == &h.x.far || !h.x.survives, errLinkLost)
	}
}

func (h *half) other() *half {
	if h == &h.x.near {
		return &h.x.far
	}
	return &h.x.near
}

// tell sends our detach.
func (h *half) tell(closed bool, err *amqp.Error) {
	h.told = true
	switch x := h.x; {
	case h == &x.near && !x.answered:
		x.refuse(closed, err)
		x.r.unbind(h.link.link, "Link detached", nil)
	case h.detached:
		h.link.Detach(closed, err)
	default:
		h.link.detachAfter(closed, err)
	}
}

// detachAfter sends a detach behind what is queued. Its answer is told to the owner.
func (l *Link) detachAfter(closed bool, err *amqp.Error) {
	c := l.conn
	b := l.r.newBatch()
	s := c.lock()
	l.l.TellAnswer = true
	s.inTurn(l.link, b, func(b *batch) {
		if l.out != nil && !l.out.closed {
			l.out.pair.ending = &amqp.Detach{Closed: closed, Error: err}
			if l.out.queue.n == 0 {
				s.emptied(l.out, b)
			}
		} else {
			l.l.Detach(closed, err)
		}
	})
	s.unlock()
	b.run()
	b.done()
	l.r.touch(c)
}

// detachNow sends a detach that waits still.
func (l *Link) detachNow() {
	if l.out == nil {
		return
	}
	l.conn.lock()
	if e := l.out.pair.ending; e != nil {
		l.out.l.Detach(e.Closed, e.Error)
	}
	l.conn.unlock()
	l.r.touch(l.conn)
}
