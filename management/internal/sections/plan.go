package sections

import (
	"maps"
	"slices"

	"qdrouter/address"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

// A Store is the broker that a plan is for. It is a single broker or its cluster's leader.
type Store struct {
	Broker    string
	Clustered bool
	Defaults  Defaults // the broker's present ones
	Record    string   // the last result of [Plan.Record] that the broker has stored; "" = none
	Now       int64    // the broker's time, in Unix milliseconds; 0 = unknown
	Stepped   int64    // the sum of all steps of that time, in milliseconds
}

// A Plan is one start, reload or retry at one broker.
type Plan struct {
	host          Host
	broker        string
	clustered     bool
	readAt        int64      // when the file was read, in Unix milliseconds
	text          storedText // the text of the broker's shared sections, or the record's text if the router shares no file
	record        *record
	appliedBefore map[string]string // a cluster's digests before the first step
	queues        map[string]*Queue // the broker's queues by name; nil until [Plan.stored] reads them
}

// NewPlan returns a plan for a file that was read at readAt, in Unix milliseconds of the broker's time.
func NewPlan(h Host, s Store, readAt int64) *Plan {
	r := parseRecord(s.Record)
	if r.ReadAt != 0 {
		r.ReadAt += s.Stepped - r.Stepped
	}
	r.Stepped = s.Stepped
	if s.Now != 0 && r.ReadAt > s.Now+timing.ClockTolerance.Milliseconds() { // the clocks were set back while no member led, and every file would count as older
		r.ReadAt = 0
	}
	if s.Defaults != nil && !slices.ContainsFunc(r.Defaults, func(d Defaults) bool { return maps.Equal(d, s.Defaults) }) {
		r.Defaults = append(r.Defaults, s.Defaults)
	}
	p := &Plan{host: h, broker: s.Broker, clustered: s.Clustered, readAt: readAt, text: r.Shared, record: r}
	if s.Clustered {
		p.appliedBefore = maps.Clone(r.Digests)
	}
	return p
}

// stored returns the broker's queues as they were before the first step.
func (p *Plan) stored() map[string]*Queue {
	if p.queues == nil {
		p.queues = ByName(p.host.Queues(p.broker))
	}
	return p.queues
}

// A Step says what to do with one section of the file.
type Step struct {
	Section *config.Entity
	Applies bool  // false = the store is kept
	InPart  bool  // set by the agent if the store could take only some of the section's settings
	Err     error // why the section defines nothing

	// These are set only by [Plan.Start].
	Unchanged    bool // applying the section changes nothing in the store
	Resolved     bool // a failure at this router is out of date, because another leader may have applied the section
	AwaitsReload bool // the next reload must apply the section, even without an edit

	wanted             *queue.Definition
	stored             *Queue // the stored queue with the section's name; nil = none
	digest             string // the digest of wanted
	recorded           string // the digest to look for in the record
	failed, superseded bool   // the results of failureOf for the section
}

// newStep compares a section with the store and the record.
func (p *Plan) newStep(e *config.Entity) *Step {
	s := &Step{Section: e, stored: p.stored()[e.Str("name")]}
	s.wanted, s.Err = p.host.Define(e)
	if s.Err == nil {
		s.digest = digestOf(*s.wanted)
		if s.recorded = p.recordedDigest(e, s.wanted); s.recorded != s.digest && p.isAsApplied(s.stored) {
			s.recorded = s.digest // new defaults undo no request here, so they are applied as an edit is
		}
		s.failed, s.superseded = p.failureOf(s.wanted, s.recorded, s.stored)
	}
	return s
}

// Record returns the record to store once the results of all steps are noted.
func (p *Plan) Record() string {
	stored := *p.record
	if p.text.Serial > stored.Shared.Serial {
		stored.Shared = p.text
	}
	if stored.Former = nil; p.clustered {
		stored.Former = p.formerVersions()
	}
	return stored.encode()
}

// Edit returns the step for a section that a reload has added or changed.
func (p *Plan) Edit(e *config.Entity) *Step {
	s := p.newStep(e)
	s.Applies = true // if the section defines nothing, the attempt reports that
	return s
}

// NoteApplied records that a reload or retry has applied a section.
func (p *Plan) NoteApplied(e *config.Entity) {
	p.noteSuccess(e)
	if d, err := p.host.Define(e); err == nil {
		p.record.Digests[d.Name] = digestOf(*d)
	}
}

// NoteAppliedInPart records that a reload has applied only some settings of a section, so that the next start or leader tries again.
func (p *Plan) NoteAppliedInPart(e *config.Entity) {
	p.noteSuccess(e)
	if d, err := p.host.Define(e); err == nil {
		p.record.Digests[d.Name] = outOfStep
		p.NoteFailed(d)
	}
}

// NoteKept records that a section has left the file, and that a reload has kept its queue.
func (p *Plan) NoteKept(e *config.Entity) {
	p.noteSuccess(e)
	p.record.Digests[e.Str("name")] = outOfStep
}

// NoteRemoved records that a reload has removed a section.
func (p *Plan) NoteRemoved(e *config.Entity) {
	p.noteSuccess(e)
	delete(p.record.Digests, e.Str("name"))
}

// NoteDeleted records that a request has deleted a name, and its subscriptions if it is a topic. The record forgets those that had left
// the file, so that a later queue of the same name does not count as a leftover. file has the broker's sections.
func (p *Plan) NoteDeleted(deleted string, file []*config.Entity) {
	maps.DeleteFunc(p.record.Digests, func(name, digest string) bool {
		topic, _, isSubscription := queuelink.SplitDeclared(name)
		return digest == outOfStep && (name == deleted || (isSubscription && topic == address.Plain(deleted) && p.host.Lookup(p.broker, name) == nil)) &&
			!slices.ContainsFunc(file, func(e *config.Entity) bool { return e.Str("name") == name })
	})
}

func (p *Plan) noteSuccess(e *config.Entity) {
	p.record.ReadAt = max(p.record.ReadAt, p.readAt)
	delete(p.record.Failed, e.Str("name"))
}

// NoteFailed records that a reload could not apply the section with that definition.
func (p *Plan) NoteFailed(d *queue.Definition) {
	p.record.Failed[d.Name] = p.attemptOf(d)
	p.record.markIfNew(d.Name)
}

// WarnOfChange warns if a step that has been run has changed a stored queue. before is the section that it replaces in a reload, or nil.
// Such an edit is worth a warning only if it undoes a request.
func (p *Plan) WarnOfChange(s *Step, before *config.Entity) {
	if s.Err == nil && s.stored != nil && (before == nil || !p.matches(before, s.stored)) {
		p.warnOfDifference(s.Section, Difference(p.host, s.stored.Definition, s.wanted), "The file is applied")
	}
}

// matches reports whether a queue has the settings of a section.
func (p *Plan) matches(e *config.Entity, q *Queue) bool {
	d, err := p.host.Define(e)
	return err == nil && Difference(p.host, q.Definition, d) == ""
}

func (p *Plan) warnOfDifference(e *config.Entity, difference, decision string) {
	if difference != "" {
		p.host.Warnf("The %s %s/%s differs from %s:%d: %s. %s", e.Type.Name, e.Str("broker"), e.Str("name"), e.File, e.Line, difference, decision)
	}
}
