package management

import (
	"strconv"

	"qdrouter/config"
	"qdrouter/router"
)

var reconnectColumns = columns[router.Reconnect]{
	"name":            func(x *router.Reconnect) any { return orNull(x.Name) },
	"identity":        func(x *router.Reconnect) any { return strconv.FormatUint(x.ID, 10) },
	"type":            func(*router.Reconnect) any { return longReconnect },
	"listener":        func(x *router.Reconnect) any { return orNull(x.Listener) },
	"user":            func(x *router.Reconnect) any { return orNull(x.User) },
	"vhost":           func(x *router.Reconnect) any { return orNull(x.Vhost) },
	"perSecond":       func(x *router.Reconnect) any { return int32(x.PerSecond) },
	"reason":          func(x *router.Reconnect) any { return orNull(x.Reason) },
	"connectionCount": func(x *router.Reconnect) any { return x.Connections },
	"goneCount":       func(x *router.Reconnect) any { return x.Gone },
}

func reconnectRows(a *Agent, _ viewer) table {
	return &snapshot[router.Reconnect]{a.core.Reconnects(), reconnectColumns}
}

// createReconnect answers CREATE by starting to disconnect the clients that the attributes select, and returns the new entity.
// Unlike other core types, it refuses unknown attributes: ignoring a misspelled filter would disconnect more clients than intended.
func createReconnect(a *Agent, k *entityKind, req *Request) (any, error) {
	if !req.requester.CloseConnections {
		return nil, errNotPermitted
	}
	attrs, err := req.bodyMap(true)
	if err != nil {
		return nil, err
	}
	if name := req.text("name"); name != "" {
		attrs["name"] = name
	}
	delete(attrs, "type")
	if err := config.CheckCreate(k.EntityType, attrs); err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	e, err := a.normalize(k.EntityType, attrs)
	if err != nil {
		return nil, err
	}
	x := router.Reconnect{
		Name: e.Str("name"), Listener: e.Str("listener"), User: e.Str("user"), Vhost: e.Str("vhost"),
		PerSecond: int(min(e.Int("perSecond"), 1<<20)), Reason: e.Str("reason"),
	}
	if x.Listener != "" && !hasListener(a, x.Listener) {
		return nil, badRequest("There is no listener '%s'", x.Listener)
	}
	made, err := a.core.AddReconnect(x, req.From.Connection)
	if err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	return columnMap(k, &snapshot[router.Reconnect]{[]router.Reconnect{made}, reconnectColumns}, 0), nil
}

// hasListener reports whether there is a listener of that name, or with that host and port.
func hasListener(a *Agent, text string) bool {
	for e := range a.entities.list.All() {
		if e.kind.Name == "listener" && (e.name == text || e.config.Str("host")+":"+e.config.Str("port") == text) {
			return true
		}
	}
	return false
}
