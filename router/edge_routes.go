package router

import (
	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/router/internal/control"
	"qdrouter/router/internal/edgeproto"
)

// Containers at an edge router can serve link routes for the whole network. The edge router creates a matching link route at the
// interior router (IR 6.7).

// A routeProxy represents a local link route at the interior router, as a link route that is scoped to the uplink connection (RT
// L22).
type routeProxy struct {
	edgeproto.Reconciler
	e           *edge
	key         address.Key
	active      bool   // a local container serves the route
	identity    string // the route's management identity at the interior router
	lastFailure string // the failure reason that was logged last
}

// setRouteServed records whether local containers serve a link route, and creates or deletes its proxy.
func (e *edge) setRouteServed(key address.Key, on bool) {
	x := e.routes[key]
	if x == nil {
		x = &routeProxy{e: e, key: key}
		e.routes[key] = x
	}
	x.active = on
	if e.active() != nil {
		x.perform(x.Want(on))
	}
	x.dropIfIdle()
}

func (x *routeProxy) dropIfIdle() {
	if !x.active && x.Idle() && x.e.routes[x.key] == x {
		delete(x.e.routes, x.key)
	}
}

// reset forgets the proxy route, which has ended with the connection.
func (x *routeProxy) reset() {
	x.Reconciler = edgeproto.Reconciler{}
	x.dropIfIdle()
}

const (
	connectionLinkRoute = "org.apache.qpid.dispatch.router.connection.linkRoute"
	operationCreate     = "CREATE"
	operationDelete     = "DELETE"
)

// perform carries out the Reconciler's next action: it asks the interior router to create or delete the route, or schedules a
// retry.
func (x *routeProxy) perform(s edgeproto.Action) {
	switch s {
	case edgeproto.Create:
		isIn, pattern, _ := x.key.Route()
		direction := "out"
		if isIn {
			direction = "in"
		}
		x.sendRequest(operationCreate, amqp.Map{{Key: "type", Value: connectionLinkRoute}, {Key: "pattern", Value: string(pattern)},
			{Key: "direction", Value: direction}, {Key: "name", Value: x.name()}}, x.handleCreateReply)
	case edgeproto.Remove:
		x.sendRequest(operationDelete, amqp.Map{}, x.handleDeleteReply)
	case edgeproto.Wait:
		x.e.r.after(x.Backoff(), func() {
			if x.e.routes[x.key] == x {
				x.perform(x.Retry())
			}
		})
	}
}

func (x *routeProxy) name() string { return x.e.r.opts.ID + "/proxyLinkRoute/" + string(x.key) }

// sendRequest sends a management request about the route to the interior router. answer gets the reply, or nil after a timeout or
// the loss of the connection.
func (x *routeProxy) sendRequest(operation string, body amqp.Map, answer func(*amqp.Message)) {
	properties := amqp.Map{{Key: "operation", Value: operation}, {Key: "type", Value: connectionLinkRoute}, {Key: "name", Value: x.name()}}
	if operation == operationDelete {
		properties = append(properties, amqp.MapEntry{Key: "identity", Value: x.identity})
	}
	x.e.management.call(&rpcCall{timeout: routeRequestTimeout, onReply: answer, encode: func(replyTo, id string) []byte {
		m := amqp.Message{
			Properties:            &amqp.Properties{ReplyTo: amqp.Some(replyTo), CorrelationID: id},
			ApplicationProperties: properties, BodyKind: amqp.BodyValue, Body: body,
		}
		return m.Append(nil)
	}})
}

// handleCreateReply records the identity of the new route, or logs the failure, and performs the next action. m is nil if no reply
// has arrived.
func (x *routeProxy) handleCreateReply(m *amqp.Message) {
	if m == nil || intProperty(m, "statusCode") != 201 {
		x.logFailure(m, operationCreate)
		x.perform(x.Refused())
	} else {
		body, _ := m.Body.(amqp.Map)
		id, _ := body.Get("identity")
		x.identity, x.lastFailure = control.AsString(id), ""
		x.perform(x.Created())
	}
	x.dropIfIdle()
}

// handleDeleteReply treats the route as removed whatever the reply says, because a retry would not help.
func (x *routeProxy) handleDeleteReply(m *amqp.Message) {
	if m != nil && intProperty(m, "statusCode") != 204 && intProperty(m, "statusCode") != 404 {
		x.logFailure(m, operationDelete)
	}
	x.perform(x.Removed())
	x.dropIfIdle()
}

// logFailure logs a failed request, unless the reason is the same as last time (EDGE 4.4).
func (x *routeProxy) logFailure(m *amqp.Message, operation string) {
	if m == nil && x.e.active() == nil {
		return
	}
	why := "the request timed out"
	if m != nil {
		description, _ := m.ApplicationProperties.Get("statusDescription")
		why = control.AsString(description)
	}
	if why != x.lastFailure {
		x.lastFailure = why
		x.e.r.logf("ROUTER_CORE", Error, "link route proxy %s failed with error: %s, name=%s", operation, why, x.name())
	}
}
