package sections

import (
	"maps"
	"slices"

	"qdrouter/broker/queue"
	"qdrouter/config"
)

// Start returns a step for each of the broker's sections, when it has started or become its cluster's leader at now, in Unix milliseconds.
// A single broker gets each section. In a cluster, the stored definitions win, except over sections that were edited since they were last
// applied. No step deletes anything. [Plan.FinishStart] must follow.
func (p *Plan) Start(file []*config.Entity, now int64) []*Step {
	r := p.record
	startsHistory := p.clustered && r.Since == 0 && len(r.Settings) == 0
	if startsHistory {
		r.Since = now
	}
	mayHaveEdits := !p.clustered || (p.isFileNewer() && p.readAt > r.Since)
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
		if startsHistory {
			r.noteEarlier(s.wanted.Name, s.digest)
		}
		s.Resolved = !p.isEdited(s) && (s.stored == nil || s.stored.Definition.Durable == s.wanted.Durable)
		if !p.appliesAtStart(s) {
			p.keep(s)
			continue
		}
		s.Apply = p.withoutLosses(s, func(*lossySetting) bool { return mayHaveEdits || p.isNewer(e) })
		s.Unchanged = s.stored != nil && *s.stored.Definition == *s.wanted
	}
	if !p.isOutdated() { // the sections that it lacks may be those of the newer text
		r.noteAllRemovedExcept(file)
	}
	return steps
}

// isFileNewer reports whether the file was read after the last edit that any member has applied.
func (p *Plan) isFileNewer() bool { return p.readAt > p.record.ReadAt }

func (p *Plan) isEdited(s *Step) bool {
	return p.record.Digests[s.wanted.Name] != s.digest && !s.superseded
}

func (p *Plan) appliesAtStart(s *Step) bool {
	switch {
	case !p.clustered, s.failed && !s.superseded:
		return true
	case s.stored == nil && !(s.wanted.Durable && p.record.found): // otherwise a request may have deleted it
		return true
	}
	return p.record.found && p.isEdited(s) && (p.isFileNewer() || p.isNewer(s.Section))
}

// keep records a section that is not applied, and warns if it differs from the store.
func (p *Plan) keep(s *Step) {
	applied, reason := p.record.Digests[s.wanted.Name], "a change of leader applies only edited sections"
	nameIsFree := s.stored == nil || TypeOf(s.stored.Definition) == s.Section.Type.Name
	if s.superseded && applied == "" && nameIsFree {
		reason = "its queue may have changed since the section failed: reload to apply it"
		s.AwaitsReload = true
	}
	difference := "it is in the file and was deleted from the store"
	if s.stored != nil {
		difference = Difference(p.host, s.stored.Definition, s.wanted)
	}
	p.record.noteKept(s.Section, applied == s.digest || difference == "")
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
	if p.clustered && !p.isFileNewer() { // keep the record of sections that the newer file has deleted
		maps.Copy(next.digests, r.Digests)
		maps.Copy(next.digests, next.retried)
	}
	if maps.Equal(next.digests, r.Digests) && maps.Equal(next.failures, r.Failed) {
		return leftovers, r.found || p.text.Serial > 0 // the record's settings or shared text may have changed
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
	case s.Apply == nil && r.found:
		next.digests[name] = r.Digests[name]
	case s.Apply == nil:
		next.digests[name] = s.digest
	case failed:
		next.digests[name] = r.Digests[name]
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
		r.noteApplied(s.Section)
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
		digest, wasInFile := p.record.Digests[name]
		if wasInFile {
			digests[name] = digest
		}
		if d := stored[name].Definition; wasInFile || !IsListed(TypeOf(d)) {
			leftovers = append(leftovers, d)
		}
	}
	return leftovers
}
