package sections

import (
	"fmt"
	"hash/fnv"
	"strings"

	"qdrouter/broker/queue"
	"qdrouter/config"
)

// A section that has failed is tried again by the next start or leader, and at the end of a rolling upgrade. A request that has changed or
// deleted its queue since ends that, because the request is the operator's later decision.

// attemptOf returns the digest of a section's definition d, followed by that of the settings which it would replace.
func (p *Plan) attemptOf(d *queue.Definition) string {
	return digestOf(*d) + p.settingsDigest(p.replacedBy(d))
}

// replacedBy returns the stored definition that a section's definition d would replace, or nil. It leaves out a queue that deletes itself,
// and one in memory that is to be durable, because neither needs a request to disappear.
func (p *Plan) replacedBy(d *queue.Definition) *queue.Definition {
	if stored := p.host.Lookup(p.broker, d.Name); stored != nil && TypeOf(stored) == TypeOf(d) && stored.Lifetime == queue.Manual && (stored.Durable || !d.Durable) {
		return stored
	}
	if d.Role != queue.Bridging {
		return nil
	}
	for _, q := range p.host.Queues(p.broker) {
		if q.Definition.Name == d.Name && q.Definition.Role == queue.Bridging {
			return q.Definition
		}
	}
	return nil
}

// settingsDigest returns a hash of what requests can set in a definition, or "" for nil.
func (p *Plan) settingsDigest(d *queue.Definition) string {
	if d == nil {
		return ""
	}
	sum := fnv.New64a()
	for _, attribute := range config.TypeByName(TypeOf(d)).Attributes {
		if attribute.Create {
			fmt.Fprintf(sum, "%q", fmt.Sprint(p.host.Value(d, attribute.Name)))
		}
	}
	return fmt.Sprintf("%016x", sum.Sum64())
}

// failureOf reports whether the section with the definition d and that recorded digest has failed, and whether a request may have changed
// its queue q since. q may be nil.
func (p *Plan) failureOf(d *queue.Definition, digest string, q *Queue) (failed, superseded bool) {
	attempt, ok := p.record.Failed[d.Name]
	if !ok {
		return p.record.isMarked(d.Name) && q == nil, false
	}
	before, failed := strings.CutPrefix(attempt, digest)
	switch {
	case !failed:
		return false, false
	case before != "":
		return true, before != p.settingsDigest(p.replacedBy(d))
	case q == nil || TypeOf(q.Definition) != TypeOf(d):
		return true, false
	}
	ofTemplate := IsQueueOrTopic(TypeOf(d)) && (!q.Definition.Waypoint || q.Definition.Lifetime != queue.Manual)
	return true, !ofTemplate
}

// Retry returns the steps for those of the sections that are to be tried again. They are the ones that have failed at this router.
func (p *Plan) Retry(unapplied []*config.Entity) (steps []*Step) {
	for _, e := range unapplied {
		s := p.newStep(e)
		switch {
		case s.Err != nil, e.IsShared() && p.isOutdated():
			continue
		case p.record.mayHaveLostFailure(s):
		case !s.failed: // another leader has applied or replaced it
			continue
		case s.superseded:
			p.host.Warnf("The %s at %s:%d is not retried, because its queue has changed since: reload to apply it", e.Type.Name, e.File, e.Line)
			continue
		}
		s.Applies = true
		steps = append(steps, s)
	}
	return steps
}
