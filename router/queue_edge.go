package router

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// An edge router gets the directory's records from its interior router, and reports those of its own brokers (QUEUE 2.3). Both directions
// use links that every edge router has: changes come down on the address tracking link and go up as requests on the lookup link.

// capDirectory is the link capability with which an edge router asks for the directory, and an interior router offers it.
const capDirectory amqp.Symbol = "qd.queue-directory"

var directoryCapability = amqp.Raw(amqp.AppendSymbol(nil, capDirectory))

const (
	directoryOpcode = 2        // of a request on the lookup link
	updateSize      = 48 << 10 // approximate bytes of records in one message
)

// pendingRecords is the set of records whose state has not yet been sent to a peer. A record that changes twice is sent once, so
// the set is bounded by the directory.
type pendingRecords map[queuelink.Record]struct{}

// sendingOrder ranks a change of a record, so that a peer never takes a topic for a queue, nor uses a host before it has its other records.
func sendingOrder(rec queuelink.Record, added bool) int {
	qualifies := rec.Kind.Qualifies()
	switch {
	case added && (qualifies || rec.Kind == queuelink.Temporaries), !added && rec.Kind.OfHost():
		return 0
	case qualifies, rec.Kind.OfHost():
		return 2
	}
	return 1
}

// takeUpdate removes up to one message's worth of records, and returns them with the message body that reports their state: a list
// of those for which has is true (added), and a list of the others (removed).
func (due pendingRecords) takeUpdate(has func(queuelink.Record) bool) (taken []queuelink.Record, body amqp.List) {
	added, removed, size := amqp.List{}, amqp.List{}, 0
	for rank := range 3 {
		for rec := range due {
			if size > updateSize {
				break
			}
			if sendingOrder(rec, true) != rank && sendingOrder(rec, false) != rank {
				continue
			}
			exists := has(rec)
			if sendingOrder(rec, exists) != rank {
				continue
			}
			delete(due, rec)
			taken = append(taken, rec)
			text := rec.String()
			if exists {
				added = append(added, text)
			} else {
				removed = append(removed, text)
			}
			size += len(text)
		}
	}
	return taken, amqp.List{added, removed}
}

// eachRecord calls f for the records in the body of a message, as takeUpdate builds it. It ignores any other body, and the records of this
// router's own brokers.
func (d *queueDirectory) eachRecord(body any, f func(rec queuelink.Record, added bool)) {
	lists, _ := body.(amqp.List)
	for i, list := range lists[:min(len(lists), 2)] {
		texts, _ := list.(amqp.List)
		for _, v := range texts {
			text, _ := v.(string)
			rec, ok := queuelink.ParseRecord(text)
			if owner, _ := rec.Host.Names(); ok && owner != d.r.opts.ID && rec.Kind != queuelink.Capable {
				f(rec, i == 0)
			}
		}
	}
}

// offerDirectory marks all directory records as pending for an edge router that has asked for them, and so subscribes it to
// changes. It sends nothing itself.
func (r *core) offerDirectory(c *Conn) {
	c.reportedToEdge.records = pendingRecords{}
	for rec := range r.queues.records {
		if c.needsRecord(rec) {
			c.reportedToEdge.records[rec] = struct{}{}
		}
	}
	r.queues.beginExchange(c, directory.Edge)
}

// needsRecord reports whether the edge router at c must be sent a record. One that gets lists needs no records about their names.
func (c *Conn) needsRecord(rec queuelink.Record) bool {
	if !c.exchangesLists() {
		return !rec.Kind.NeedsLists()
	}
	_, named := directory.KeyOf(rec)
	return rec.Kind != queuelink.Capable && (!named || isTemporaryNode(rec.Name))
}

// notifyEdgesOfRecord schedules a record to be sent to the edge routers of this interior router.
func (r *core) notifyEdgesOfRecord(rec queuelink.Record) {
	if r.edge != nil {
		return
	}
	for c := range r.open.routers {
		if t := &c.reportedToEdge; t.records != nil && c.needsRecord(rec) {
			t.records[rec] = struct{}{}
			if len(t.records) == 1 {
				r.postCall(func(r *core) { r.sendTrackingUpdates(t) })
			}
		}
	}
}

// sendRecordsToEdge sends an edge router its pending records, in at most free messages, and returns how many more messages may be
// sent.
func (r *core) sendRecordsToEdge(t *edgeTracker, free int, b *batch) int {
	visible := func(rec queuelink.Record) bool {
		s := r.queues.records[rec]
		return s != nil && slices.ContainsFunc(s.origins, func(o recordOrigin) bool {
			if rec.Kind == queuelink.External && !r.queues.decidesSharing(o) {
				return false
			}
			return o.conn != t.out.conn && !(rec.Kind.NeedsRoute() && o.unreachable())
		})
	}
	for ; free > 0 && len(t.records) > 0; free-- {
		_, body := t.records.takeUpdate(visible)
		b.sendOwn(t.out, (&amqp.Message{BodyKind: amqp.BodyValue, Body: body}).Append(nil))
		if len(t.records) == 0 {
			t.records = pendingRecords{} // a map keeps the space of its largest size
		}
	}
	return free
}

// receiveRecords handles a request on the lookup link if it carries an edge router's records, and reports whether it did.
func (r *core) receiveRecords(q *Request) bool {
	m, err := amqp.DecodeMessage(q.Message)
	if err != nil || m.Properties == nil || intProperty(m, "opcode") != directoryOpcode {
		return false
	}
	if c := r.open.all[q.Connection]; c != nil {
		r.queues.applyEdgeUpdate(m.Body, c)
	}
	reply := lookupRequest{replyTo: m.Properties.ReplyTo.V, id: m.Properties.CorrelationID}
	r.answer(q, reply.replyTo, reply.encodeReply(true, true))
	return true
}

// edgeDirectory is an edge router's state for reporting its records on its active connection.
type edgeDirectory struct {
	pending  pendingRecords // nil when the interior router has no directory
	sending  bool
	whenSent []func() // called when no record is pending or in flight
	received bool     // an update has arrived from the interior router

	searchRefused bool // see maySearchAllTopics
}

// startDirectory handles the interior router's answer on the tracking link. If it offers the directory, this router's advertised
// records are scheduled to be sent.
func (e *edge) startDirectory(a *amqp.Attach) {
	d := &e.r.queues
	d.changedAll = true
	d.names.SetRelayed(e.active().exchangesLists())
	d.scheduleReconcile()
	if d.waypointsOnly = !a.OfferedCapabilities.HasSymbol(capDirectory); d.waypointsOnly {
		return
	}
	e.directory = &edgeDirectory{pending: pendingRecords{}}
	for rec, s := range d.records {
		if s.advertised {
			e.recordChanged(rec)
		}
	}
}

// receiveUpdate applies directory changes from the active interior router.
func (e *edge) receiveUpdate(body any) {
	d := &e.r.queues
	d.eachRecord(body, func(rec queuelink.Record, added bool) { d.setOrigin(rec, recordOrigin{kind: originUplink}, added) })
	if e.directory != nil {
		e.directory.received = true
	}
	d.scheduleReconcile()
}

// uplinkLost handles the loss of the interior router's records.
func (d *queueDirectory) uplinkLost() {
	d.waypointsOnly = false
	d.originLost(recordOrigin{kind: originUplink})
}

// recordChanged schedules one of this router's records to be sent to the interior router.
func (e *edge) recordChanged(rec queuelink.Record) {
	x := e.directory
	if x == nil {
		return
	}
	x.pending[rec] = struct{}{}
	if !x.sending {
		x.sending = true
		e.r.postCall(func(*core) { e.sendRecords(x) })
	}
}

// sendRecords sends the pending records, one request at a time so that they take effect in order. The records of a request that
// gets no reply are sent again. It stops once x is no longer the current directory.
func (e *edge) sendRecords(x *edgeDirectory) {
	x.sending = e.directory == x && len(x.pending) > 0
	if !x.sending {
		waiting := x.whenSent
		x.whenSent = nil
		for _, f := range waiting {
			f()
		}
		return
	}
	taken, body := x.pending.takeUpdate(func(rec queuelink.Record) bool {
		s := e.r.queues.records[rec]
		return s != nil && s.advertised
	})
	e.lookups.call(&rpcCall{timeout: routeRequestTimeout, encode: func(replyTo, id string) []byte {
		m := amqp.Message{
			Properties:            &amqp.Properties{ReplyTo: amqp.Some(replyTo), CorrelationID: id},
			ApplicationProperties: amqp.Map{{Key: "version", Value: uint32(lookupVersion)}, {Key: "opcode", Value: uint32(directoryOpcode)}},
			BodyKind:              amqp.BodyValue, Body: body,
		}
		return m.Append(nil)
	}, onReply: func(m *amqp.Message) {
		if m == nil {
			for _, rec := range taken {
				x.pending[rec] = struct{}{}
			}
		}
		e.sendRecords(x)
	}})
}
