package router

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/catalog"
)

// An edge router gets the directory's records from its interior router, and reports those of its
// own brokers (QUEUE 2.3). Both directions use links that every edge router has: changes come down
// on the address tracking link and go up as requests on the lookup link.

// capDirectory is the link capability with which an edge router asks for the directory, and an
// interior router offers it.
const capDirectory amqp.Symbol = "qd.queue-directory"

var directoryCapability = amqp.Raw(amqp.AppendSymbol(nil, capDirectory))

// directoryOpcode marks a request on an edge router's address lookup link that is not a lookup, but
// reports the edge router's brokers and queues.
const directoryOpcode = 2

// edgeDirectory is an edge router's state for reporting its own brokers and queues to the active
// interior router.
type edgeDirectory struct {
	pending  catalog.Pending // the records still to send
	sending  bool
	whenSent []func() // called when no record is pending or in flight

	hasBrokerPath bool // the interior router has offered capBrokerPath
	searchRefused bool // the interior router's policy has refused a search of all topics
}

// startDirectory handles the interior router's reply to the attach of the address tracking link. If
// that router offers a queue directory, the records of this router's brokers and queues are
// scheduled to be sent to it.
func (e *edge) startDirectory(a *amqp.Attach) {
	e.core.catalog.UplinkTakesExternal(a.OfferedCapabilities.HasSymbol(queuelink.PrivateLinks))
	due := e.core.catalog.UplinkAnswered(a.OfferedCapabilities.HasSymbol(capDirectory))
	if due == nil {
		return
	}
	e.directory = &edgeDirectory{pending: catalog.Pending{}, hasBrokerPath: a.OfferedCapabilities.HasSymbol(capBrokerPath)}
	for rec := range due {
		e.recordChanged(rec)
	}
}

// recordChanged schedules a changed record about one of this edge router's brokers or queues to be
// sent to the interior router.
func (e *edge) recordChanged(rec queuelink.Record) {
	x := e.directory
	if x == nil {
		return
	}
	x.pending[rec] = struct{}{}
	if !x.sending {
		x.sending = true
		e.core.postCall(func(*core) { e.sendRecords(x) })
	}
}

// sendRecords sends the pending records, one request at a time so that they take effect in order.
// The records of a request that gets no reply are sent again. It stops once x is no longer the
// current directory.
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
	taken, body := e.core.catalog.UpdateForUplink(x.pending)
	e.callDirectory(directoryOpcode, body, routeRequestTimeout, func(m *amqp.Message) {
		if m == nil {
			for _, rec := range taken {
				x.pending[rec] = struct{}{}
			}
		}
		e.sendRecords(x)
	})
}

// callDirectory sends a request about the directory on the lookup link. onReply gets nil after the
// timeout or the loss of the uplink.
func (e *edge) callDirectory(opcode uint32, body any, timeout time.Duration, onReply func(*amqp.Message)) {
	e.lookups.call(&rpcCall{timeout: timeout, onReply: onReply, encode: func(replyTo, id string) []byte {
		m := amqp.Message{
			Properties:            &amqp.Properties{ReplyTo: amqp.Some(replyTo), CorrelationID: id},
			ApplicationProperties: amqp.Map{{Key: "version", Value: uint32(lookupVersion)}, {Key: "opcode", Value: opcode}},
			BodyKind:              amqp.BodyValue, Body: body,
		}
		return m.Append(nil)
	}})
}

// afterRecords calls f once the interior router has received this router's directory records, from
// which it may build a broker's list. If e is nil or no record is pending, it calls f at once.
func (e *edge) afterRecords(f func()) {
	if e != nil && e.directory != nil && e.directory.sending {
		e.directory.whenSent = append(e.directory.whenSent, func() { e.afterRecords(f) })
		return
	}
	f()
}

// maySearchAllTopics reports whether to search for subscriptions with [queuelink.AnyTopic]. It is
// false once the interior router has refused such a search, because that router would log each
// further attempt. e may be nil.
func (e *edge) maySearchAllTopics() bool {
	return e == nil || e.directory == nil || !e.directory.searchRefused
}

// noteSearchRefused records that the interior router's policy has refused a search of all topics. e
// may be nil.
func (e *edge) noteSearchRefused() {
	if e != nil && e.directory != nil {
		e.directory.searchRefused = true
	}
}
