package server

import (
	"fmt"

	"qdrouter/config"
	"qdrouter/router"
)

// notForBrokers are the attributes that cannot apply to a listener of role broker.
var notForBrokers = []struct{ name, why string }{
	{"cost", "it applies between routers"},
	{"managers", "the broker has no management agent"},
	{"stripAnnotations", "the broker does not add or remove router annotations"},
	{"messageLoggingComponents", "the broker does not log messages"},
	{"healthz", "it needs an HTTP listener"},
	{"metrics", "it needs an HTTP listener"},
	{"websockets", "it needs an HTTP listener"},
}

// amqpOnly are the listener attributes that apply to AMQP connections and not to HTTP requests.
var amqpOnly = []string{
	"maxFrameSize", "maxSessions", "maxSessionFrames", "idleTimeoutSeconds", "linkCapacity", "failoverUrls", "openProperties",
	"messageLoggingComponents", "uniqueClientIds", "rejectUndelivered", "streamMessages",
}

// unusedAttributes returns a warning for each attribute of a listener or connector that has no effect. There is none
// for a value that describes what happens anyway, such as cost: 1 or metrics: no.
func unusedAttributes(e *config.Entity) (warnings []string) {
	warn := func(condition bool, attr, reason string) {
		if condition && e.IsGiven(attr) {
			warnings = append(warnings, fmt.Sprintf("attribute '%s' has no effect %s", attr, reason))
		}
	}
	role := e.Str("role")
	onRole := "on connections of role " + role
	warn(e.Type.Name == "listener" && !servesApplications(e) && e.Bool("rejectUndelivered"), "rejectUndelivered", onRole)
	warn(e.Type.Name == "listener" && !servesApplications(e) && !e.Bool("allowUserIdProxy"), "allowUserIdProxy", onRole+": their peers may relay user ids")
	mayHoldStreams := role == "normal" || role == "route-container"
	warn(e.Type.Name == "listener" && !mayHoldStreams && e.Bool("streamMessages"), "streamMessages", onRole)
	warn(role != "inter-router" && role != "edge" && e.Bool("refuseCompression"), "refuseCompression", onRole)
	warn(!isHTTP(e) || !e.Bool("websockets"), "allowedOrigins", "on a listener without WebSockets: it needs http: yes")
	if role == "broker" {
		for _, attr := range notForBrokers {
			warn(true, attr.name, "on a listener of role broker: "+attr.why)
		}
		return warnings
	}
	for _, word := range router.UnknownMessageComponents(e.Str("messageLoggingComponents")) {
		warn(true, "messageLoggingComponents", "for '"+word+"': there is no such message component")
	}
	betweenRouters := role == "inter-router" || role == "edge"
	warn(role != "inter-router" && e.Int("cost") != 1, "cost", onRole+": it applies to role inter-router")
	warn(betweenRouters && e.Str("stripAnnotations") != "no", "stripAnnotations", onRole+": routers need the annotations")
	warn(role == "inter-router" || (role == "edge" && e.Type.Name == "connector"), "policyVhost", onRole+": policy does not apply to them")

	if e.Type.Name == "connector" {
		warn(e.Bool("allowRedirect"), "allowRedirect", "in this release: a connector does not follow redirects")
		warn(e.Bool("verifyHostname") && e.Str("sslProfile") == "", "verifyHostname", "without an sslProfile: the connector does not use TLS")
		warn(e.Str("saslPassword") == "" && e.Str("saslTokenFile") == "", "saslUsername", "without saslPassword")
		warn(e.Str("saslUsername") == "", "saslPassword", "without saslUsername")
		return warnings
	}
	warn(role == "inter-router" && e.Bool("multiTenant"), "multiTenant", onRole)
	warn(role != "normal" && e.Bool("uniqueClientIds"), "uniqueClientIds", onRole)
	warn(role == "inter-router" && e.Bool("console"), "console", "on a listener of role inter-router: no user can log in")
	warn(true, "broker", "on a listener of role "+role+": it needs role broker")
	for _, attr := range []string{"healthz", "metrics", "websockets"} {
		warn(!isHTTP(e) && e.Bool(attr), attr, "without http: yes")
	}
	for _, attr := range amqpOnly {
		warn(isHTTP(e) && !e.Bool("websockets") && !e.Bool("console"), attr, "on an HTTP listener with websockets: no")
	}
	return warnings
}
