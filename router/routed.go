package router

import (
	"math"
	"sync/atomic"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A routed link is two links on two connections, paired for life. Transfers that arrive on one leave on the other, and dispositions
// and credit travel back (RT 3.7). The router issues no credit of its own on such a link, and reads no further into a message than
// its header.

// linkPair is the data-plane state that the two halves of a routed link share.
type pair struct {
	in         *inLink
	out        *outLink
	owningAddr string // as management shows it (RT 6.1)
	commits    bool   // the link leads to a transaction coordinator

	// The out-link's side sets these and signals the in-link's side with a routedLinkEvent. One event may overtake another, so the
	// handler reads the current value here.
	drain  atomic.Bool // the receiver has set the drain flag
	choked atomic.Bool // the backlog has passed routedHighWater

	// Guarded by the out-link's connection.
	passed amqp.Serial  // the delivery-count up to which the sender has been given credit
	drains uint32       // credit that the sender has drained; it is reported to the receiver once the queue is empty
	held   int          // bytes in the out-link's queue
	excess int          // the part of the backlog above routedHighWater, which counts against the sender's session
	ending *amqp.Detach // the detach to send once the queue is empty
	lined  []*turn      // the link's transfers that wait for their turn in the session
}

// Limits on the backlog of a routed link, in bytes. The receiver's credit limits the number of messages but not their size. Above
// routedHighWater the sender's credit is suspended, and at routedLowWater it is restored. Bytes beyond the high-water mark were in
// flight or are the rest of a message, and count against the incoming session. Other routed links may share that session, so its
// window is closed only at routedSessionLimit, far above what can be in flight.
const (
	routedHigh = 1 << 19
	routedLow  = 1 << 18
	routedHeld = 16 << 20
)

var rejectTag = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{
	Condition: amqp.ErrCondInvalidField, Description: "delivery tag length exceeded"}))

// A routedLinkEvent passes news from one half of a routed link to the other, which is on another connection.
type linkWord struct {
	kind wordKind
	in   *inLink  // for the first three kinds
	out  *outLink // for linkEventDrained
	n    uint32
	ev   *event      // for linkEventCore
	via  *brokerLink // for the two offer kinds
}

type wordKind uint8

const (
	wordFlow    wordKind = iota // the receiver has given n credit or changed the drain flag
	wordGrant                   // n deliveries did not use their credit
	wordChoke                   // linkPair.choked has changed
	wordDrained                 // the sender has drained n credit (RT L27)
	wordEvent                   // pass an event to the core, now that the sender has received the outcomes

	wordOffer        // a broker link has a new credit limit
	wordOfferDrained // the broker has drained n credit
)

// addLinkEvent adds to the batch an event for the link half that is on c.
func (b *batch) word(c *Conn, w linkWord) {
	k := b.to(c)
	k.next(workWords)
	k.words = append(k.words, w)
}

// postOutLinkEnd adds the core event for an out-link that has ended. For a routed link or a link to a queue, the event is posted
// only after the outcomes of the link's deliveries have been returned.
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

// refundRoutedCredit returns one credit to the sender of a routed link, for a delivery that the receiver will never see.
func (b *batch) unused(in *inLink) { b.word(in.conn, linkWord{kind: wordGrant, in: in, n: 1}) }

// refundAborted returns the credit of a delivery that the sender aborted before any of it was forwarded.
func (b *batch) unsent(in *inLink) {
	in.skipped.Add(1)
	if in.pair != nil {
		b.unused(in)
	} else {
		b.credit(in, false)
	}
}

// addRoutedBacklog adds n bytes, which may be negative, to the backlog of a routed link, and applies or releases backpressure.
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

// passCredit forwards a receiver's flow frame to the sender: the credit that the sender does not have yet, and the drain flag (RT
// L26, L27). A decrease of credit is not forwarded (RT E53).
func (c *sender) passCredit(out *outLink, b *batch) {
	in := out.pair.in
	passed := uint32(out.pair.passed - out.l.DeliveryCount()) // credit that was passed on and is still unused
	n := out.l.Credit() - min(out.l.Credit(), passed)
	out.pair.passed += amqp.Serial(n)
	drain := out.l.Drain
	if was := out.pair.drain.Swap(drain); n > 0 || drain || was {
		b.word(in.conn, linkWord{kind: wordFlow, in: in, n: n})
	}
}

// ordering returns the session in whose frame order the event must stay, or nil. passes reports whether it may overtake transfers
// that are blocked. Drained credit must not overtake the earlier deliveries of its link.
func (w *linkWord) turn() (s *session, passes bool) {
	switch w.kind {
	case wordFlow:
		return w.in.sess, true
	case wordDrained:
		return w.out.sess, len(w.out.pair.lined) == 0
	}
	return nil, false
}

// handleLinkEvent handles an event from the other half of a routed link.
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
		b.post(*w.ev) // after the link's earlier events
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

// grantRoutedCredit gives the sender n credit from its receiver. Outstanding credit is kept below 2^31, so that serial number
// comparison stays valid; the rest is held in in.pending.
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

// routedQueueEmptied sends the drain reply and the detach that were waiting for the queue of a routed link to empty.
func (c *sender) emptied(out *outLink, b *batch) {
	if out.pair.drains > 0 {
		n := min(out.pair.drains, out.l.Credit())
		out.pair.passed -= amqp.Serial(out.pair.drains - n) // credit that the receiver had revoked (RT E53)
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

// linkChain is the control-plane state of a routed link. The near half is the link that a peer attached. The far half is the link
// that this router attached for it, to a container or to the next router (RT L7, L8). The core owns the chain.
//
// The router detaches each half once, with the closed flag and error of the other half's peer (RT L31): the first detach is passed
// on, and its answer is passed back.
type chain struct {
	r         *core
	near, far half
	attach    *amqp.Attach // the near peer's attach; nil once the link is established
	answer    func(*amqp.Attach) *amqp.Attach
	answered  bool // the router's attach has been sent to the near peer
	refused   bool // that attach had no terminus, so the far end's detach will follow
	survives  bool
}

// chainHalf is one of the two links of a linkChain.
type half struct {
	x        *chain
	link     *Link
	detached bool // the peer's detach has arrived
	told     bool // the router's detach has been sent, or waits behind queued transfers
	gone     bool // lost with its session or connection
}

var errAttachTooLong = &amqp.Error{Condition: amqp.ErrCondFrameSizeTooSmall, Description: "Link attach does not fit into a frame of the next container"}

var errAnswerTooLong = &amqp.Error{Condition: amqp.ErrCondFrameSizeTooSmall, Description: "Link attach of the container does not fit into a frame of the peer"}

var errLinkLost = &amqp.Error{Condition: "qd:routed-link-lost", Description: "Connectivity to the peer container was lost"}

// routeLink handles an attach that matches a link route, and reports whether it did. said is the interior router's answer to a
// lookup.
func (r *core) routeLink(l *link, a *amqp.Attach, said Said) (done bool) {
	c := l.conn
	if r.queues.templates.Len() > 0 && isQueueClient(l, a) &&
		r.queues.onlyTemplateRoute(l.in != nil, c.remote.Load().tenant.Full(address.Plain(terminusOf(a).address))) {
		return false
	}
	q := &r.query // reused, so that attaches that are not routed allocate nothing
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

// routedCopies is the memory that a routed link needs in addition to its near half, counted in links: the far half, and the
// attaches that the chain keeps.
const routedCopies = 2

// attachFar attaches the far half and pairs it with the near one. It returns the error with which to refuse the link, or nil.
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
	if sess.s.LinkCount() == 1 { // this is the session's only link, so its earlier far sessions no longer matter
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
	if near.in != nil { // pair the in-link first, because pairing the out-link passes credit to it
		x.r.pairLink(near, p, false)
		x.r.pairLink(far, p, true)
	} else {
		x.r.pairLink(far, p, true)
		x.r.pairLink(near, p, false)
	}
	return nil
}

// pairLink makes l one half of p, and passes on any credit that its peer has already given (RT L13). far is true for the half that
// this router attached.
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

// refuse answers the near peer with an attach that lacks the requested terminus, and then detaches (RT E18).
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

// Attached implements LinkOwner. The far end has answered, so the near peer is answered and the link enters service (RT L8).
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
	refused := (near.in != nil && reply.Target == nil && reply.Coordinator == nil) || (near.out != nil && reply.Source == nil)
	reply.Name = near.l.Name
	if !refused && !s.eng.TakesAttach(reply) { // as for the far half in attachFar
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
	if !refused { // free the attach, which may be as large as a frame, because the link may live long
		x.attach = nil
	}
}

// putInService marks the link as up and sends the transfers that are already queued.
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

// Detached implements LinkOwner. It passes a detach on to the other half, or the answer to a detach back.
func (h *half) Detached(closed bool, err *amqp.Error) {
	h.detached = true
	if h.link.l.LocalDetached() {
		h.told = true // by the chain, or by the engine after a protocol violation
		if h == &h.x.near && !h.x.answered {
			h.x.refuse(true, nil) // that detach cannot be sent before an attach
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
		h.link.detachNow() // the peer no longer takes the transfers that were queued before the detach
	case o.gone:
		h.tell(closed, nil)
	}
}

// Lost implements LinkOwner. It detaches the other half with qd:routed-link-lost (RT L33).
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

// sendDetach sends the router's detach on this half. A near half that has not been answered is refused.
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

// detachAfterQueue sends a detach after the queued transfers. The owner is notified of the peer's answer.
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

// sendPendingDetach sends at once a detach that is waiting for the queue to empty.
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
