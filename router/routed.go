package router

import (
	"math"
	"sync/atomic"

	"qdrouter/amqp"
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
