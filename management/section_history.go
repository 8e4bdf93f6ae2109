package management

import (
	"maps"
	"slices"

	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/config"
)

// A store remembers the values that the lossy settings of each section have had, to tell an edit from the rollback of a failed edit, a
// second reload of the same edit, or the outdated file of a member. A cluster cannot tell an outdated file from a return to a former value, so
// it takes each value for an edit at most once.

// A sectionHistory has the history of a section's lossy settings, by key.
type sectionHistory map[string]settingHistory

// A settingHistory has values of inSection.
type settingHistory struct {
	Applied string       `json:"applied,omitempty"` // the last edit that was applied
	Former  []string     `json:"former,omitempty"`  // other values that files have had, newest first
	Edit    *pendingEdit `json:"edit,omitempty"`
}

// A pendingEdit is being applied, or has failed.
type pendingEdit struct {
	Value string `json:"value,omitempty"`
	// Replaces is the settingsDigest of the queue at the first attempt. A retry applies the edit only if no request has changed that.
	Replaces string `json:"replaces,omitempty"`
	// Running is set in the store while the edit is being applied. One that was interrupted may have been applied, so it is not retried.
	Running bool `json:"running,omitempty"`
}

// A removedSection has the former values of a section that has left the file.
type removedSection struct {
	Key     string         `json:"key"`
	History sectionHistory `json:"history"`
}

const (
	maxFormerValues    = 8   // of one setting
	maxRemovedSections = 100 // whose history is kept
)

func (h *settingHistory) addFormer(value string) {
	if value != "" && value != h.Applied && !slices.Contains(h.Former, value) { // the defaults drop nothing
		h.Former = append([]string{value}, h.Former[:min(len(h.Former), maxFormerValues-1)]...)
	}
}

func (h *settingHistory) setApplied(value string) {
	replaced := h.Applied
	h.Applied = value
	h.Former = slices.DeleteFunc(h.Former, func(v string) bool { return v == value })
	h.addFormer(replaced)
}

// dropEdit gives up the pending edit, if there is one.
func (h *settingHistory) dropEdit() {
	if h.Edit != nil {
		h.addFormer(h.Edit.Value)
		h.Edit = nil
	}
}

// historyKey returns the key of a section in appliedSections.Settings.
func historyKey(e *config.Entity) string { return e.Type.Name + " " + e.Str("name") }

// assumeApplied starts the history of a section that has none, because it is new or an earlier release has applied it. Its values are no edits.
func (r *appliedSections) assumeApplied(e *config.Entity) {
	key := historyKey(e)
	if r.Settings[key] != nil {
		return
	}
	var former sectionHistory
	if i := slices.IndexFunc(r.Removed, func(s removedSection) bool { return s.Key == key }); i >= 0 {
		former = r.Removed[i].History
		r.Removed = slices.Delete(r.Removed, i, i+1)
	}
	history := sectionHistory{}
	for _, s := range lossySettings {
		h := former[s.key()]
		if h.setApplied(s.inSection(e)); h.Applied != "" || len(h.Former) > 0 {
			history[s.key()] = h
		}
	}
	r.Settings[key] = history
}

// noteRemoved records that the file has no section with that historyKey, so a later one is new. Its values become former ones, because the
// outdated file of a member may still have them.
func (r *appliedSections) noteRemoved(key string) {
	history := r.Settings[key]
	delete(r.Settings, key)
	for setting, h := range history {
		h.dropEdit()
		h.setApplied("")
		history[setting] = h
	}
	if len(history) > 0 {
		r.Removed = append(r.Removed[max(0, len(r.Removed)-maxRemovedSections+1):], removedSection{key, history})
	}
}

// noteAllRemovedExcept calls noteRemoved for each section that is not among these.
func (r *appliedSections) noteAllRemovedExcept(sections []*config.Entity) {
	missing := maps.Clone(r.Settings)
	for _, e := range sections {
		delete(missing, historyKey(e))
	}
	for _, key := range slices.Sorted(maps.Keys(missing)) {
		r.noteRemoved(key)
	}
}

// noteMissingSections ends the history of the sections that the running configuration lacks, at a broker that a reload or request has opened.
func (a *Agent) noteMissingSections(name string) {
	if r := appliedSectionsOf(a.server.Broker(name)); len(r.Settings) > 0 {
		r.noteAllRemovedExcept(a.sectionsOf(name))
		a.storeAppliedSections(name, r)
	}
}

// isFormer reports whether the section e, which defines d, has a value of a setting that the store has seen before, other than the one that
// is applied.
func (r *appliedSections) isFormer(e *config.Entity, d *queue.Definition, s *lossySetting) bool {
	earlier, differed := r.Earlier[d.Name]
	return (differed && earlier == digestOf(*d)) || slices.Contains(r.Settings[historyKey(e)][s.key()].Former, s.inSection(e))
}

// noteEdit records an attempt to apply a setting of a section to q, which may be nil, and reports whether it is an edit. isNew says whether
// the file can have an edit that has not been tried yet. The edit is pending until noteApplied.
func (r *appliedSections) noteEdit(e *config.Entity, s *lossySetting, q *broker.QueueInfo, isNew bool) bool {
	history, value := r.Settings[historyKey(e)], s.inSection(e)
	h := history[s.key()]
	if h.Edit == nil && value == h.Applied {
		return false
	}
	stored := ""
	if q != nil {
		stored = settingsDigest(&q.Definition)
	}
	if h.Edit != nil && value == h.Edit.Value {
		if h.Edit.Running || stored != h.Edit.Replaces {
			return false
		}
		r.attempts = append(r.attempts, h.Edit)
		return true
	}
	h.dropEdit()
	if !isNew {
		h.addFormer(value)
	}
	edited := isNew && value != h.Applied
	if edited {
		h.Edit = &pendingEdit{Value: value, Replaces: stored}
		r.attempts = append(r.attempts, h.Edit)
	}
	history[s.key()] = h
	return edited
}

// noteApplied records that a section has been applied, which ends its pending edits.
func (r *appliedSections) noteApplied(e *config.Entity) {
	history := r.Settings[historyKey(e)]
	for _, s := range lossySettings {
		if h := history[s.key()]; h.Edit != nil && h.Edit.Value == s.inSection(e) {
			h.setApplied(h.Edit.Value)
			h.Edit = nil
			history[s.key()] = h
		}
	}
}
