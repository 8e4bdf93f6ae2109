package sections

import (
	"maps"
	"slices"

	"qdrouter/broker/queue"
	"qdrouter/config"
)

// Start returns a step for each of the broker's sections, when it has started or become its cluster's leader. The stored definitions
// win, except over sections that were edited since they were last applied. No step deletes anything. [Plan.FinishStart] must follow.
func (p *Plan) Start(file []*config.Entity) []*Step {
	steps := make([]*Step, len(file))
	for i, e := range file {
		s := p.newStep(e)
		steps[i] = s
		if s.Err != nil {
			continue
		}
		if e.IsShared() && p.isOutdated() {
			continue
		}
		s.Resolved = !p.isEdited(s) && (s.stored == nil || s.stored.Definition.Durable == s.wanted.Durable)
		if !p.appliesAtStart(s) {
			p.keep(s)
			continue
		}
		s.Applies = true
		s.Unchanged = s.stored != nil && *s.stored.Definition == *s.wanted
	}
	return steps
}

// isFileNewer reports whether the file was read after the last edit that any member has applied. A single broker has only one
// file, so its clock does not matter.
func (p *Plan) isFileNewer() bool { return !p.clustered || p.readAt > p.record.ReadAt }

func (p *Plan) isEdited(s *Step) bool {
	return p.record.Digests[s.wanted.Name] != s.recorded && !s.superseded
}

func (p *Plan) appliesAtStart(s *Step) bool {
	switch {
	case s.failed && !s.superseded:
		return true
	case s.stored == nil && !(s.wanted.Durable && p.record.found): // otherwise a request may have deleted it
		return true
	case !p.record.found: // a single broker's file has no rival, but a member's may be outdated
		return !p.clustered
	}
	return p.isEdited(s) && ((p.isFileNewer() && !p.mayBeOutdated(s)) || p.isNewer(s.Section))
}

// keep records a section that is not applied, and warns if it differs from the store.
func (p *Plan) keep(s *Step) {
	applied, reason := p.record.Digests[s.wanted.Name], "only an edited section is applied"
	nameIsFree := s.stored == nil || TypeOf(s.stored.Definition) == s.Section.Type.Name
	if s.superseded && applied == "" && nameIsFree {
		reason = "its queue may have changed since the section failed: reload to apply it"
		s.AwaitsReload = true
	}
	if p.isEdited(s) && p.mayBeOutdated(s) {
		reason = "the section would drop more messages, and equals an earlier version, so this member may have missed an edit. To apply it, use qdmanage update"
	}
	difference := "it is in the file and was deleted from the store"
	if s.stored != nil {
		difference = Difference(p.host, s.stored.Definition, s.wanted)
	}
	p.warnOfDifference(s.Section, difference, "The store is kept, because "+reason)
}

// FinishStart notes the results of the steps of [Plan.Start]; failed has the sections that could not be applied. It reports whether the
// record is to be stored. leftovers are in the store and not in the file, although a file has had them or they are sources or bridges.
func (p *Plan) FinishStart(steps []*Step, failed map[*config.Entity]bool) (leftovers []*queue.Definition, store bool) {
	r := p.record
	next := results{digests: map[string]string{}, retried: map[string]string{}, failures: maps.Clone(r.Failed)}
	for _, s := range steps {
		if s.Err == nil {
			p.noteResult(next, s, failed[s.Section])
		}
	}
	if p.isOutdated() { // keep the record of the newer text's sections
		for name, digest := range r.Digests {
			if _, inFile := next.digests[name]; !inFile {
				next.digests[name] = digest
			}
		}
	}
	leftovers = p.findLeftovers(next.digests)
	maps.DeleteFunc(next.digests, func(name, digest string) bool { // an empty digest would mean that it has failed
		_, known := r.Digests[name]
		return digest == "" && !known && next.failures[name] == ""
	})
	if !p.isFileNewer() { // keep the record of sections that the newer file has deleted
		maps.Copy(next.digests, r.Digests)
		maps.Copy(next.digests, next.retried)
	}
	if maps.Equal(next.digests, r.Digests) && maps.Equal(next.failures, r.Failed) {
		return leftovers, r.found || p.text.Serial > 0 // the record's shared text may have changed
	}
	r.Digests, r.Failed = next.digests, next.failures
	if r.found && p.isFileNewer() {
		r.ReadAt = p.readAt
	}
	return leftovers, true
}

// results collects the next Digests and Failed of a record.
type results struct {
	digests, failures map[string]string
	retried           map[string]string // the digests of retried and shared sections, which are recorded even if the file is older than the last edit
}

func (p *Plan) noteResult(next results, s *Step, failed bool) {
	r, name := p.record, s.wanted.Name
	switch {
	case !s.Applies && r.found:
		next.digests[name] = r.Digests[name]
	case !s.Applies:
		next.digests[name] = s.digest
	case failed:
		next.digests[name] = r.Digests[name]
		if s.InPart {
			next.digests[name] = outOfStep
		}
		if !s.superseded { // only the first failure shows that a request has changed the queue since
			next.failures[name] = p.attemptOf(s.wanted)
		}
	default:
		next.digests[name] = s.digest
		if s.failed || s.Section.IsShared() {
			next.retried[name] = s.digest
		}
		if s.failed || (p.isEdited(s) && (p.isFileNewer() || p.isNewer(s.Section))) {
			delete(next.failures, name)
		}
		p.WarnOfChange(s, nil)
	}
}

// findLeftovers takes the digests of the file's sections, and adds those of the leftovers that it returns.
func (p *Plan) findLeftovers(digests map[string]string) (leftovers []*queue.Definition) {
	stored := p.stored()
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(stored))) { // subscriptions before their topics
		if _, inFile := digests[name]; inFile {
			continue
		}
		_, wasInFile := p.record.Digests[name]
		if wasInFile {
			digests[name] = outOfStep
		}
		if d := stored[name].Definition; wasInFile || !IsListed(TypeOf(d)) {
			leftovers = append(leftovers, d)
		}
	}
	return leftovers
}
