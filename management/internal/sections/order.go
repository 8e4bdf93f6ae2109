package sections

import (
	"cmp"
	"fmt"
	"slices"

	"qdrouter/address"
	"qdrouter/broker/queue"
	"qdrouter/config"
)

// A queue drops its dead letters while its dead-letter or expiry address, its target, has no queue or subscription. This file orders the
// sections of a file so that this does not happen between two of them, or because one has failed.

// An Address is a name, in its plain form, at one broker.
type Address struct{ Broker, Name string }

func nameAt(e *config.Entity, name string) Address {
	return Address{e.Str("broker"), address.Plain(name)}
}

func nameOf(e *config.Entity) Address { return nameAt(e, e.Str("name")) }

// TargetAttributes are the attributes that name targets.
var TargetAttributes = []string{"deadLetterAddress", "expiryAddress"}

// NamedTargets returns the targets in the attributes of a section of any type.
func NamedTargets(e *config.Entity) (targets []Address) {
	for _, attribute := range TargetAttributes {
		if name := e.Str(attribute); name != "" && (attribute != "deadLetterAddress" || name != queue.NoDeadLetters) {
			targets = append(targets, nameAt(e, name))
		}
	}
	return targets
}

// targetsOf returns the targets that a section of a queue or topic sets.
func targetsOf(e *config.Entity) []Address {
	if !IsQueueOrTopic(e.Type.Name) {
		return nil
	}
	return NamedTargets(e)
}

// StoredTargets returns the targets that the queue or topic of a section has now.
func StoredTargets(h Host, e *config.Entity) (targets []Address) {
	d := h.Lookup(e.Str("broker"), e.Str("name"))
	if d == nil {
		return nil
	}
	for _, name := range []string{d.NamedDeadLetterAddress(), d.ExpiryAddress} {
		if name != "" {
			targets = append(targets, nameAt(e, name))
		}
	}
	return targets
}

// Order sorts sections so that each follows its targets, and a topic's subscriptions follow it directly. Replication comes first.
func Order(sections []*config.Entity) (sorted []*config.Entity) {
	pending, subscriptions := map[Address][]*config.Entity{}, map[Address][]*config.Entity{} // the second by topic
	topicOf := map[Address]Address{}
	for _, e := range sections {
		switch name, topic := nameOf(e), nameAt(e, e.Str("topic")); {
		case IsQueueOrTopic(e.Type.Name):
			pending[name] = append(pending[name], e)
		case e.Type.Name == "subscription":
			subscriptions[topic], topicOf[name] = append(subscriptions[topic], e), topic
		default:
			sorted = append(sorted, e)
		}
	}
	var visit func(Address)
	visit = func(name Address) {
		own, following := pending[name], subscriptions[name]
		delete(pending, name)
		delete(subscriptions, name)
		if topic, ok := topicOf[name]; ok {
			visit(topic)
		}
		for _, e := range own {
			for _, target := range targetsOf(e) {
				visit(target)
			}
			sorted = append(sorted, e)
		}
		sorted = append(sorted, following...)
	}
	for _, e := range sections {
		visit(nameOf(e))
	}
	return sorted
}

// Missing has the sections whose queues could not be created. The zero value has none.
type Missing struct{ byTarget map[Address]*config.Entity }

// NoteFailed adds a section that has failed, unless its queue exists.
func (m *Missing) NoteFailed(h Host, e *config.Entity) {
	if !IsListed(e.Type.Name) || isStored(h, e) {
		return
	}
	if m.byTarget == nil {
		m.byTarget = map[Address]*config.Entity{}
	}
	m.byTarget[nameOf(e)] = e
	m.byTarget[nameAt(e, cmp.Or(e.Str("topic"), e.Str("name")))] = e
}

// Check returns an error if a section would give its existing queue or topic a missing target. A new one is created anyway, because it
// may be a target itself.
func (m *Missing) Check(h Host, e *config.Entity) error {
	for _, target := range targetsOf(e) {
		if failed := m.byTarget[target]; failed != nil && isStored(h, e) && !slices.Contains(StoredTargets(h, e), target) {
			return fmt.Errorf("its dead letters or expired messages would be lost, because the %s '%s' could not be created", failed.Type.Name, failed.Str("name"))
		}
	}
	return nil
}

func isStored(h Host, e *config.Entity) bool { return h.Lookup(e.Str("broker"), e.Str("name")) != nil }
