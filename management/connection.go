package management

import (
	"errors"
	"strconv"
	"time"

	"qdrouter/amqp"
	"qdrouter/router"
)

var connectionColumns = columns[router.ConnectionInfo]{
	"name":                func(c *router.ConnectionInfo) any { return "connection/" + c.Host },
	"identity":            func(c *router.ConnectionInfo) any { return strconv.FormatUint(c.ID, 10) },
	"type":                func(*router.ConnectionInfo) any { return longConnection },
	"host":                func(c *router.ConnectionInfo) any { return c.Host },
	"role":                func(c *router.ConnectionInfo) any { return c.Role.String() },
	"protocol":            func(*router.ConnectionInfo) any { return "amqp" },
	"dir":                 func(c *router.ConnectionInfo) any { return directionName(c.Incoming) },
	"container":           func(c *router.ConnectionInfo) any { return orNull(c.Container) },
	"sasl":                func(c *router.ConnectionInfo) any { return orNull(c.SASL) },
	"isAuthenticated":     func(c *router.ConnectionInfo) any { return c.Authenticated },
	"user":                func(c *router.ConnectionInfo) any { return orNull(c.User) },
	"isEncrypted":         func(c *router.ConnectionInfo) any { return c.Encrypted },
	"ssl":                 func(c *router.ConnectionInfo) any { return c.SSLProto != "" },
	"sslProto":            func(c *router.ConnectionInfo) any { return orNull(c.SSLProto) },
	"sslCipher":           func(c *router.ConnectionInfo) any { return orNull(c.SSLCipher) },
	"sslSsf":              func(c *router.ConnectionInfo) any { return int64(c.SSLSsf) },
	"properties":          func(c *router.ConnectionInfo) any { return openProperties(c.Properties) },
	"tenant":              func(c *router.ConnectionInfo) any { return orNull(c.Tenant) },
	"opened":              func(c *router.ConnectionInfo) any { return c.Opened },
	"active":              func(c *router.ConnectionInfo) any { return c.Active },
	"adminStatus":         func(c *router.ConnectionInfo) any { return either(c.Closing, "deleted", "enabled") },
	"operStatus":          func(c *router.ConnectionInfo) any { return either(c.Closing, "closing", "up") },
	"uptimeSeconds":       func(c *router.ConnectionInfo) any { return c.UptimeSeconds },
	"enableProtocolTrace": func(c *router.ConnectionInfo) any { return c.Trace },
	"slowedBy":            func(c *router.ConnectionInfo) any { return orNull(c.SlowedBy) },
	"restricted":          func(c *router.ConnectionInfo) any { return c.Restricted },
	"tokenSecondsLeft": func(c *router.ConnectionInfo) any {
		if c.TokenExpires.IsZero() {
			return nil
		}
		return int64(max(time.Until(c.TokenExpires), 0) / time.Second)
	},
	"lastDlvSeconds": func(c *router.ConnectionInfo) any {
		if c.LastDelivery == 0 {
			return nil // none yet (RT S6)
		}
		return uint32((c.Now - c.LastDelivery) / 1e9)
	},
	"roundTripMicroseconds": trafficColumn(func(t *router.ConnectionTraffic) any {
		if t.RoundTrip == 0 {
			return nil
		}
		return t.RoundTrip.Microseconds()
	}),
	"sentBytesPerSecond":        trafficColumn(func(t *router.ConnectionTraffic) any { return t.SendRate }),
	"receivedBytesPerSecond":    trafficColumn(func(t *router.ConnectionTraffic) any { return t.ReceiveRate }),
	"queueingDelayMicroseconds": trafficColumn(func(t *router.ConnectionTraffic) any { return t.QueueingDelay.Microseconds() }),
	"saturated":                 trafficColumn(func(t *router.ConnectionTraffic) any { return t.Saturated }),
	"usedBy":                    usedBy,
	"compression":               trafficColumn(func(t *router.ConnectionTraffic) any { return t.Compression }),
	"wireBytes":                 trafficColumn(func(t *router.ConnectionTraffic) any { return t.Sent + t.Received }),
	"uncompressedBytes":         trafficColumn(func(t *router.ConnectionTraffic) any { return t.Sent + t.Received + t.Saved }),
}

// trafficColumn returns a column that is null unless the peer is a router.
func trafficColumn(value func(*router.ConnectionTraffic) any) func(*router.ConnectionInfo) any {
	return func(c *router.ConnectionInfo) any {
		if c.Traffic == nil {
			return nil
		}
		return value(c.Traffic)
	}
}

// usedBy is null in a row that a tenant can read, because it may name the clients of others.
func usedBy(c *router.ConnectionInfo) any {
	if c.Traffic == nil || !c.Traffic.Saturated || c.Tenant != "" {
		return nil
	}
	list := amqp.List{}
	for _, s := range c.Traffic.Shares {
		list = append(list, amqp.Map{
			{Key: "address", Value: orNull(s.Address)}, {Key: "bytesPerSecond", Value: s.Rate}, {Key: "limited", Value: s.Limited},
			{Key: "container", Value: orNull(s.Container)}, {Key: "user", Value: orNull(s.User)}, {Key: "host", Value: orNull(s.Host)},
		})
	}
	return list
}

func directionName(incoming bool) string { return either(incoming, "in", "out") }

// either returns a if first is true, and b otherwise.
func either(first bool, a, b string) string {
	if first {
		return a
	}
	return b
}

// openProperties converts the peer's open properties for a reply: symbol keys and values become strings, and other values are
// unchanged (MG 7.10).
func openProperties(m amqp.Map) amqp.Map {
	shown := make(amqp.Map, 0, len(m))
	for _, e := range m {
		key, ok := keyText(e.Key)
		if !ok {
			continue // not allowed in open properties: keys are symbols
		}
		value := e.Value
		if symbol, ok := value.(amqp.Symbol); ok {
			value = string(symbol)
		}
		shown = append(shown, amqp.MapEntry{Key: key, Value: value})
	}
	return shown
}

func connectionRows(a *Agent, _ viewer) table {
	return &snapshot[router.ConnectionInfo]{a.core.Connections(), connectionColumns}
}

// readConnection answers READ. A connection can be selected only by identity (MG 4.1).
func readConnection(a *Agent, k *entityKind, req *Request) (any, error) {
	if !req.has("identity") {
		return nil, badRequest("Name not supported. Identity required")
	}
	return coreRead(a, k, req)
}

// updateConnection answers UPDATE, which closes a connection or switches its protocol trace (MG 7.10).
func updateConnection(a *Agent, k *entityKind, req *Request) (any, error) {
	body, isMap := req.Body.(amqp.Map)
	admin, hasAdmin := body.Get("adminStatus")
	trace, hasTrace := body.Get("enableProtocolTrace")
	id, err := strconv.ParseUint(req.text("identity"), 10, 64)
	if !isMap || (!hasAdmin && !hasTrace) || err != nil {
		return nil, badRequest("Bad Request")
	}
	rows := a.core.Connections(id)
	if len(rows) == 0 {
		return nil, badRequest("Bad Request")
	}
	found := &rows[0]
	if hasAdmin {
		if !req.requester.CloseConnections {
			return nil, errNotPermitted
		}
		switch scalarText(admin) {
		case "enabled": // no change
		case "deleted":
			if err := a.core.KillConnection(id, req.From.Connection); err != nil {
				return nil, coreError(err)
			}
			found.Closing = true
		default:
			return nil, badRequest("Bad Request")
		}
	}
	if hasTrace {
		on, _ := trace.(bool) // anything but a boolean reads as false
		if err := a.core.SetTrace(id, on); err != nil && !found.Closing {
			return nil, coreError(err)
		}
		found.Trace = on
	}
	return columnMap(k, &snapshot[router.ConnectionInfo]{rows, connectionColumns}, 0), nil
}

// errNotPermitted refuses a requester that lacks a specific permission (MG 9).
var errNotPermitted = &statusError{statusForbidden, "You are not allowed to perform this operation."}

// coreError converts an error from the router to an error reply.
func coreError(err error) *statusError {
	switch {
	case errors.Is(err, router.ErrNotFound):
		return notFound("Not Found")
	case errors.Is(err, router.ErrForbidden):
		return errForbidden
	}
	return badRequest("%s", oneLine(err))
}
