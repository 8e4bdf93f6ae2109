package broker

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/brokerconn"
)

// An outLink is a link on which the peer receives from a queue.
type outLink struct {
	s         *session
	e         *amqp.Link
	n         *node
	consumer  queue.Consumer
	filter    *filter  // nil without a selector
	record    account  // see chargeLink
	outcome   amqp.Raw // applies if the peer settles without an outcome, or the link ends first
	settles   bool     // deliveries are sent settled
	unsettled int
	oldest    amqp.Serial // no unsettled delivery of the link has a lower id
	hungry    bool        // in node.readyConsumers
	starved   bool        // waits for space in the connection's output or the session's window
	credited  bool        // a flow has arrived since messages were last offered to the link
	gone      bool
	orderly   bool      // the peer has closed the link without an error
	made      bool      // the link created its dynamic queue
	logPeer   *logPeer  // nil unless the link comes from a replicationSource
	forClient bool      // a router attached it for one of its clients
	waypoint  bool      // the router's own link for message-routed traffic
	back      queue.Seq // after the link has ended, the next message to requeue

	id     uint64 // management identity; 0 = not listed
	counts brokerconn.Counts

	// The multi-frame delivery in progress.
	sending bool
	begun   bool // its first frame was sent
	current amqp.OutDelivery
	rest    [3][]byte // see deliveryParts
	after   delivery
}

// markReady adds the link to its queue's ready consumers if it can send, and schedules the queue.
func (l *outLink) want(k *core) {
	if !l.hungry && !l.starved && !l.gone && (l.e.Credit() > 0 || l.sending) {
		l.hungry = true
		l.n.hungry = append(l.n.hungry, l)
	}
	l.n.touch(k)
}

// A deliverResult is the result of one call of outLink.deliver.
type given uint8

const (
	sent       given = iota
	nothing          // no message is available for this consumer
	full             // the consumer has no credit, or no space in its output
	unfinished       // the work budget is used up; try again after yielding the lock
)

// maxDispatchWork is the amount of work after which dispatch is deferred until the lock has been yielded. It is more than one read
// from a socket can cause, so the messages of one read are normally delivered at once.
const mostSent = 8 * portion

// deliver sends the consumer's next message, or as much of it as the output has space for.
func (l *outLink) deliver(k *core) given {
	if l.gone {
		return full
	}
	if len(l.s.c.e.Out) >= outputRoom {
		l.starved = true
		l.s.c.starved = append(l.s.c.starved, l)
		return full
	}
	if l.s.e.OutWindow() == 0 {
		l.starved = true
		l.s.closed = append(l.s.closed, l)
		return full
	}
	if l.sending {
		return l.goOn(k)
	}
	if l.e.Credit() == 0 || l.s.c.quiesced {
		return full
	}
	if k.work >= mostSent {
		return unfinished
	}
	seq, m, ok := l.consumer.Next()
	if !ok {
		if l.filter != nil && l.filter.failure != nil {
			l.end(k, l.filter.failure)
			return full
		}
		if k.state.Tired() {
			return unfinished
		}
		if l.offer(k) || l.n.q.Held() {
			return nothing
		}
		if !l.n.load(k, l) && l.e.Drain {
			l.s.c.touch(k)
			l.e.Drained()
			return full
		}
		return nothing
	}
	k.work++
	if m.Expires != 0 && m.Expires <= k.now && !l.consumer.Browse {
		l.n.discard(k, seq, &m, queue.Expired)
		if l.n.discards.behind() {
			return nothing
		}
		return sent
	}
	l.s.c.touch(k)
	l.counts.Delivery(l.settles)
	l.s.c.delivered = k.elapsed + 1
	k.tags++
	d := amqp.OutDelivery{Tag: k.tags, Settled: l.settles, Format: m.Format}
	after := delivery{l: l, seq: seq, durable: m.Durable}
	p := parts(&m, k.now)
	if l.e.Fits(len(p[0]) + len(p[1]) + len(p[2])) {
		l.sentAll(k, l.e.Send(&d, p[0], p[1], p[2]), after)
		return sent
	}
	l.sending, l.begun, l.current, l.rest, l.after = true, false, d, p, after
	id := l.e.Start(&l.current)
	if !l.settles {
		l.enter(id, after)
	}
	return l.goOn(k)
}

// continueDelivery sends more frames of a long message.
func (l *outLink) goOn(k *core) given {
	l.s.c.touch(k)
	for i := range l.rest {
		last := i == len(l.rest)-1
		if len(l.rest[i]) == 0 && !last {
			continue
		}
		n, began := l.e.SendFrames(&l.current, !l.begun, last, l.rest[i], outputRoom+maxFrame-len(l.s.c.e.Out))
		l.begun = l.begun || began
		l.rest[i] = l.rest[i][n:]
		if len(l.rest[i]) > 0 || !began {
			return sent // the next call of deliver finds out whether the output or the window is full
		}
	}
	l.sending, l.rest = false, [3][]byte{}
	if l.settles {
		l.taken(k, l.after)
	}
	return sent
}

// finishSend removes a message that was sent settled, or tracks it until its outcome arrives.
func (l *outLink) sentAll(k *core, id amqp.Serial, d delivery) {
	if l.settles {
		l.taken(k, d)
		return
	}
	l.enter(id, d)
}

func (l *outLink) enter(id amqp.Serial, d delivery) {
	if l.unsettled == 0 {
		l.oldest = id
	}
	l.unsettled++
	l.s.out.Put(id, d)
}

// removePresettled dequeues a message that was sent settled, unless the consumer only browses.
func (l *outLink) taken(k *core, d delivery) {
	if !l.consumer.Browse {
		l.n.remove(k, d.seq, d.durable, queue.Taken)
	}
}

// LinkFlow handles a flow frame: a consumer's new credit, or a sender's report of its own state.
func (e engine) LinkFlow(el *amqp.Link, f *amqp.Flow, _ uint32) {
	k := e.core()
	e.touch(k)
	switch l := el.Owner.(type) {
	case *inLink:
		if f.DeliveryCount.Set && f.LinkCredit.Set && !l.gone {
			count, credit := f.DeliveryCount.V, f.LinkCredit.V
			if l.partial != nil { // the budget counts the message in progress when it is complete
				count, credit = count-1, credit+1
			}
			l.budget().Heard(&l.sender, count, credit)
			if l.sender.Credit() == 0 {
				l.acceptWithheld(k)
			}
			l.settled(k, 0)
		}
	case *outLink:
		waiting := l.n.q.Stats()
		el.Available = amqp.Some(uint32(min(max(0, waiting.Count-waiting.Acquired), 1<<31)))
		l.credited = true
		l.want(k)
		if f.Drain && el.Credit() == 0 {
			el.FlowDue() // there is no credit to drain, but the peer still waits for a flow
		}
	case asking:
		l.ask(k)
	}
}

// cleanUp detaches the consumer of a link that has ended, and gives its unsettled deliveries their default outcome.
func (l *outLink) lose(k *core) {
	if !l.gone {
		l.leave(k)
		l.giveBack(k)
	}
}

// detachConsumer removes the consumer from its queue. The caller must then call requeueUnsettled; until then, the messages behind
// the link's unsettled ones are held back.
func (l *outLink) leave(k *core) {
	l.gone = true
	l.s.c.left(amqp.RoleReceiver)
	l.record.close(k)
	n := l.n
	n.q.Detach(&l.consumer)
	delete(n.receivers, l)
	if l.waypoint {
		n.waypoints.consumers--
	}
	n.parted = n.parted || l.hungry
	n.unclaimed = n.q.Offers()
	if l.sending && l.settles {
		l.after.finish(k, l.after.abandonedOutcome(), nil)
	}
	l.rest = [3][]byte{}
	if _, d, ok := l.s.out.Next(l.oldest, l.oldest+1<<31-1); ok && l.unsettled > 0 {
		l.back = d.seq
		n.returning = append(n.returning, l)
		n.holdFrom(l.back)
	}
}

// requeueUnsettled gives the link's unsettled deliveries their default outcome, oldest first. Deliveries of other ended links of
// the session are handled in the same pass, which keeps them in order. It may yield the lock.
func (l *outLink) giveBack(k *core) {
	for next := l.oldest; l.unsettled > 0; {
		id, d, ok := l.s.out.Next(next, next+1<<31-1)
		if !ok {
			break
		}
		n := d.l.n
		if k.due() {
			d.l.back = d.seq
			n.hold()
			k.pause()
			continue
		}
		next = id + 1
		if !d.l.gone {
			k.work++
			continue
		}
		l.s.out.Take(id)
		d.l.unsettled--
		if d.txn == nil && !n.q.Gone() && !n.dead(k) {
			d.finish(k, d.abandonedOutcome(), nil)
		}
	}
	n := l.n
	n.returning = slices.DeleteFunc(n.returning, func(l *outLink) bool { return l.unsettled == 0 })
	n.hold()
	n.left(k, l.made)
	n.touch(k)
}

// detachWithError closes the link from the broker's side.
func (l *outLink) end(k *core, e *amqp.Error) {
	l.lose(k)
	l.s.c.touch(k)
	l.e.Detach(true, e)
}
