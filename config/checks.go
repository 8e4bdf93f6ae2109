package config

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"unicode"

	"qdrouter/internal/base/safetext"
)

// minimums holds the smallest legal value of integer attributes, by type and name (CFG B24). Attributes that are not listed have no
// minimum or are checked elsewhere: phases and priorities (CFG D1 to D5), and vhost limits (CFG 7.1).
var minimums = map[string]map[string]int64{
	"router": {
		"helloIntervalSeconds":  1,
		"helloMaxAgeSeconds":    1,
		"raIntervalSeconds":     1,
		"raIntervalFluxSeconds": 1,
		"remoteLsMaxAgeSeconds": 1,
		"workerThreads":         1,
	},
	"listener": {
		"cost":                           1,
		"maxFrameSize":                   0,
		"maxSessions":                    0,
		"maxSessionFrames":               0,
		"idleTimeoutSeconds":             0,
		"initialHandshakeTimeoutSeconds": 0,
		"linkCapacity":                   0,
	},
	"connector": {
		"cost":               1,
		"maxFrameSize":       0,
		"maxSessions":        0,
		"maxSessionFrames":   0,
		"idleTimeoutSeconds": 0,
		"linkCapacity":       0,
	},
	"broker": {
		"defaultQueueLimit": 0, "defaultFlowStopThreshold": 0, "defaultFlowResumeThreshold": 0,
		"maxMemory": 0, "maxMemoryPerUser": 0, "maxQueues": 0, "maxQueuesPerUser": 0,
		"maxMemoryPerTenant": 0, "maxQueuesPerTenant": 0, "maxDiskPerUser": 0, "maxDiskPerTenant": 0, "maxDeliveryDelay": 0,
	},
	"brokerCluster":     {"size": 1, "routerPort": 1, "electionTimeout": 50, "watchdogInterval": 1},
	"queue":             queueMinimums,
	"replicationSource": {"maxSize": 0},
	"replicationBridge": {"ack": 1},
	"queueTemplate":     templateMinimums(),
	"topic":             topicMinimums(),
	"topicTemplate":     topicMinimums("maxTopics"),
	"console":           {"wsport": 0},
	"reconnect":         {"perSecond": 1},
	"policy":            {"maxMessageSize": 0},
	"tracing":           {"share": 1},
	"version":           {"serial": 1},
}

var queueMinimums = map[string]int64{
	"maxCount": 0, "maxSize": 0, "flowStopCount": 0, "flowResumeCount": 0, "flowStopSize": 0, "flowResumeSize": 0,
	"priorities": 1, "maxDeliveryAttempts": 0, "duplicateWindow": 0, "generateQueueEvents": 0,
}

func templateMinimums() map[string]int64 {
	m := maps.Clone(queueMinimums)
	m["maxQueues"] = 0
	return m
}

// maxPort is the largest TCP port.
const maxPort = 65535

// checkRange returns why a value is out of range for its attribute, or "" (CFG B24, L6).
func checkRange(t *EntityType, name string, value any) string {
	if n, ok := value.(int64); ok {
		if low, ok := minimums[t.Name][name]; ok && n < low {
			return fmt.Sprintf("Invalid value for '%s': %d is below the minimum %d", name, n, low)
		}
	}
	if name == "messageMemory" {
		if _, msg := ParseOctets(value.(string)); msg != "" {
			return fmt.Sprintf("Invalid value for '%s': %s", name, msg)
		}
	}
	if name == "port" || name == "wsport" || name == "routerPort" {
		if n, msg := toInt(value); msg == "" && (n < 0 || n > maxPort) {
			return fmt.Sprintf("Invalid value for '%s': %d is not between 0 and %d", name, n, maxPort)
		}
	}
	return ""
}

// checkEntity checks the rules that span several attributes of one entity, and the syntax of structured values. The errors are
// *AttrError.
func checkEntity(e *Entity) []error {
	switch e.Type.Name {
	case "router":
		return checkRouterID(e)
	case "listener":
		return slices.Concat(checkOpenProperties(e), checkFailoverURLs(e, "failoverUrls"), checkAlternatives(e, "tokenIssuer", "saslPlugin"), checkBalancers(e), checkOrigins(e))
	case "connector":
		return slices.Concat(checkOpenProperties(e), checkOpenName(e, "virtualHost", "inter-router"), checkOpenName(e, "containerId", "inter-router", "edge"),
			checkAlternateURLs(e), checkAlternatives(e, "saslTokenFile", "saslPassword"), checkTokenFile(e, "saslTokenFile"), checkTunnel(e))
	case "router.config.autoLink":
		return checkAutoLinkTerms(e)
	case "tokenIssuer":
		return append(checkTokenIssuer(e), checkTokenFile(e, "fetchTokenFile")...)
	case "broker":
		return checkBroker(e)
	case "queue", "queueTemplate", "topic", "topicTemplate":
		return append(checkQueue(e), checkForwardTo(e)...)
	case "subscription":
		return append(nameSubscription(e), checkForwardTo(e)...)
	case "policy":
		if e.Int("maxConnections") < 0 {
			return []error{&AttrError{Type: e.Type, Attr: "maxConnections", Kind: "CError",
				Msg: "Configuration: maxConnections must be >= 0"}}
		}
	case "roster":
		return checkRosterSection(e)
	case "tracing":
		return checkTracing(e)
	case "sslProfile":
		if n := len(e.Str("uidFormat")); n > maxUIDFormat {
			return []error{attrErrorf(e.Type, "uidFormat", "Invalid value for 'uidFormat': %d letters, at most %d are allowed", n, maxUIDFormat)}
		}
	}
	return nil
}

func checkTracing(e *Entity) (errs []error) {
	if n := e.Int("share"); n > 100 {
		errs = append(errs, attrErrorf(e.Type, "share", "Invalid value for 'share': %d is above the maximum of 100 percent", n))
	}
	if text := e.Str("endpoint"); text != "" {
		if u, err := url.Parse(text); err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" {
			errs = append(errs, attrErrorf(e.Type, "endpoint", "Invalid value for 'endpoint': '%s' is not a URL such as http://host:4318", safetext.RedactURL(text)))
		}
	}
	return errs
}

// maxUIDFormat is the maximum length of a uidFormat (CFG S15).
const maxUIDFormat = 7

// maxOpenName is the maximum length of a connector's virtualHost and containerId, in bytes.
const maxOpenName = 255

// checkOpenName checks an attribute that a connector sends in its open, and that the given roles must not have (CFG L8a).
func checkOpenName(e *Entity, attr string, notFor ...string) []error {
	switch name, role := e.Str(attr), e.Str("role"); {
	case name != "" && slices.Contains(notFor, role):
		return []error{attrErrorf(e.Type, attr, "%s not allowed for role %s: remove it, or use role route-container for a broker", attr, role)}
	case len(name) > maxOpenName || strings.ContainsFunc(name, unicode.IsControl):
		return []error{attrErrorf(e.Type, attr, "Invalid value for '%s': it must have at most %d bytes and no control characters", attr, maxOpenName)}
	}
	return nil
}

// The keys and key prefixes that openProperties must not use (CFG L8).
var (
	reservedProperties = []string{"product", "version", "failover-server-list", "network-host", "port"}
	reservedPrefixes   = []string{"qd.", "x-opt-qd."}
)

func checkOpenProperties(e *Entity) []error {
	properties := e.Map("openProperties")
	if len(properties) == 0 {
		return nil
	}
	refuse := func(format string, args ...any) error {
		return &AttrError{Type: e.Type, Attr: "openProperties", Kind: "ValidationError", Msg: fmt.Sprintf(format, args...)}
	}
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(properties)) {
		if slices.Contains(reservedProperties, key) ||
			slices.ContainsFunc(reservedPrefixes, func(p string) bool { return strings.HasPrefix(key, p) }) {
			errs = append(errs, refuse("Reserved key '%s' not allowed in openProperties", key))
		}
	}
	if role := e.Str("role"); role == "inter-router" || role == "edge" {
		errs = append(errs, refuse("openProperties not allowed for role %s", role))
	}
	return errs
}

func checkAutoLinkTerms(e *Entity) []error {
	switch in := e.Str("direction") == "in"; {
	case e.Bool("durable") && in && e.Str("capability") != "queue": // each new link name would leave another durable subscription at a topic
		return []error{attrErrorf(e.Type, "durable",
			"durable needs 'capability: queue' with direction in: an autolink cannot resume a durable subscription. Use a link route for that")}
	case e.Str("mode") == "queue" && (e.Bool("fallback") || e.Str("capability") == "topic"):
		return []error{attrErrorf(e.Type, "mode", "'mode: queue' cannot be combined with fallback or 'capability: topic'")}
	case e.Str("inDoubt") == "reject" && (e.Bool("fallback") || e.Str("mode") == "shared"):
		return []error{attrErrorf(e.Type, "inDoubt", "'inDoubt: reject' needs private links, which fallback and 'mode: shared' exclude")}
	}
	return nil
}
