package broker

import (
	"cmp"
	"errors"
	"fmt"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/problem"
)

// This file contains the compatibility code for earlier releases, which may run in the same cluster
// during a rolling upgrade, or may have written the store. Release 0.2.0 reads the stored formats
// up to version 3, and release 0.3.0 up to 4.

// A versionedStore is shared with cluster members that may run an older release.
type versionedStore interface {
	RequireVersion(version int, feature string) error
	RequiredVersion() int // the lowest format version that every member must support
}

// requireFormat returns an error that names the feature if a cluster member does not support that
// version of the stored formats. Without a cluster it returns nil. Call it before using a feature
// that needs the version.
func (k *core) requireFormat(version int, feature string) *amqp.Error {
	s, ok := k.store.(versionedStore)
	if !ok {
		return nil
	}
	if err := s.RequireVersion(version, feature); err != nil {
		return &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: err.Error()}
	}
	return nil
}

// requireFormatOf returns an error if a durable queue, topic or template has a setting that a
// cluster member does not support; see requireFormat.
func (k *core) requireFormatOf(d *queue.Definition) *amqp.Error {
	if !d.Durable { // the other members never see a transient queue
		return nil
	}
	version := d.Version()
	for _, s := range []struct {
		version   int
		attribute string
		used      bool
	}{
		{3, "defaultTtl", d.DefaultTTL != 0}, {3, "maxTtl", d.MaxTTL != 0}, {3, "redeliveryDelay", d.Backoff != queue.Backoff{}},
		{3, "persistAll", d.PersistAll}, {3, "singleActiveConsumer", d.SingleActiveConsumer},
		{4, "ackTimeout", d.AckTimeout != 0}, {4, "lastValueKey", d.LastValueKey != ""},
		{4, "redeliveryDelayMultiplier with a fraction", d.BackoffMillionths != 0},
		{5, "countReleases", d.CountReleases != queue.CountIfDeadLettered}, {5, "forwardTo", d.Forward.To != ""},
	} {
		if s.used && s.version == version {
			return k.requireFormat(version, fmt.Sprintf("the queue setting %s", s.attribute))
		}
	}
	if version > 3 {
		return k.requireFormat(version, fmt.Sprintf("the definition of %q", d.Name))
	}
	return nil
}

// targetCheck returns a function that refuses a definition which makes a topic a dead-letter or
// expiry address, unless all cluster members support that. An older leader would drop the dead
// letters. Call the function for each definition before the definition takes effect. It scans the
// existing queues at most once.
func (k *core) targetCheck() func(*queue.Definition) *amqp.Error {
	var targets map[string]bool
	addTargets := func(d *queue.Definition) {
		for _, target := range []string{d.DeadLetterAddress, d.ExpiryAddress} {
			if d.Durable && target != "" {
				targets[address.Plain(target)] = true
			}
		}
	}
	return func(d *queue.Definition) *amqp.Error {
		if s, clustered := k.store.(versionedStore); !clustered || s.RequiredVersion() >= 4 {
			return nil
		}
		was, needs := &queue.Definition{}, false
		if n := k.nodes[d.Name]; n != nil {
			was = n.q.Definition
		} else if d.Topic.Enabled {
			if targets == nil {
				targets = map[string]bool{}
				for _, n := range k.nodes {
					addTargets(n.q.Definition)
				}
			}
			needs = targets[address.Plain(d.Name)]
		}
		for _, target := range []string{d.DeadLetterAddress, d.ExpiryAddress} {
			needs = needs || (d.Durable && target != "" && target != was.DeadLetterAddress && target != was.ExpiryAddress && k.isTopicName(target))
		}
		if targets != nil {
			addTargets(d)
		}
		if !needs {
			return nil
		}
		return k.requireFormat(4, "a topic as deadLetterAddress or expiryAddress")
	}
}

// isTopicName reports whether a configured address is a topic, or would be created as one.
func (k *core) isTopicName(text string) bool {
	if n := k.lookupConfigured(text); n != nil {
		return n.topic != nil
	}
	t, ok := k.templates.Match(address.Plain(text))
	return ok && t.Definition.Topic.Enabled
}

// CheckSettings returns why the broker's cluster cannot have a queue with this definition yet, or
// nil.
func (b *Broker) CheckSettings(d *queue.Definition) error {
	k := b.lock()
	defer k.unlock()
	if e := cmp.Or(k.requireFormatOf(d), k.targetCheck()(d)); e != nil {
		return errors.New(e.Description)
	}
	return nil
}

// checkHandover drops the messages of a temporary queue or non-durable subscription that were
// restored from a previous leader or process, if lapsed is set. lapsed means that the client has
// since been served by a broker of release 0.2.0 or earlier, which does not update the stored copy
// of these messages. The client may have processed them, and no longer reports having them.
func (b *binding) checkHandover(k *core, lapsed bool) {
	dropped := 0
	for seq := range b.n.q.Waiting(0) {
		if !lapsed || seq > b.handedOver {
			break
		}
		b.n.removeMessage(k, seq, false, queue.Purged)
		dropped++
	}
	b.handedOver = 0
	if dropped > 0 {
		k.logIncident(nil, problem.MessagesLost, problem.Info, "a temporary queue or non-durable subscription drops the messages of a handover (count: %d): "+
			"an earlier release has served its client since", dropped)
	}
}

// logShadowed logs the queues that no client can reach, because a release up to 0.2.0 has stored a
// second queue under another spelling of the same address.
func (k *core) logShadowed() {
	for _, q := range k.state.All() {
		name := q.Definition.Name
		if n, reached := k.nodes[name], k.lookup(address.NameOf(name)); n != nil && n.subscription == nil && reached != n {
			k.opts.Logf("no client can reach %q, because its address leads to %q: move its messages or those of its subscriptions, and delete it",
				name, reached.q.Definition.Name)
		}
	}
}
