// Package compare finds the faults that no router can see alone: routers that disagree about an
// address, copied stores, wrong clocks, routers that split a broker's durable subscriptions, and members of a
// cluster that admit different clients (MG 18).
//
// qdstat and the web console query the routers in their own ways, and pass the answers to this
// package, so that both reach the same conclusions in the same words. Both also ask it which routers
// are missing from a comparison only for lack of rights.
package compare

import (
	"errors"
	"fmt"
	"strings"

	"qdrouter/internal/problem"
	"qdrouter/management/client"
)

// A Finding is the result of a comparison. A critical one makes qdstat --doctor fail.
type Finding struct {
	Kind     Kind
	Severity problem.Severity
	Router   string // the router to inspect first
	Address  string // the affected address, prefix or pattern; "" = none
	Text     string // one sentence without a full stop
}

// A Kind names a class of findings. No kind of a router's problems has the same name.
type Kind string

// The kinds of findings.
const (
	AddressDiffers     Kind = "address-differs"
	AutoLinkMissing    Kind = "autolink-missing"
	ClockDiffers       Kind = "clock-differs"
	RouteBypassed      Kind = "link-route-bypassed"
	SharedName         Kind = "forward-shards"
	StoreCopied        Kind = "store-copied"
	SubscriptionsSplit Kind = "subscriptions-split"
	PolicyDiffers      Kind = "policy-differs"
	UsersDiffer        Kind = "users-differ"
)

var remedies = map[Kind]string{
	AddressDiffers:  "give every router the same address sections; a changed waypoint applies to the links that attach afterwards",
	AutoLinkMissing: "restore the router that has that autoLink, if any, or else add it",
	ClockDiffers:    "synchronize its clock, on which certificates, tokens and the absolute times of messages depend",
	RouteBypassed:   "add that linkRoute, and let the client attach again",
	SharedName:      "give each site's queues and topics their own names",
	StoreCopied:     "at the copy, stop the clients and remove the original's queues and topics with qdmanage delete; then back it up with qdcluster --backup, and restore it with qdcluster store --restore",
	SubscriptionsSplit: "give both connectors the containerId that has the durable subscriptions. " +
		"If both ids have some, first let the subscribers of the other id empty theirs and unsubscribe",
	PolicyDiffers: "give every member the same policy and vhost sections",
	UsersDiffer:   "give every member the same users file",
}

// Remedy returns advice without names, which is safe to paste beside a command.
func (k Kind) Remedy() string { return remedies[k] }

func (k Kind) finding(severity problem.Severity, router, address, format string, args ...any) Finding {
	return Finding{k, severity, router, address, fmt.Sprintf(format, args...)}
}

// entitiesOf returns the rows of a table, which may be nil, as maps from attribute to value.
func entitiesOf(t *client.Table) (entities []client.Map) {
	if t == nil {
		return nil
	}
	for values := range t.All() {
		entity := make(client.Map, len(values))
		for i, value := range values {
			entity[i] = client.Entry{Key: t.Names[i], Value: value}
		}
		entities = append(entities, entity)
	}
	return entities
}

// IsForbidden reports whether err is a refusal for lack of rights, which is no fault of the router.
// The client reports a link's error condition only as text.
func IsForbidden(err error) bool {
	if refused, ok := errors.AsType[*client.StatusError](err); ok {
		return refused.Status == client.StatusForbidden
	}
	return strings.Contains(err.Error(), "amqp:unauthorized-access")
}
