package sections

import (
	"maps"
	"slices"

	"qdrouter/broker/queue"
	"qdrouter/config"
)

// A store remembers the values that the lossy settings of each section have had, to tell an edit from a retry, the rollback of a failed edit
// or the outdated file of a member. An edit gets one attempt, because a later one could undo a request. A cluster cannot tell an outdated
// file from a return to a former value, so it takes each value for an edit at most once.

// A sectionHistory has the history of a section's lossy settings.
type sectionHistory struct {
	New    bool                      `json:"new,omitempty"`    // it has not been applied since it entered the file, so it has no edits
	Values map[string]settingHistory `json:"values,omitempty"` // by the key of the setting
}

// A settingHistory has values of inSection.
type settingHistory struct {
	Applied string   `json:"applied,omitempty"` // in the section that was last applied
	Tried   string   `json:"tried,omitempty"`   // in the section that was last tried, unless it has been applied
	Former  []string `json:"former,omitempty"`  // all that files have had except Applied, newest first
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

// addFormer moves a value to the front of Former.
func (h *settingHistory) addFormer(value string) {
	if value != "" && value != h.Applied { // the defaults drop nothing
		others := slices.DeleteFunc(h.Former, func(v string) bool { return v == value })
		h.Former = append([]string{value}, others[:min(len(others), maxFormerValues-1)]...)
	}
}

func (h *settingHistory) setApplied(value string) {
	replaced := h.Applied
	h.Applied, h.Tried = value, ""
	h.Former = slices.DeleteFunc(h.Former, func(v string) bool { return v == value })
	h.addFormer(replaced)
}

// change calls f with the history of a setting, and keeps the result unless it is empty.
func (h *sectionHistory) change(s *lossySetting, f func(*settingHistory)) {
	values := h.Values[s.key()]
	f(&values)
	if values.Applied == "" && len(values.Former) == 0 {
		return
	}
	if h.Values == nil {
		h.Values = map[string]settingHistory{}
	}
	h.Values[s.key()] = values
}

// historyKey returns the key of a section in record.Settings.
func historyKey(e *config.Entity) string { return e.Type.Name + " " + e.Str("name") }

// historyOf returns the history of a section, and starts one if necessary.
func (r *record) historyOf(e *config.Entity) *sectionHistory {
	key := historyKey(e)
	if h := r.Settings[key]; h != nil {
		return h
	}
	h := &sectionHistory{New: true}
	if i := slices.IndexFunc(r.Removed, func(s removedSection) bool { return s.Key == key }); i >= 0 {
		h.Values = r.Removed[i].History.Values
		r.Removed = slices.Delete(r.Removed, i, i+1)
	}
	r.Settings[key] = h
	return h
}

// noteRemoved records that the file has no section with that historyKey, so a later one is new. Its values become former ones, because the
// outdated file of a member may still have them.
func (r *record) noteRemoved(key string) {
	h := r.Settings[key]
	delete(r.Settings, key)
	if h == nil || len(h.Values) == 0 {
		return
	}
	for _, s := range lossySettings {
		h.change(s, func(values *settingHistory) { values.setApplied("") })
	}
	r.Removed = append(r.Removed[max(0, len(r.Removed)-maxRemovedSections+1):], removedSection{key, *h})
}

// noteAllRemovedExcept calls noteRemoved for each section that is not among these.
func (r *record) noteAllRemovedExcept(sections []*config.Entity) {
	missing := maps.Clone(r.Settings)
	for _, e := range sections {
		delete(missing, historyKey(e))
	}
	for _, key := range slices.Sorted(maps.Keys(missing)) {
		r.noteRemoved(key)
	}
}

// isFormer reports whether the section e, which defines d, has a value of a setting that the store has seen before, other than the one that
// is applied.
func (r *record) isFormer(e *config.Entity, d *queue.Definition, s *lossySetting) bool {
	earlier, differed := r.Earlier[d.Name]
	return (differed && earlier == digestOf(*d)) || slices.Contains(r.historyOf(e).Values[s.key()].Former, s.inSection(e))
}

// noteAttempt records an attempt to apply a setting of a section, and reports whether it is an edit. mayBeEdit is false if the caller knows
// that it is none.
func (r *record) noteAttempt(e *config.Entity, s *lossySetting, mayBeEdit bool) (edited bool) {
	h, value := r.historyOf(e), s.inSection(e)
	h.change(s, func(values *settingHistory) {
		retried := value != "" && value == values.Tried
		edited = mayBeEdit && !h.New && value != values.Applied && !retried
		values.Tried = ""
		if value != values.Applied {
			values.Tried = value
			values.addFormer(value)
		}
	})
	r.hasEdits = r.hasEdits || edited
	return edited
}

// noteKept records the values of a section that a leader does not apply. wasApplied says whether a new one was applied before its history began.
func (r *record) noteKept(e *config.Entity, wasApplied bool) {
	if wasApplied && r.historyOf(e).New {
		r.noteApplied(e)
		return
	}
	for _, s := range lossySettings {
		r.noteAttempt(e, s, false)
	}
}

// noteApplied records that a section has been applied.
func (r *record) noteApplied(e *config.Entity) {
	h := r.historyOf(e)
	h.New = false
	for _, s := range lossySettings {
		h.change(s, func(values *settingHistory) { values.setApplied(s.inSection(e)) })
	}
}
