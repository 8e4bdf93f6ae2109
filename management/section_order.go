package management

import (
	"cmp"
	"fmt"
	"iter"
	"slices"

	"qdrouter/address"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/queuelink"
)

// A queue drops its dead letters while its dead-letter or expiry address, its target, has no queue or subscription. This file applies the
// sections of a file so that this does not happen between two of them, or because one has failed.

// A brokerName is an address at one broker.
type brokerName struct{ broker, name string }

func nameAt(e *config.Entity, name string) brokerName {
	return brokerName{e.Str("broker"), address.Plain(name)}
}

var targetAttributes = []string{"deadLetterAddress", "expiryAddress"}

func namedTargets(e *config.Entity) (targets []brokerName) {
	for _, attribute := range targetAttributes {
		if e.Str(attribute) != "" {
			targets = append(targets, nameAt(e, e.Str(attribute)))
		}
	}
	return targets
}

// targetsOf returns the targets that a section of a queue or topic sets.
func targetsOf(e *config.Entity) []brokerName {
	if !isQueueOrTopic(e.Type.Name) {
		return nil
	}
	return namedTargets(e)
}

// storedTargetsOf returns the targets that the queue or topic of a section has now.
func (a *Agent) storedTargetsOf(e *config.Entity) (targets []brokerName) {
	q, _ := a.server.Broker(e.Str("broker")).Queue(e.Str("name"))
	for _, name := range []string{q.Definition.DeadLetterAddress, q.Definition.ExpiryAddress} {
		if name != "" {
			targets = append(targets, nameAt(e, name))
		}
	}
	return targets
}

// targetsFirst sorts sections so that each follows its targets, and a topic's subscriptions follow it directly. Replication comes first.
func targetsFirst(sections []*config.Entity) (sorted []*config.Entity) {
	pending, subscriptions := map[brokerName][]*config.Entity{}, map[brokerName][]*config.Entity{} // the second by topic
	topicOf := map[brokerName]brokerName{}
	for _, e := range sections {
		switch name, topic := nameAt(e, e.Str("name")), nameAt(e, e.Str("topic")); {
		case isQueueOrTopic(e.Type.Name):
			pending[name] = append(pending[name], e)
		case e.Type.Name == "subscription":
			subscriptions[topic], topicOf[name] = append(subscriptions[topic], e), topic
		default:
			sorted = append(sorted, e)
		}
	}
	var visit func(brokerName)
	visit = func(name brokerName) {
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
		visit(nameAt(e, e.Str("name")))
	}
	return sorted
}

// A sectionResult is what [Agent.applySection] returns.
type sectionResult struct {
	notApplied string
	err        error
}

// applyInOrder applies sections, and yields the result of each. An existing queue or topic keeps its settings while its new target
// cannot be created. A new one is created anyway, because it may be a target itself. A section that has not been checked
// only gets its address, even if this router has become the leader since: applyFile follows then.
func (a *Agent) applyInOrder(sections []*config.Entity, checked checkedSections) iter.Seq2[*config.Entity, sectionResult] {
	return func(yield func(*config.Entity, sectionResult) bool) {
		a.declareNewQueues(sections, checked)
		missing := map[brokerName]*config.Entity{}
		for _, e := range targetsFirst(sections) {
			var r sectionResult
			if safe := checked[e].safe; safe == nil {
				r.err = a.followSection(e)
			} else if r.err = a.checkNewTargets(e, missing); r.err == nil {
				r.notApplied, r.err = a.applySection(safe)
			}
			if r.err != nil && isListedType(e.Type.Name) && !a.isStored(e) {
				missing[nameAt(e, e.Str("name"))], missing[nameAt(e, cmp.Or(e.Str("topic"), e.Str("name")))] = e, e
			}
			if !yield(e, r) {
				return
			}
		}
	}
}

func (a *Agent) isStored(e *config.Entity) bool {
	_, ok := a.server.Broker(e.Str("broker")).Queue(e.Str("name"))
	return ok
}

// checkNewTargets returns an error if a section would give its existing queue or topic a target for which a section is missing.
func (a *Agent) checkNewTargets(e *config.Entity, missing map[brokerName]*config.Entity) error {
	for _, target := range targetsOf(e) {
		if m := missing[target]; m != nil && a.isStored(e) && !slices.Contains(a.storedTargetsOf(e), target) {
			return fmt.Errorf("its dead letters or expired messages would be lost, because the %s '%s' could not be created", m.Type.Name, m.Str("name"))
		}
	}
	return nil
}

// formerTargets returns the targets that the queues and topics of sections have now, and lose by them, with the topics of those that are
// subscriptions. The value is one such section.
func (a *Agent) formerTargets(sections []*config.Entity) map[brokerName]*config.Entity {
	former := map[brokerName]*config.Entity{}
	for _, e := range sections {
		for _, target := range a.storedTargetsOf(e) {
			if !slices.Contains(targetsOf(e), target) {
				former[target] = e
				if topic, _, ok := queuelink.SplitDeclared(target.name); ok {
					former[nameAt(e, topic)] = e
				}
			}
		}
	}
	return former
}

// userOf looks up a section, or the topic of a subscription, in a result of formerTargets.
func userOf(targets map[brokerName]*config.Entity, e *config.Entity) *config.Entity {
	return cmp.Or(targets[nameAt(e, e.Str("name"))], targets[nameAt(e, e.Str("topic"))])
}

// declareNewQueues creates the queues that their brokers do not have yet, with one disk write per broker. A topic thus
// starts with its subscriptions. applySection creates any queue that it skips, and reports the errors.
func (a *Agent) declareNewQueues(entities []*config.Entity, checked checkedSections) {
	missing := map[string][]queue.Definition{}
	for _, e := range entities {
		name := e.Str("broker")
		if !isListedType(e.Type.Name) || checked[e].safe == nil || a.server.Broker(name).Where() != nil || a.isStored(e) {
			continue
		}
		if e.Type.Name == "subscription" && a.directory.PrimaryWithout(name, e.Str("name")) != "" {
			continue
		}
		if d, err := a.definitionOf(e); err == nil {
			missing[name] = append(missing[name], *d)
		}
	}
	for name, definitions := range missing {
		if err := a.server.Broker(name).Declare(definitions...); err != nil {
			a.errorf("Cannot create the queues of broker %s in one batch, so they are created one by one: %s", name, oneLine(err))
		}
	}
}
