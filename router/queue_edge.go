package router

import (
	"slices"
	"strings"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// An edge router keeps a replica of the queue directory, and reports its own brokers to its interior router (QUEUE 2.3). Both
// directions use links that every edge router has: changes come down on the address tracking link and go up as requests on the
// lookup link.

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

// takeUpdate removes up to one message's worth of records, and returns them with the message body that reports their state: a list
// of those for which has is true (added), and a list of the others (removed).
func (due pendingRecords) takeUpdate(has func(queuelink.Record) bool) (taken []queuelink.Record, body amqp.List) {
	added, removed, size := amqp.List{}, amqp.List{}, 0
	for rec := range due {
		delete(due, rec)
		taken = append(taken, rec)
		text := rec.String()
		if has(rec) {
			added = append(added, text)
		} else {
			removed = append(removed, text)
		}
		size += len(text)
		if size > updateSize {
			break
		}
	}
	return taken, amqp.List{added, removed}
}

// applyUpdate applies the body of a message with directory changes, as takeUpdate builds it. It ignores any other body, records of
// this router's own brokers, and records that an edge router may not announce. A record that mayHost refuses is noted as a failure.
func (d *queueDirectory) applyUpdate(body any, from recordOrigin) {
	lists, _ := body.(amqp.List)
	for i, list := range lists[:min(len(lists), 2)] {
		texts, _ := list.(amqp.List)
		for _, v := range texts {
			text, _ := v.(string)
			rec, ok := queuelink.ParseRecord(text)
			owner, _ := rec.Host.Names()
			foreign := from.kind == originEdge && rec.Host != "" && owner != from.conn.ContainerID()
			switch {
			case !ok, owner == d.r.opts.ID, foreign: // an edge router may announce only its own brokers
			case rec.Kind == queuelink.Temporaries && from.kind == originEdge && from.conn.remote.Load().rights != nil:
				// A restricted edge router must not keep the temporary queues of other routers' clients.
			case i == 0 && from.kind == originEdge && !from.conn.mayHost(rec):
				c := from.conn
				d.r.NoteFailure(Failure{
					What: LinkRefused, Reason: "an edge router may host only queues that are among the sources of " + c.remote.Load().rights.Group,
					Where: c.configuredHostPort(), ConnectionID: c.o.ID, Host: c.o.Host, Container: c.ContainerID(), User: c.o.User, Address: rec.Name,
				})
			default:
				d.setOrigin(rec, from, i == 0)
			}
		}
	}
}

// mayHost reports whether policy lets an edge router announce a record. A queue's host receives the messages sent to
// the queue, so the name must be among the edge router's sources.
func (c *Conn) mayHost(rec queuelink.Record) bool {
	rights := c.remote.Load().rights
	switch {
	case rights == nil, rec.Kind == queuelink.Online, rec.Kind == queuelink.External:
		return true
	case rec.Kind.OfTemplate(): // test a name that the template matches, with either separator
		below := rec.Name + "/" + RandomName()
		return rights.Sources.Has(below, c.o.User) || rights.Sources.Has(strings.ReplaceAll(below, ".", "/"), c.o.User) ||
			rights.Sources.Has(strings.ReplaceAll(below, "/", "."), c.o.User)
	}
	return rights.Sources.Has(rec.Name, c.o.User)
}

// offerDirectory marks all directory records as pending for an edge router that has asked for them, and so subscribes it to
// changes. It sends nothing itself.
func (r *core) offerDirectory(c *Conn) {
	c.reportedToEdge.records = pendingRecords{}
	for rec := range r.queues.records {
		c.reportedToEdge.records[rec] = struct{}{}
	}
}

// notifyEdgesOfRecord schedules a record to be sent to the edge routers of this interior router.
func (r *core) notifyEdgesOfRecord(rec queuelink.Record) {
	if r.edge != nil {
		return
	}
	for c := range r.open.routers {
		if t := &c.reportedToEdge; t.records != nil {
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
			return o.conn != t.out.conn && !(rec.Kind == queuelink.Online && o.node != nil && o.node.unreachable())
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
		r.queues.applyUpdate(m.Body, recordOrigin{kind: originEdge, conn: c})
	}
	reply := lookupRequest{replyTo: m.Properties.ReplyTo.V, id: m.Properties.CorrelationID}
	r.Send(reply.replyTo, reply.encodeReply(true, true))
	q.Settle(amqp.StateAccepted)
	return true
}

// edgeDirectory is an edge router's state for reporting its records on its active connection.
type edgeDirectory struct {
	pending  pendingRecords // nil when the interior router has no directory
	sending  bool
	received bool // an update has arrived from the interior router
}

// startDirectory handles the interior router's answer on the tracking link. If it offers the directory, this router's advertised
// records are scheduled to be sent. Otherwise the records of stale hosts are purged.
func (e *edge) startDirectory(a *amqp.Attach) {
	d := &e.r.queues
	if !a.OfferedCapabilities.HasSymbol(capDirectory) { // the interior router has no directory and offers only the waypoints
		for host := range d.stale {
			d.purge(host, true)
		}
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
	e.r.queues.applyUpdate(body, recordOrigin{kind: originUplink})
	if e.directory != nil {
		e.directory.received = true
	}
	e.r.queues.scheduleReconcile()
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
