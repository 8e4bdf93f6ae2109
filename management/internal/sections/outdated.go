package sections

import (
	"slices"

	"qdrouter/broker/queue"
)

// A new leader whose section equals an earlier version may have missed an edit, or may be part of its
// rollback. The leader cannot tell which. It does not apply such a section if any of its settings
// would drop a message that the queue now keeps.

// maxFormer is how many replaced versions of each section a cluster remembers.
const maxFormer = 8

// mayBeOutdated reports whether a section is a version that the cluster has replaced, and would make
// its queue drop more messages.
func (p *Plan) mayBeOutdated(s *Step) bool {
	former := p.record.Former[s.wanted.Name]
	if len(former) == 0 || s.stored == nil || !dropsMore(s.stored.Definition, s.wanted) {
		return false
	}
	return slices.Contains(former, s.digest) || slices.ContainsFunc(p.record.Defaults, func(defaults Defaults) bool {
		d, err := p.host.DefineWith(s.Section, defaults)
		return err == nil && slices.Contains(former, digestOf(*d))
	})
}

// formerVersions returns the record's Former, with the digests that this plan has replaced.
func (p *Plan) formerVersions() map[string][]string {
	all := map[string][]string{}
	for name, digest := range p.record.Digests {
		former := slices.Clone(p.record.Former[name])
		if was := p.appliedBefore[name]; was != digest && was != "" && was != outOfStep && !slices.Contains(former, was) {
			former = append(former, was)
		}
		if len(former) > 0 {
			all[name] = former[max(0, len(former)-maxFormer):]
		}
	}
	return all
}

// dropsMore reports whether a queue or topic with the definition d may drop messages that it keeps with was.
func dropsMore(was, d *queue.Definition) bool {
	isLower := func(from, to int64) bool { return to > 0 && (from == 0 || to < from) } // 0 means no limit
	dropsAtLimit := func(d *queue.Definition) bool { return d.Ring || d.Topic.Drop }
	switch {
	case dropsAtLimit(d) && (!dropsAtLimit(was) || isLower(was.MaxCount, d.MaxCount) || isLower(was.MaxSize, d.MaxSize)):
	case d.LastValueKey != "" && d.LastValueKey != was.LastValueKey, was.Topic.Retain && !d.Topic.Retain:
	case isLower(was.Topic.ExpirySeconds, d.Topic.ExpirySeconds), isLower(was.MaxTTL, d.MaxTTL), isLower(was.DefaultTTL, d.DefaultTTL):
	case d.DeadLetterAddress == queue.NoDeadLetters && was.DeadLetterAddress != queue.NoDeadLetters:
	case d.ExpiryAddress == "" && was.ExpiryAddress != "":
	case d.Lifetime != queue.Manual && d.Lifetime != was.Lifetime:
	default:
		return false
	}
	return true
}
