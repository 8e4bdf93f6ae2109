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

// keptTargets returns the removed sections that such a queue or topic needs, directly or through another kept one, each with one of them.
// wanted has the names that pass to another section.
func (a *Agent) keptTargets(removals []change, wanted map[brokerName]bool) map[*config.Entity]*queue.Definition {
	removed, brokers := map[brokerName]bool{}, map[string]bool{}
	for _, c := range removals {
		name := nameAt(c.before, c.before.Str("name"))
		removed[name], brokers[name.broker] = isListedType(c.kind.Name) && !wanted[name], true
	}
	users := map[brokerName]*queue.Definition{}
	for name := range brokers {
		a.findFormerTargets(name, removed, users)
	}
	kept := map[*config.Entity]*queue.Definition{}
	for more := true; more; {
		more = false
		for _, c := range removals {
			e := c.before
			name := nameAt(e, e.Str("name"))
			if user := cmp.Or(users[name], users[nameAt(e, e.Str("topic"))], users[asParent(name)]); user != nil && removed[name] && kept[e] == nil {
				kept[e], more = user, true
				addTargets(users, a.storedTargetsOf(e), user)
			}
		}
	}
	return kept
}

// asParent returns the key for a topic that is needed only for one of its subscriptions, so that the others may go.
func asParent(topic brokerName) brokerName { return brokerName{topic.broker, topic.name + "::"} }

// addTargets notes the user of targets, and of the topics of those that are subscriptions.
func addTargets(users map[brokerName]*queue.Definition, targets []brokerName, user *queue.Definition) {
	for _, target := range targets {
		users[target] = user
		if topic, _, declared := queuelink.SplitDeclared(target.name); declared {
			users[asParent(brokerName{target.broker, topic})] = user
		}
	}
}

// findFormerTargets adds to users the targets that a broker's templates have given their queues and topics, and no longer have or are about to lose. It ignores
// the unused ones that end with their template or with a removed section, and the targets that a queue template would create again.
func (a *Agent) findFormerTargets(name string, removed map[brokerName]bool, users map[brokerName]*queue.Definition) {
	templates, queues, created := a.templatesOf(name), a.server.Broker(name).Queues(), map[string]*queue.Definition{}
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
		own, templated := templates.Match(address.Plain(d.Name))
		staysSubscribed := q.Definition.Subscription.Durable && !removed[brokerName{name, address.Plain(q.Definition.Name)}]
		if !templated && !staysSubscribed && q.Count == 0 && q.Producers+q.Consumers == 0 {
			continue
		}
		for _, target := range []string{address.Plain(d.DeadLetterAddress), address.Plain(d.ExpiryAddress)} {
			isCurrent := templated && !removed[brokerName{name, target}] &&
				(target == address.Plain(own.Str("deadLetterAddress")) || target == address.Plain(own.Str("expiryAddress")))
			_, _, declared := queuelink.SplitDeclared(target)
			if t, ok := templates.Match(target); target != "" && !isCurrent && (!ok || declared || t.Type.Name != "queueTemplate") {
				addTargets(users, []brokerName{{name, target}}, d)
			}
		}
	}
}
