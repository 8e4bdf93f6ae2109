package management

import (
	"cmp"

	"qdrouter/address"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/queuelink"
)

// A queue or topic keeps the dead-letter and expiry addresses with which its template has created it, whatever the file says later. This file
// keeps a reload from removing those targets.

// keptTargets returns the removed sections that such a queue or topic needs, each with one of them. wanted has the names that pass to
// another section.
func (a *Agent) keptTargets(removals []change, wanted map[brokerName]bool) map[*config.Entity]*queue.Definition {
	removed, users := map[brokerName]bool{}, map[string]map[string]*queue.Definition{}
	for _, c := range removals {
		name := nameAt(c.before, c.before.Str("name"))
		removed[name] = isListedType(c.kind.Name) && !wanted[name]
	}
	kept := map[*config.Entity]*queue.Definition{}
	for _, c := range removals {
		name, topic := nameAt(c.before, c.before.Str("name")), nameAt(c.before, c.before.Str("topic"))
		if !removed[name] {
			continue
		}
		if users[name.broker] == nil {
			users[name.broker] = a.templateTargets(name.broker, removed)
		}
		if kept[c.before] = users[name.broker][name.name]; removed[topic] { // a kept topic needs its subscriptions
			kept[c.before] = cmp.Or(kept[c.before], users[name.broker][topic.name])
		}
	}
	return kept
}

// templateTargets returns the targets of the queues and topics that a broker's templates have created, each with one of those. It leaves
// out the queues that a template would create again, and ignores the empty ones that end with their template or with a removed section.
func (a *Agent) templateTargets(name string, removed map[brokerName]bool) map[string]*queue.Definition {
	targets, templates := map[string]*queue.Definition{}, a.templatesOf(name)
	queues, created := a.server.Broker(name).Queues(), map[string]*queue.Definition{}
	for i := range queues {
		if d := &queues[i].Definition; !d.Waypoint && d.Subscription.Topic == "" {
			created[d.Name] = d
		}
	}
	for _, e := range append(a.currentConfig.Of("queue"), a.currentConfig.Of("topic")...) {
		if e.Str("broker") == name {
			delete(created, e.Str("name"))
		}
	}
	for i := range queues {
		q := &queues[i]
		d := created[cmp.Or(q.Definition.Subscription.Topic, q.Definition.Name)]
		if d == nil {
			continue
		}
		_, templated := templates.Match(address.Plain(d.Name))
		staysSubscribed := q.Definition.Subscription.Durable && !removed[brokerName{name, address.Plain(q.Definition.Name)}]
		if !templated && !staysSubscribed && q.Count == 0 {
			continue
		}
		for _, target := range []string{address.Plain(d.DeadLetterAddress), address.Plain(d.ExpiryAddress)} {
			topic, _, declared := queuelink.SplitDeclared(target)
			if t, ok := templates.Match(target); target != "" && (!ok || declared || t.Type.Name != "queueTemplate") {
				targets[target] = d
			}
			if declared {
				targets[topic] = d
			}
		}
	}
	return targets
}
