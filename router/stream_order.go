package router

import (
	"encoding/binary"
	"slices"

	"qdrouter/amqp"
)

// A stream travels to another router on a link of its own, so that it blocks no other sender. This
// file keeps its own sender's messages in order across those links, by one rule: a message starts
// on a connection only after its sender's earlier messages for the same address have been sent
// completely (RT F60a). The next router therefore reads them in order, and applies the same rule.

// A senderNumber tells the messages of one sender from those of others on a connection between
// routers. It travels in the delivery tag. 0 means that the sender is unknown, as it is behind a
// router that does not keep the order.
type senderNumber uint32

// A delivery tag of 8 bytes between routers consists of trackedTag, 31 bits for a senderNumber, and
// 32 bits of a counter. The highest bit of a senderNumber is set. The plain counter that other
// routers use as a tag never reaches that bit.
const (
	knownSender    senderNumber = 1 << 30
	senderTagShift              = 32
)

// hashSender returns the number of a sender that is identified by an id at this router, and by part
// among the senders that share the id.
func hashSender(id uint64, part uint32) senderNumber {
	const multiplier = 0x9e3779b97f4a7c15 // Fibonacci hashing, whose highest bits are the best
	return knownSender | senderNumber((id<<32|uint64(part))*multiplier>>34)
}

// senderInTag returns the number that another router has given the sender of the message that t
// starts, or 0.
func (in *inLink) senderInTag(t *amqp.Transfer) senderNumber {
	if len(t.DeliveryTag) != 8 || !in.conn.remote.Load().lists {
		return 0
	}
	n := senderNumber((binary.BigEndian.Uint64(t.DeliveryTag) &^ trackedTag) >> senderTagShift)
	if n&knownSender == 0 {
		return 0
	}
	return n
}

// senderNumber returns the number with which the copies of m travel to other routers.
func (m *message) senderNumber() senderNumber {
	switch c := m.in.conn; {
	case c == nil:
		return 0
	case !c.opts.Role.OfRouters():
		return hashSender(m.in.id, m.toHash) // an edge router has one addressEntry for all addresses beyond its uplink
	case m.relayedSender == 0:
		return 0
	default:
		return hashSender(c.opts.ID, uint32(m.relayedSender))
	}
}

// An orderKey identifies the messages that must keep their order on a connection to a router.
type orderKey struct {
	sender  senderNumber
	address *addressEntry
	chosen  *outLink // the link that routing has chosen; interior routers have one for each priority
}

// A senderOrder lists the links on which one sender's messages are queued, in the order in which
// those links may send. It exists from the start of a stream until all those messages have left.
// The connection's mutex guards it.
type senderOrder struct {
	key   orderKey
	steps []*orderStep
}

// An orderStep is a series of one sender's messages in the queue of one link.
type orderStep struct {
	order  *senderOrder
	out    *outLink
	queued int
}

// orderStream returns the step of a stream that is about to be queued on its streaming link, or nil
// if no order applies. That link then waits until the sender's earlier messages have been sent.
func (lc *lockedConn) orderStream(o *outTransfer) *orderStep {
	key := orderKey{o.senderNumber, o.address, o.stream.chosen}
	if key.sender == 0 || key.chosen == o.out {
		return nil
	}
	order := lc.streams.orders[key]
	if order == nil {
		order = lc.beginOrder(key)
	}
	o.out.pooled.step = order.addStep(o.out)
	return o.out.pooled.step
}

// beginOrder creates a sender's order. The messages that the sender has queued on the chosen link
// become the first step.
func (lc *lockedConn) beginOrder(key orderKey) *senderOrder {
	order := &senderOrder{key: key}
	for it := range key.chosen.queue.all() {
		if it.senderNumber != key.sender || it.address != key.address {
			continue
		}
		if len(order.steps) == 0 {
			order.addStep(key.chosen)
		}
		order.steps[0].add(it)
	}
	if lc.streams.orders == nil {
		lc.streams.orders = map[orderKey]*senderOrder{}
	}
	lc.streams.orders[key] = order
	return order
}

func (order *senderOrder) addStep(out *outLink) *orderStep {
	step := &orderStep{order: order, out: out}
	order.steps = append(order.steps, step)
	return step
}

// followSender moves a complete message to the link on which its sender's latest message is queued,
// and returns the step that it must join there. It returns nil if the sender has no order.
func (lc *lockedConn) followSender(o *outTransfer) *orderStep {
	order := lc.streams.orders[orderKey{o.senderNumber, o.address, o.out}]
	if order == nil || o.out.closed {
		return nil
	}
	last := order.steps[len(order.steps)-1]
	o.out.load.Add(-1)
	o.out = last.out
	o.out.load.Add(1)
	if o.copy != nil {
		o.copy.out = o.out
	}
	return last
}

// add makes a delivery that is being queued part of the step, which may be nil. While the delivery
// waits on a streaming link, it also counts as load of the chosen link. Balancing would otherwise
// prefer an edge router for which many messages wait behind a stream.
func (step *orderStep) add(it *queuedDelivery) {
	if step == nil {
		return
	}
	it.step = step
	step.queued++
	if chosen := step.order.key.chosen; chosen != step.out {
		chosen.load.Add(1)
	}
}

// leaveStep removes a delivery that leaves its link's queue from its step. After the last delivery
// of the first step, the link of the next step may send.
func (lc *lockedConn) leaveStep(step *orderStep, b *batch) {
	order := step.order
	if order.key.chosen != step.out {
		order.key.chosen.load.Add(-1)
	}
	if step.queued--; step.queued > 0 {
		return
	}
	step.out.pooled.step = nil
	i := slices.Index(order.steps, step)
	order.steps = slices.Delete(order.steps, i, i+1)
	switch {
	case len(order.steps) == 0:
		delete(lc.streams.orders, order.key)
	case i == 0:
		b.addLinkEvent(lc.Conn, routedLinkEvent{kind: linkEventFirstInOrder, out: order.steps[0].out})
	}
}

// linkAhead returns the link that must send before out can, or else out itself. A link that waits
// for another is as slow as that link, and has stopped when that link has.
func (out *outLink) linkAhead() *outLink {
	if step := out.pooled.step; step != nil {
		return step.order.steps[0].out
	}
	return out
}

// awaitsEarlierMessages reports whether out is a streaming link whose sender has earlier messages
// queued on another link.
func (out *outLink) awaitsEarlierMessages() bool { return out.linkAhead() != out }

// followsPausedStream reports whether the unsent messages of out wait for an earlier message of their
// sender, which the next router has paused by closing the window of its streaming link. That router
// does so while a consumer lacks credit, which may last for any time (RT F65).
func (out *outLink) followsPausedStream() bool {
	ahead := out.linkAhead()
	return ahead.pooled.step != nil && ahead.sess.s.OutWindow() == 0
}
