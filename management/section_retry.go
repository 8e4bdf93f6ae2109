package management

import (
	"fmt"
	"hash/fnv"
	"strings"

	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/config"
)

// A section that has failed is tried again by the next start or leader, and at the end of a rolling upgrade. A request that has changed or
// deleted its queue since ends that, because the request is the operator's later decision.

// attemptOf returns the digest of a section's definition d, followed by that of the settings which it would replace.
func attemptOf(b *broker.Broker, d *queue.Definition) string {
	return digestOf(*d) + settingsDigest(replacedBy(b, d))
}

// replacedBy returns the stored definition that a section's definition d would replace, or nil. It leaves out a queue that deletes itself.
func replacedBy(b *broker.Broker, d *queue.Definition) *queue.Definition {
	if q, ok := b.Queue(d.Name); ok && sectionType(&q.Definition) == sectionType(d) && q.Definition.Lifetime == queue.Manual {
		return &q.Definition
	}
	if d.Role != queue.Bridging {
		return nil
	}
	for _, i := range b.Bridges() {
		if i.Definition.Name == d.Name {
			return &i.Definition
		}
	}
	return nil
}

// settingsDigest returns a hash of what requests can set in a definition, or "" for nil.
func settingsDigest(d *queue.Definition) string {
	if d == nil {
		return ""
	}
	sum := fnv.New64a()
	for _, attribute := range config.TypeByName(sectionType(d)).Attributes {
		if attribute.Create {
			fmt.Fprintf(sum, "%q", fmt.Sprint(definitionValue(d, attribute.Name)))
		}
	}
	return fmt.Sprintf("%016x", sum.Sum64())
}

// noteFailure records that the section with the definition d could not be applied. A new section also gets an empty digest, which a leader
// of release 0.2.0 keeps when it drops Failed.
func (r *appliedSections) noteFailure(b *broker.Broker, d *queue.Definition) {
	r.Failed[d.Name] = attemptOf(b, d)
	if _, known := r.Digests[d.Name]; !known {
		r.Digests[d.Name] = ""
	}
}

// failureOf reports whether the section with the definition d has failed, and whether a request may have changed its queue q since. q is
// from storedQueues, or nil.
func (r *appliedSections) failureOf(b *broker.Broker, d *queue.Definition, q *broker.QueueInfo) (failed, superseded bool) {
	attempt, ok := r.Failed[d.Name]
	if !ok {
		applied, known := r.Digests[d.Name]
		return known && applied == "" && q == nil, false
	}
	before, failed := strings.CutPrefix(attempt, digestOf(*d))
	switch {
	case !failed:
		return false, false
	case before != "":
		return true, before != settingsDigest(replacedBy(b, d))
	case q == nil || sectionType(&q.Definition) != sectionType(d):
		return true, false
	}
	ofTemplate := isQueueOrTopic(sectionType(d)) && (!q.Definition.Waypoint || q.Definition.Lifetime != queue.Manual)
	// A request may have created or changed such a queue too, so a retry must not make it drop messages.
	return true, !ofTemplate || d.Ring || d.LastValueKey != ""
}

// RetrySections applies the sections of a broker that have failed, as some do until the last member of its cluster is upgraded.
func (a *Agent) RetrySections(name string) {
	a.followBrokers(func() {
		b := a.server.Broker(name)
		if b == nil || b.Where() != nil {
			return
		}
		var sections []*config.Entity
		record, stored, checked := appliedSectionsOf(b), storedQueues(b), checkedSections{}
		for _, e := range listedSections(a.currentConfig) {
			id := sectionID{a.kindOf(e.Type.Name), sectionKey(e)}
			if e.Str("broker") != name || !a.entities.unapplied[id] {
				continue
			}
			d, err := a.definitionOf(e)
			if err != nil {
				continue
			}
			switch failed, superseded := record.failureOf(b, d, stored[d.Name]); {
			case record.Digests[d.Name] == "" && stored[d.Name] == nil: // an older leader may have dropped the record of its failure
			case !failed: // another leader has applied or replaced it, or only a change of durable is left
				continue
			case superseded:
				a.warningf("The %s at %s:%d is not retried, because its queue has changed since: reload to apply it", e.Type.Name, e.File, e.Line)
				continue
			}
			delete(a.entities.unapplied, id)
			sections = append(sections, e)
			checked[e] = a.checkSection(record, e, stored[d.Name], func(*lossySetting) bool { return false })
		}
		if len(sections) == 0 {
			return
		}
		a.storeHistory(name, record)
		var applied []change
		failed := a.applySections(sections, checked)
		for _, e := range sections {
			if !failed[e] {
				a.infof("The %s at %s:%d is applied, now that all members are upgraded", e.Type.Name, e.File, e.Line)
				applied = append(applied, change{after: e})
			}
		}
		a.recordChanges(map[string]*appliedSections{name: record}, applied, nil)
	})
}
