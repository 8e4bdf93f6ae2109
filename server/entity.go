package server

import (
	"maps"
	"math"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/internal/bearer"
	"qdrouter/internal/clientrule"
	"qdrouter/router"
	"qdrouter/security"
)

// defaultHandshakeTimeout bounds the time from accept to the peer's open if initialHandshakeTimeoutSeconds is not set (CFG L11).
const defaultHandshakeTimeout = 60 * time.Second

// Bounds on the attributes of listeners and connectors (CFG 3.2).
const (
	minFrameSize    = 512
	maxSessions     = 32768
	maxLinkCapacity = math.MaxInt32 // many clients read a larger credit as none
	maxCost         = math.MaxInt32 // the cost is sent as an AMQP int (RT E2)
)

// brokerFrameSize is the default maxFrameSize of a listener of role broker.
const brokerFrameSize = 64 << 10

// containerFrameSize is the default maxFrameSize of role route-container. With less than its own, Artemis answers a drain in the middle of a
// message, and stalls.
const containerFrameSize = 128 << 10

// hostPort formats an entity's address for log lines.
func hostPort(e *config.Entity) string { return e.Str("host") + ":" + e.Str("port") }

// connOptions returns the connection options from the attributes that listeners and connectors share.
func connOptions(e *config.Entity) router.ConnOptions {
	role, _ := router.ParseRole(e.Str("role"))
	o := router.ConnOptions{
		Role:             role,
		Name:             e.Str("name"),
		MaxFrameSize:     max(clampUint32(e.Int("maxFrameSize")), minFrameSize),
		MaxSessions:      clampUint32(e.Int("maxSessions")),
		MaxSessionFrames: clampUint32(e.Int("maxSessionFrames")),
		IdleTimeout:      time.Duration(clampUint32(e.Int("idleTimeoutSeconds"))) * time.Second,
		LinkCapacity:     min(clampUint32(e.Int("linkCapacity")), maxLinkCapacity),
		Cost:             min(max(clampUint32(e.Int("cost")), 1), maxCost),
		OpenProperties:   openProperties(e.Map("openProperties")),
		MessageLog:       e.Str("messageLoggingComponents"),
		PolicyVhost:      e.Str("policyVhost"),
		Protocol:         "amqp",
	}
	if e.Str("role") == "broker" && !e.IsGiven("maxFrameSize") {
		o.MaxFrameSize = brokerFrameSize
	} else if role == router.RoleRouteContainer && !e.IsGiven("maxFrameSize") && o.MaxSessionFrames == 0 {
		o.MaxFrameSize = containerFrameSize
	}
	if o.MaxSessions == 0 || o.MaxSessions > maxSessions {
		o.MaxSessions = maxSessions
	}
	if !role.OfRouters() {
		strip := e.Str("stripAnnotations")
		o.StripIn = strip == "in" || strip == "both"
		o.StripOut = strip == "out" || strip == "both"
	}
	return o
}

// listenerOptions returns the options for a listener's connections. It fails if failoverUrls is invalid.
func listenerOptions(e *config.Entity) (router.ConnOptions, error) {
	o := connOptions(e)
	o.Incoming = true
	o.Listener = hostPort(e)
	o.StreamMessages = e.Bool("streamMessages")
	o.RefuseCompression = e.Bool("refuseCompression")
	o.MultiTenant = e.Bool("multiTenant")
	o.UniqueClientIDs = e.Bool("uniqueClientIds") && o.Role == router.RoleNormal
	o.Undelivered = undeliveredOf(e)
	o.PolicyVhost = e.Str("policyVhost")
	if urls := e.Str("failoverUrls"); urls != "" {
		list, err := failoverList(urls)
		if err != nil {
			return o, err
		}
		o.Failover = list
	}
	return o, nil
}

// servesApplications reports whether a listener's role says that its peers are applications.
func servesApplications(listener *config.Entity) bool {
	return listener.Str("role") == "normal" || listener.Str("role") == "broker"
}

// undeliveredOf returns a listener's setting rejectUndelivered.
func undeliveredOf(listener *config.Entity) clientrule.Undelivered {
	switch {
	case !servesApplications(listener):
	case !listener.Has("rejectUndelivered"):
		return clientrule.RejectUnlessReported
	case listener.Bool("rejectUndelivered"):
		return clientrule.RejectForAll
	}
	return clientrule.RejectForNone
}

// handshakeTimeout returns the time allowed from accept to the peer's open (CFG L11, L13).
func handshakeTimeout(e *config.Entity) time.Duration {
	if s := e.Int("initialHandshakeTimeoutSeconds"); s > 0 {
		return time.Duration(clampUint32(s)) * time.Second
	}
	return defaultHandshakeTimeout
}

// listenerSecurity returns a listener's effective settings for logins and TLS. It requires a login if any
// of the SASL configurations sets one up.
func listenerSecurity(e *config.Entity, sasl ...*security.SASL) security.ListenerSettings {
	l := security.ListenerSettings{
		SASLMechanisms:    e.Str("saslMechanisms"),
		RequireEncryption: e.Bool("requireEncryption"),
		RequireSSL:        e.Bool("requireSsl"),
		SSLProfile:        e.Str("sslProfile"),
		SASLPlugin:        e.Str("saslPlugin"),
		TokenIssuer:       e.Str("tokenIssuer"),
		HTTP:              isHTTP(e),
	}
	l.AuthenticatePeer = e.RequiresLogin(slices.ContainsFunc(sasl, func(s *security.SASL) bool { return s != nil && s.SetsUpPasswords(l) }))
	l.LoginIsImplied = l.AuthenticatePeer && !e.IsGiven("authenticatePeer")
	return l
}

// isExposedConnector reports whether others can read a connector's connection. isRemote says that its
// socket leads to another machine. A proxy can read the connection wherever it runs.
func isExposedConnector(e *config.Entity, isRemote bool) bool {
	return e.Str("sslProfile") == "" && (isRemote || e.Str("proxy") != "")
}

// connectorSecurity returns a connector's SASL settings for the given password, and its token, which may be nil.
func connectorSecurity(e *config.Entity, password string, token *bearer.Source) security.ConnectorSettings {
	c := security.ConnectorSettings{SASLMechanisms: e.Str("saslMechanisms"), Password: password, TLS: e.Str("sslProfile") != ""}
	if token != nil {
		c.Token = token.Initial
	}
	if password != "" || token != nil { // both are needed (CFG M11)
		c.Username = e.Str("saslUsername")
	}
	return c
}

// isHTTP reports whether a listener speaks HTTP, as opposed to plain AMQP (CFG 3.2).
func isHTTP(e *config.Entity) bool {
	return e.Bool("http") || e.Bool("console") || e.Str("httpRootDir") != ""
}

// listenerCannotListen returns why a listener must not listen, or "" if it may.
func listenerCannotListen(settings security.ListenerSettings, sasl *security.SASL) string {
	if settings.HTTP { // health checks and metrics need no login (CFG H10)
		return ""
	}
	return sasl.Lacking(settings)
}

// listenerRefusal returns why a listener would refuse every connection, or "" if it would not.
func listenerRefusal(settings security.ListenerSettings, sasl *security.SASL) string {
	if !settings.HTTP {
		return sasl.Refusal(settings)
	}
	if settings.RequireSSL && settings.SSLProfile == "" {
		return "TLS is required, but the listener has no sslProfile"
	}
	return ""
}

// openProperties converts the JSON values of the openProperties attribute to an AMQP map with sorted symbol keys (CFG L8).
func openProperties(props map[string]any) amqp.Map {
	var m amqp.Map
	for _, key := range slices.Sorted(maps.Keys(props)) {
		m = append(m, amqp.MapEntry{Key: amqp.Symbol(key), Value: fromJSON(props[key])})
	}
	return m
}

// fromJSON converts a JSON value to an AMQP value, recursively. Map keys are sorted, and an integer that fits becomes an int32.
func fromJSON(v any) any {
	switch v := v.(type) {
	case map[string]any:
		m := amqp.Map{}
		for _, key := range slices.Sorted(maps.Keys(v)) {
			m = append(m, amqp.MapEntry{Key: key, Value: fromJSON(v[key])})
		}
		return m
	case []any:
		list := amqp.List{}
		for _, item := range v {
			list = append(list, fromJSON(item))
		}
		return list
	case int64:
		if v >= math.MinInt32 && v <= math.MaxInt32 {
			return int32(v)
		}
		return v
	default: // string, float64, bool, nil
		return v
	}
}

// clampUint32 limits an integer attribute to the range of a uint32.
func clampUint32(n int64) uint32 { return uint32(min(max(n, 0), math.MaxUint32)) }
