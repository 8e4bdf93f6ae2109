package router

import (
	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/router/internal/edgeproto"
)

// The messages between an edge router and an interior router (IR 6.4, 6.6, 6.7).

// encodeTrackingUpdate returns the message that says whether an address has destinations beyond the
// edge router.
func encodeTrackingUpdate(key address.Key, reachable bool) []byte {
	m := amqp.Message{Header: &amqp.Header{}, BodyKind: amqp.BodyValue, Body: amqp.List{string(key), reachable}}
	return m.Append(nil)
}

// decodeTrackingUpdate is the inverse of encodeTrackingUpdate. ok is false if msg is not a valid
// update.
func decodeTrackingUpdate(msg []byte) (key address.Key, reachable, ok bool) {
	m, err := amqp.DecodeMessage(msg)
	if err != nil {
		return "", false, false
	}
	l, _ := m.Body.(amqp.List)
	if len(l) < 2 {
		return "", false, false
	}
	name, isText := l[0].(string)
	reachable, isBool := l[1].(bool)
	return address.Key(name), reachable, isText && isBool
}

// Field values of lookup requests and replies (RT L21).
const (
	lookupVersion  = 1
	lookupOpcode   = 1
	lookupOK       = 0
	lookupNotFound = 3
)

// A lookupRequest asks whether a link to an address is to be link-routed.
type lookupRequest struct {
	replyTo string
	id      any
	address string
	sends   bool // the client is a sender
}

func (x *lookupRequest) encode() []byte {
	m := amqp.Message{
		Properties:            &amqp.Properties{ReplyTo: amqp.Some(x.replyTo), CorrelationID: x.id},
		ApplicationProperties: amqp.Map{{Key: "version", Value: uint32(lookupVersion)}, {Key: "opcode", Value: uint32(lookupOpcode)}},
		BodyKind:              amqp.BodyValue, Body: amqp.List{x.address, x.sends},
	}
	return m.Append(nil)
}

// decodeLookupRequest decodes a request. ok is false if msg is not a valid one (EDGE 2.9).
func decodeLookupRequest(msg []byte) (x lookupRequest, ok bool) {
	m, err := amqp.DecodeMessage(msg)
	if err != nil || m.Properties == nil || m.Properties.ReplyTo.V == "" || m.Properties.CorrelationID == nil {
		return x, false
	}
	body, _ := m.Body.(amqp.List)
	if len(body) < 2 || intProperty(m, "version") != lookupVersion || intProperty(m, "opcode") != lookupOpcode {
		return x, false
	}
	x.replyTo = m.Properties.ReplyTo.V
	x.id = m.Properties.CorrelationID
	x.address, ok = body[0].(string)
	sends, isBool := body[1].(bool)
	x.sends = sends
	return x, ok && isBool
}

// intProperty returns an application property of any integer type, or -1 if it is missing or not an
// integer (EDGE 2.8).
func intProperty(m *amqp.Message, name string) int64 {
	v, _ := m.ApplicationProperties.Get(name)
	if n, ok := amqp.Int(v); ok {
		return n
	}
	return -1
}

// encodeReply returns the reply to x. known says that a link route matches the address, and served
// that the route has a destination now.
func (x *lookupRequest) encodeReply(known, served bool) []byte {
	status := uint32(lookupOK)
	if !known {
		status = lookupNotFound
	}
	m := amqp.Message{
		Properties: &amqp.Properties{To: amqp.Some(x.replyTo), CorrelationID: x.id},
		ApplicationProperties: amqp.Map{{Key: "version", Value: uint32(lookupVersion)}, {Key: "opcode", Value: uint32(lookupOpcode)},
			{Key: "status", Value: status}},
		BodyKind: amqp.BodyValue, Body: amqp.List{known, served},
	}
	return m.Append(nil)
}

// decodeLookupReply returns the values that were passed to encodeReply. Both are false for an
// invalid reply.
func decodeLookupReply(m *amqp.Message) (known, served bool) {
	body, _ := m.Body.(amqp.List)
	if len(body) < 2 || intProperty(m, "status") != lookupOK {
		return false, false
	}
	known, _ = body[0].(bool)
	served, _ = body[1].(bool)
	return known, known && served
}

// A routeReport tells an edge router about link routes (EDGE 2.11).
type routeReport struct {
	states   map[address.Key]edgeproto.RouteState
	more     bool // the next report continues this one
	complete bool // no route is withheld
}

func (x *routeReport) encode() []byte {
	states := make(amqp.Map, 0, len(x.states))
	for key, state := range x.states {
		states = append(states, amqp.MapEntry{Key: string(key), Value: uint32(state)})
	}
	m := amqp.Message{BodyKind: amqp.BodyValue, Body: amqp.List{capLinkRoutes, states, x.more, x.complete}}
	return m.Append(nil)
}

// decodeRouteReport decodes the body of a message. ok is false if it is not a report.
func decodeRouteReport(body any) (x routeReport, ok bool) {
	l, _ := body.(amqp.List)
	if len(l) < 4 || l[0] != any(capLinkRoutes) {
		return x, false
	}
	states, ok := l[1].(amqp.Map)
	x.more, _ = l[2].(bool)
	x.complete, _ = l[3].(bool)
	x.states = make(map[address.Key]edgeproto.RouteState, len(states))
	for _, e := range states {
		key, _ := e.Key.(string)
		state, _ := e.Value.(uint32)
		x.states[address.Key(key)] = edgeproto.RouteState(state)
	}
	return x, ok
}
