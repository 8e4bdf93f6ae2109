package management

import (
	"fmt"
	"slices"

	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/safetext"
)

// A start or a new leader applies a setting that drops stored messages only if the operator has edited its section.

// lossOf returns the setting by which the definition d would drop messages that q holds, and how. Both are "" if there is none.
func lossOf(d *queue.Definition, q *broker.QueueInfo) (setting, effect string) {
	switch {
	case d.Ring && ((d.MaxCount > 0 && q.Count > d.MaxCount) || (d.MaxSize > 0 && q.Size > d.MaxSize)):
		return "limit", "drops the oldest messages"
	case d.LastValueKey != "" && d.LastValueKey != q.Definition.LastValueKey && q.Count > 1:
		return "lastValueKey", "keeps only the newest message of each value"
	}
	return "", ""
}

// shortensExpiry reports whether the definition d would delete the subscriptions of a stored topic sooner. It does not matter whether they
// have messages now, because they collect more while their consumers are away.
func shortensExpiry(d, stored *queue.Definition) bool {
	is, was := d.Topic.ExpirySeconds, stored.Topic.ExpirySeconds
	return stored.Topic.Enabled && is > 0 && (was == 0 || is < was)
}

// withStoredExpiry returns a copy of a topic's section that keeps the stored subscriptionExpirySeconds, and warns about it.
func (a *Agent) withStoredExpiry(e *config.Entity, stored *queue.Definition) *config.Entity {
	const attribute = "subscriptionExpirySeconds"
	restore := safetext.NewCommand("qdmanage", "update", "--type", "topic").Option("--identity", e.Str("broker")+"/"+stored.Name).
		Words(fmt.Sprint(attribute, "=", e.Int(attribute)))
	a.warnAboutDifference(e, fmt.Sprintf("%s is %d in the store and %d in the file", attribute, stored.Topic.ExpirySeconds, e.Int(attribute)),
		"This setting is kept, because the file would delete unused subscriptions sooner. To use the file's value, run "+restore.String())
	return withAttribute(e, attribute, stored.Topic.ExpirySeconds)
}

// inheritedAttributes are the attributes of a broker that supply defaults to its queues and topics.
var inheritedAttributes = [...]string{"defaultQueueLimit", "defaultFlowStopThreshold", "defaultFlowResumeThreshold"}

// brokerDefaults has the values of inheritedAttributes. It is stored, so their order is fixed.
type brokerDefaults [len(inheritedAttributes)]int64

func defaultsOf(owner *config.Entity) (defaults brokerDefaults) {
	for i, name := range inheritedAttributes {
		defaults[i] = owner.Int(name)
	}
	return defaults
}

func builtInDefaults() (defaults brokerDefaults) {
	for i, name := range inheritedAttributes {
		defaults[i] = config.TypeByName("broker").Attribute(name).Default.(int64)
	}
	return defaults
}

// formerDefinitions returns the definitions that a section has had under the recorded defaults. owner is the section of its broker.
func (r *appliedSections) formerDefinitions(e, owner *config.Entity) (list []*queue.Definition) {
	for _, former := range r.Defaults {
		for i, name := range inheritedAttributes {
			owner = withAttribute(owner, name, former[i])
		}
		if d, err := definitionAt(e, owner); err == nil {
			list = append(list, d)
		}
	}
	return list
}

// inheritsItsChange reports whether a section is as it was when it was applied, apart from the defaults that it takes from its broker.
func (r *appliedSections) inheritsItsChange(e, owner *config.Entity) bool {
	return slices.ContainsFunc(r.formerDefinitions(e, owner), func(d *queue.Definition) bool { return digestOf(*d) == r.Digests[d.Name] })
}

// wasSuperseded reports whether a section has failed under any defaults of its broker b, and a request may have changed its queue q since.
func (r *appliedSections) wasSuperseded(b *broker.Broker, e, owner *config.Entity, q *broker.QueueInfo) bool {
	return r.Failed[e.Str("name")] != "" && slices.ContainsFunc(r.formerDefinitions(e, owner), func(d *queue.Definition) bool {
		_, superseded := r.failureOf(b, d, q)
		return superseded
	})
}
