package sections

import (
	"strings"

	"qdrouter/broker/queue"
	"qdrouter/config"
)

// A section's definition, and so its digest, includes the defaults of its broker. An edit of those is not an edit of the section, and must
// not undo a request.

// Defaults are the attributes of a broker that its sections inherit.
type Defaults map[string]int64

// DefaultsOf returns the defaults in a broker's section.
func DefaultsOf(broker *config.Entity) Defaults {
	defaults := Defaults{}
	for _, name := range []string{"defaultQueueLimit", "defaultFlowStopThreshold", "defaultFlowResumeThreshold"} {
		defaults[name] = broker.Int(name)
	}
	return defaults
}

// recordedDigest returns the digest under which the record has a section as applied or failed, with the broker's present or former
// defaults. If the record does not have the section, it returns the digest of d, which is the section's present definition.
func (p *Plan) recordedDigest(e *config.Entity, d *queue.Definition) string {
	isRecorded := func(digest string) bool {
		return p.record.Digests[d.Name] == digest || strings.HasPrefix(p.record.Failed[d.Name], digest)
	}
	present := digestOf(*d)
	if isRecorded(present) {
		return present
	}
	for _, defaults := range p.record.Defaults {
		if former, err := p.host.DefineWith(e, defaults); err == nil && isRecorded(digestOf(*former)) {
			return digestOf(*former)
		}
	}
	return present
}

// isAsApplied reports whether no request has changed a queue since its section was applied. q may be nil.
func (p *Plan) isAsApplied(q *Queue) bool {
	return q != nil && p.record.Digests[q.Definition.Name] == digestOf(*q.Definition)
}

// WasApplied reports whether the record has a section, whose definition is d, as applied. It does not read the broker's queues.
func (p *Plan) WasApplied(e *config.Entity, d *queue.Definition) bool {
	return p.record.Digests[d.Name] == p.recordedDigest(e, d)
}
