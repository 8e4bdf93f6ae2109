package queuelink

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

// A Kind says what a directory record states.
type Kind byte

// The kinds of records. "The host" is the broker in [Record.Host].
const (
	Online   Kind = 'h' // the host accepts links; the record has no name
	Live     Kind = 'q' // the host has the queue
	Draining Kind = 'd' // the host has the queue for consumers only
	Standby  Kind = 's' // the host has a replica of the queue, which clients cannot use
	Template Kind = 't' // the host creates queues for the names that match this prefix
	External Kind = 'x' // something other than an embedded queue also serves the name; the record has no host

	// A router that does not know the following kinds ignores them, and treats a topic as a queue.
	Topic         Kind = 'o' // the host's queue of this name is a topic
	TopicTemplate Kind = 'p' // the host's template with this prefix creates topics
	Temporaries   Kind = 'm' // the host is online and creates temporary queues and topics; the record has no name

	// Routers that exchange no lists of names ignore the following kinds.
	Serves   Kind = 'v' // the host serves the list of names that the record's name identifies
	Capable  Kind = 'r' // the interior router exchanges lists; the host has no broker, and the record no name
	Starting Kind = 'a' // the host has started, and waits for the sites with its replicas; the record has no name

	// NeedsWaypoint means that a router uses the queue's waypoint, or without a name that of every
	// queue. The record has no host.
	NeedsWaypoint Kind = 'n'

	TopicClaim    Kind = 'u' // the host claims the messages published to its topic of this name
	TemplateClaim Kind = 'w' // the host claims the messages published to the topics of its template with this prefix

	// The following kinds are about the brokers of edge routers (QUEUE 2.15).
	Site             Kind = 'i' // the host is at an edge router, and reports its durable subscriptions; the record has no name
	SiteSubscription Kind = 'y' // the host has a durable subscription with this SubscriptionKey

	// The following kinds describe the queues of external brokers (QUEUE 12.2). Only ExternalShard
	// has a host.
	ExternalOut    Kind = 'b' // an autolink gives the name's senders private links, whenever its broker is connected
	ExternalIn     Kind = 'c' // as ExternalOut, for the name's receivers
	ExternalShard  Kind = 'f' // the host accepts per-client links for the name now
	SharedOut      Kind = 'j' // the senders have another destination too, and so must use the waypoint
	SharedIn       Kind = 'e' // the receivers have another source too
	DispatchRouter Kind = 'k' // an interior router is Qpid Dispatch, which passes no per-client links; the record has no name
	BrokerPath     Kind = 'g' // a router may pass sends to an external broker (SEC 12.7); the record has no name
)

// OfExternal reports whether a record of kind k is about the queues of external brokers.
func (k Kind) OfExternal() bool {
	return k == ExternalOut || k == ExternalIn || k == ExternalShard || k == SharedOut || k == SharedIn || k == DispatchRouter || k == BrokerPath
}

// OfSite reports whether only the broker of an edge router has records of kind k.
func (k Kind) OfSite() bool { return k == Site || k == SiteSubscription }

// OfTemplate reports whether the name in a record of kind k is a template's prefix.
func (k Kind) OfTemplate() bool { return k == Template || k == TopicTemplate || k == TemplateClaim }

// Qualifies reports whether a record of kind k changes the meaning of another record, and so must
// be sent first.
func (k Kind) Qualifies() bool {
	return k == Topic || k == TopicTemplate || k == TopicClaim || k == TemplateClaim || k == Serves || k == Site || k == SharedOut || k == SharedIn
}

// OfHost reports whether a record of kind k has no name, and is valid only while its [Record.Host]
// is online.
func (k Kind) OfHost() bool { return k == Online || k == Temporaries || k == Capable }

// A Record is one fact about a broker, queue or topic, such as "this broker hosts that queue".
// Routers flood it through the network as the text of a mobile address.
type Record struct {
	Kind Kind
	Host Host
	Name string
}

// AnySubscription is the name in the [SiteSubscription] record of a host that has too many durable
// subscriptions to report them all.
const AnySubscription = "any"

const subscriptionKeyLength = 16

// SubscriptionKey returns the name in the record of a durable subscription. client is "" for a
// global subscription. The key omits the tenant, which a router on the path may add or drop.
func SubscriptionKey(client, name string) string {
	digest := sha256.Sum256([]byte(client + "\x00" + name))
	return hex.EncodeToString(digest[:subscriptionKeyLength/2])
}

const recordPrefix = "$queues/"

// String encodes the record as the text of a mobile address, which every router floods.
func (r Record) String() string {
	return recordPrefix + string(r.Kind) + "/" + string(r.Host) + "/" + r.Name
}

// ParseRecord decodes the result of [Record.String].
func ParseRecord(s string) (r Record, ok bool) {
	rest, ok := strings.CutPrefix(s, recordPrefix)
	if !ok || len(rest) < 2 || rest[1] != '/' {
		return r, false
	}
	host, name, ok := strings.Cut(rest[2:], "/")
	r = Record{Kind(rest[0]), Host(host), name}
	switch r.Kind {
	case Online, Temporaries, Capable, Starting, Site:
		return r, ok && host != "" && name == ""
	case SiteSubscription:
		return r, host != "" && (name == AnySubscription || len(name) == subscriptionKeyLength)
	case NeedsWaypoint:
		return r, ok && host == ""
	case DispatchRouter, BrokerPath:
		return r, ok && host == "" && name == ""
	case ExternalShard:
		return r, r.Host.IsExternal() && name != ""
	case External, ExternalOut, ExternalIn, SharedOut, SharedIn:
		return r, host == "" && name != ""
	case Live, Draining, Standby, Template, Topic, TopicTemplate, Serves, TopicClaim, TemplateClaim:
		return r, host != "" && name != ""
	}
	return r, false
}

// NeedsRoute reports whether a record counts only while its router can be reached.
func (k Kind) NeedsRoute() bool { return k == Online || k == Starting || k == ExternalShard }

// IsRecord reports whether an address is in the name space of records, well formed or not.
func IsRecord(address string) bool { return strings.HasPrefix(address, recordPrefix) }
