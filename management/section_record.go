package management

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"

	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/config"
)

// appliedSections is a store's record of the sections that were applied to it. A new leader uses it to tell an edited
// section from a stored definition that a request has changed.
type appliedSections struct {
	Digests map[string]string `json:"digests"` // by name
	// Failed has the result of attemptOf for the sections that could not be applied. The next start or leader that has such a section tries
	// again, unless a request has changed its queue since.
	Failed map[string]string `json:"failed,omitempty"`
	// ReadAt is when the last edit was read from a file, in milliseconds since 1970. Members that read their files before
	// that do not apply them.
	ReadAt int64 `json:"readAt,omitempty"`

	// These tell an edit of a setting that drops messages from other edits. A leader of release 0.2.0 drops them.
	Settings map[string]*sectionHistory `json:"settings,omitempty"` // by historyKey
	Removed  []removedSection           `json:"removed,omitempty"`  // oldest first
	// Since is like ReadAt, for the start of Settings and for each attempt to apply an edit of them. A file that was read earlier has no edits.
	Since int64 `json:"since,omitempty"`
	// Earlier has the Digests from before the start of Settings that differed from the leader's sections. Their values are unknown.
	Earlier map[string]string `json:"earlier,omitempty"`

	found    bool // false for a new store and for one of release 0.1.0
	hasEdits bool // noteAttempt has found one
}

// appliedSectionsOf returns a broker's record.
func appliedSectionsOf(b *broker.Broker) *appliedSections {
	r := parseAppliedSections(b.AppliedSections())
	if r.found = r.Digests != nil; !r.found {
		r.Digests = map[string]string{}
	}
	if r.Settings == nil {
		r.Settings = map[string]*sectionHistory{}
	}
	if r.Earlier == nil {
		r.Earlier = map[string]string{}
	}
	if r.Failed == nil {
		r.Failed = map[string]string{}
	}
	return &r
}

// parseAppliedSections decodes a record. It returns the zero value for any other text.
func parseAppliedSections(text string) (r appliedSections) {
	if json.Unmarshal([]byte(text), &r) != nil {
		return appliedSections{}
	}
	return r
}

func (a *Agent) storeAppliedSections(name string, r *appliedSections) {
	text, _ := json.Marshal(r) // strings and numbers only
	b := a.server.Broker(name)
	if string(text) == b.AppliedSections() {
		return
	}
	if err := b.SetAppliedSections(string(text)); err != nil {
		a.errorf("Broker %s cannot record which sections were applied: %s", name, oneLine(err))
	}
}

// storeHistory stores a record before sections are applied, so that a crash cannot make their values count as edits again.
func (a *Agent) storeHistory(name string, r *appliedSections) {
	if r.hasEdits {
		r.Since = max(r.Since, a.entities.fileReadAt)
	}
	stored := *r
	if !r.found {
		stored.Digests = nil // which still tells the next start or leader that no section has been applied
	}
	a.storeAppliedSections(name, &stored)
}

// digestOf returns a short hash of a definition without its Feed, to detect that a section was edited.
func digestOf(d queue.Definition) string {
	d.Feed = queue.Feed{} // a source's origin is random
	text, _ := d.MarshalJSON()
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:8])
}

// recordOf returns the record of a section's broker from records, and reads it first if necessary.
func (a *Agent) recordOf(records map[string]*appliedSections, e *config.Entity) *appliedSections {
	name := e.Str("broker")
	if records[name] == nil {
		records[name] = appliedSectionsOf(a.server.Broker(name))
	}
	return records[name]
}

// recordChanges notes in records which sections a reload has applied or removed, and which it could not apply, and stores them.
func (a *Agent) recordChanges(records map[string]*appliedSections, changes []change, failed []*config.Entity) {
	for _, c := range changes {
		r, section := a.recordOf(records, c.section()), c.section().Str("name")
		r.ReadAt = max(r.ReadAt, a.entities.fileReadAt)
		if delete(r.Failed, section); c.after == nil {
			delete(r.Digests, section)
		} else if d, err := a.definitionOf(c.after); err == nil {
			r.Digests[d.Name] = digestOf(*d)
			r.noteApplied(c.after)
		}
	}
	for _, e := range failed {
		b := a.server.Broker(e.Str("broker"))
		if d, err := a.definitionOf(e); err == nil && b.Where() == nil {
			a.recordOf(records, e).noteFailure(b, d)
		}
	}
	for name, r := range records {
		a.storeAppliedSections(name, r)
	}
}
