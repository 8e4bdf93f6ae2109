package router

import "qdrouter/amqp"

// This file checks the state for long and slow links between routers. invariants.go lists the
// contracts.

// checkWindows checks the credit windows of a connection's senders, and adds the bytes that they
// have reserved from the window pool to k.enlargedBytes.
func (k *invariantCheck) checkWindows(links []*link) {
	for _, l := range links {
		if l.in != nil {
			w := &l.in.window
			k.require(!l.closed || w.Reserved() == 0, l, "a closed sender must return its part of the window pool")
			k.enlargedBytes += w.Reserved()
		}
	}
}

func (k *invariantCheck) checkWindowPool() {
	k.requireCount("windows", "the use of the pool", int(k.windows.Used()), int(k.enlargedBytes))
}

// checkFairOutput compares a connection's scheduler and meter with its links.
func (k *invariantCheck) checkFairOutput(lc *lockedConn, links []*link) {
	f := lc.fair
	if f == nil {
		return
	}
	f.links.Check(k.requirer(lc.Conn))
	k.require(f.serving == nil, lc.Conn, "a turn must end before the connection is unlocked")
	k.require(lc.meter.IsBusy() == f.links.IsBusy(), lc.Conn, "the meter must be busy exactly while a link waits for its turn")
	for _, l := range links {
		if l.out != nil && !l.out.isUrgent() {
			k.checkFairLink(l.out)
		}
	}
}

func (k *invariantCheck) checkFairLink(out *outLink) {
	for it := range out.queue.all() {
		k.require(out.fair != nil && it.place.Arrival != 0, &out.link, "a delivery that waits for another router must have an arrival time")
		k.noteIfEnded(it.flow)
	}
	if l := out.fair; l != nil && l.order != nil && !out.closed {
		k.require(out.queue.n > 0 || l.order.IsEmpty(), &out.link, "an empty link must refer to no flow")
	}
}

// noteIfEnded records a fair-queueing traffic source whose sender has left, for checkDepartures.
// Its deliveries may outlast its connection.
func (k *invariantCheck) noteIfEnded(flow flowKey) {
	switch {
	case flow.conn != nil && flow.conn.peerLeftAt.Load() != 0:
		k.endedFlows[flow.conn] = true
	case flow.conn == nil && flow.session != nil && flow.session.sendersLeft.Load() > 0:
		k.endedFlows[flow.session] = true
	}
}

// checkLeftSenders recounts the senders that have left a connection. Its reader must be idle.
func (k *invariantCheck) checkLeftSenders(lc *lockedConn, links []*link) {
	k.require(!lc.reader.closed || lc.peerLeftAt.Load() != 0, lc.Conn, "the flows of a peer that has closed must have ended")
	k.noteIfEnded(flowKey{conn: lc.Conn})
	sessions := map[*session]bool{}
	for _, l := range links {
		sessions[l.sess] = true
	}
	for sess := range sessions {
		n := 0
		sess.s.Links(func(l *amqp.Link) { // a link that the router has detached stays open until the peer answers
			in, ok := l.Owner.(*inLink)
			n += oneIf(ok && in.senderLeft.Load())
		})
		k.requireCount(lc.Conn, "a session's count of senders that have left", int(sess.sendersLeft.Load()), n)
		k.noteIfEnded(flowKey{session: sess})
	}
}

// checkDepartures checks the router's count of ended fair-queueing flows. It can check only a lower
// bound, because the router forgets a flow once its deliveries are sent.
func (k *invariantCheck) checkDepartures() {
	if counted := int(k.departures.Load()); counted < len(k.endedFlows) {
		k.failf("fair queueing", "counts %d departures, but at least %d flows have ended", counted, len(k.endedFlows))
	}
}

func (k *invariantCheck) checkCompression(lc *lockedConn) {
	compresses := lc.deflater != nil || (k.idle && lc.reader.inflater != nil)
	k.require(!compresses || lc.remote.Load().compresses, lc.Conn, "compression must be agreed")
}
