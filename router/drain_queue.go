package router

// A message that is on its way to a queue when the path ends is released or modified, which a JMS producer gets as an exception.
// A router that is about to give up a queue, or a path to one, therefore pauses the producers first.
//
// Revoking the credit of the whole path would strand the messages that cross the revocation: they would wait at a router until the
// path ends. So only the client loses its credit. The links between routers keep theirs, and carry the pause as a drain flag that is
// not answered.

// PauseQueues stops or resumes the flow between clients anywhere in the network and the named embedded broker, and returns the
// traffic of those links. The name "" selects all paths to queues that cross this router. Links that attach later are not affected,
// so the caller repeats the call until the traffic has ended.
func (r *Router) PauseQueues(broker string, pause bool) (t Traffic) {
	for _, c := range r.allConns() {
		if c.servesClients() || (broker != "" && c.o.Broker != broker) {
			continue
		}
		r.callCore(func(r *core) {
			r.withConnLocked(c, func(s *lockedConn, b *batch) {
				s.forEachLink(func(l *link) {
					if l.brokerLink == nil || l.direct == nil || l.closed {
						return
					}
					t.add(l)
					if l.brokerLink.queue != "" && l.direct.paused != pause { // a control link must still carry commits
						s.pauseBrokerLink(l, pause, b)
					}
				})
			})
		})
	}
	return t
}

// DetachRelayedConsumers ends the broker links that this router relays for consumers at other routers, which then attach again.
//
// An older router nearer to the queue keeps taking messages for a paused consumer, and reports the end of its connection to this
// router as an error. The queue would count those messages as failed deliveries, and might dead-letter them. An orderly detach
// releases them instead.
func (r *Router) DetachRelayedConsumers() {
	for _, c := range r.allConns() {
		if !c.o.Role.OfRouters() {
			continue
		}
		r.callCore(func(*core) {
			var relayed []*brokerLink
			c.lock().forEachLink(func(l *link) {
				if l.in != nil && l.brokerLink != nil && l.direct != nil && l.direct.relay {
					relayed = append(relayed, l.brokerLink)
				}
			})
			c.unlock()
			for _, x := range relayed {
				if !x.ended {
					x.abandon(errLinkLost)
				}
			}
		})
	}
}

// pauseBrokerLink pauses or resumes one broker link. On a consumer's link, a pause revokes the credit that the queue has not used
// yet, and a drain finds nothing. A producer is paused through refreshDirect.
func (c *lockedConn) pauseBrokerLink(l *link, pause bool, b *batch) {
	l.direct.paused = pause
	if x := l.brokerLink; l.in != nil { // of a consumer, which gets time to settle the messages that it has
		x.paused.Store(pause)
		b.addLinkEvent(x.out.conn, routedLinkEvent{kind: linkEventOfferDrained, via: x}) // which renews the offer
	}
	c.refreshDirect(l, b)
}

// pausesProducer reports whether out is a broker link whose producer is paused, by this router or one nearer to the queue.
func (out *outLink) pausesProducer() bool {
	d := out.direct
	return !d.consumer && (d.paused || (out.l.Drain && out.conn.o.Role.OfRouters()))
}

// applyProducerPause returns the part of the offered credit that a link gets. A client gets none from a paused shard. A relay gets
// all of it, and passes the pause on by setting the drain flag of its link.
func (in *inLink) applyProducerPause(offered uint32) uint32 {
	if in.brokerLink != nil {
		return offered // the link leads to a consumer, whose drain has its usual meaning
	}
	paused := false
	for _, x := range in.direct.links {
		if x.offer.Load()&offerDrain != 0 {
			paused = true
			if !in.direct.relay {
				offered -= min(offered, x.availableCredit())
			}
		}
	}
	// A relay that has lost its broker link stays paused until it is detached. An older router would pass on the end of the pause,
	// but not the revoked credit, so the producer would send into the broken path.
	if in.direct.relay && paused != in.l.Draining && len(in.direct.links) > 0 {
		in.l.Draining = paused
		in.l.FlowDue()
	}
	return offered
}
