package management

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/safetext"
)

// A setting that drops stored messages is applied only if the operator has edited that setting. A start, a retry or an edit of another
// attribute applies the rest of the section, and keeps the stored value, which a request may have raised.

// A lossySetting is a part of a section that can drop stored messages.
type lossySetting struct {
	attributes []string // the first is its key in a record; no section type has all
	risk       string   // why it is not applied
	effect     string   // what applying it does
	drops      func(d *queue.Definition, q *broker.QueueInfo) bool
}

var lossySettings = []lossySetting{
	{[]string{"maxCount", "limitPolicy"}, "limit would drop messages", "drops the oldest messages",
		func(d *queue.Definition, q *broker.QueueInfo) bool {
			return d.Ring && d.MaxCount > 0 && q.Count > d.MaxCount
		}},
	{[]string{"maxSize", "limitPolicy", "onBacklog"}, "limit would drop messages", "drops the oldest messages",
		func(d *queue.Definition, q *broker.QueueInfo) bool {
			return d.Ring && d.MaxSize > 0 && q.Size > d.MaxSize
		}},
	{[]string{"lastValueKey"}, "lastValueKey would drop messages", "keeps only the newest message of each value",
		func(d *queue.Definition, q *broker.QueueInfo) bool { return d.LastValueKey != "" && q.Count > 1 }},
	// It does not matter whether the subscriptions have messages now, because they collect more while their consumers are away.
	{[]string{"subscriptionExpirySeconds"}, "expiry would delete unused subscriptions sooner", "deletes unused subscriptions sooner",
		func(d *queue.Definition, q *broker.QueueInfo) bool {
			is, was := d.Topic.ExpirySeconds, q.Definition.Topic.ExpirySeconds
			return is > 0 && (was == 0 || is < was)
		}},
}

func (s *lossySetting) key() string { return s.attributes[0] }

// inSection returns the setting as a section states it, or "". The broker's defaults have no part in it.
func (s *lossySetting) inSection(e *config.Entity) string {
	var values []string
	for _, name := range s.attributes {
		if e.IsGiven(name) {
			values = append(values, fmt.Sprint(name, "=", e.Attrs[name]))
		}
	}
	return strings.Join(values, " ")
}

// attributesOf returns the setting's attributes that the section type of d has.
func (s *lossySetting) attributesOf(d *queue.Definition) []string {
	t := config.TypeByName(sectionType(d))
	return slices.DeleteFunc(slices.Clone(s.attributes), func(name string) bool { return t.Attribute(name) == nil })
}

// inDefinition returns the setting as the arguments of a request.
func (s *lossySetting) inDefinition(d *queue.Definition) (arguments []string) {
	for _, name := range s.attributesOf(d) {
		arguments = append(arguments, fmt.Sprint(name, "=", definitionValue(d, name)))
	}
	return arguments
}

// recordedSettings has the lossy settings of a section when it was last applied or tried, by key.
type recordedSettings map[string]recordedSetting

type recordedSetting struct {
	Section string `json:"section,omitempty"` // from inSection
	// Replaces is set while an edit has failed. It is the stored setting at that time. A retry applies the edit only if that is unchanged.
	Replaces string `json:"replaces,omitempty"`
}

func settingsOf(e *config.Entity) recordedSettings {
	settings := recordedSettings{}
	for _, s := range lossySettings {
		if text := s.inSection(e); text != "" {
			settings[s.key()] = recordedSetting{Section: text}
		}
	}
	return settings
}

// settingsBefore returns the settings that a section had before the file was read: none if it is new, and its present ones if the record
// is from a release that has not kept them.
func (r *appliedSections) settingsBefore(e *config.Entity) recordedSettings {
	settings, known := r.Settings[e.Str("name")]
	if _, applied := r.Digests[e.Str("name")]; !known && (applied || !r.found) {
		return settingsOf(e)
	}
	return settings
}

// withoutLoss returns the section to apply in place of e. It has the stored value of each setting that would drop messages of q, unless that
// setting differs from before. effect describes what such an edit drops. q is from storedQueues, or nil. withoutLoss warns about each
// value that it keeps, and notes the attempt in r. The caller calls noteApplied if that succeeds.
func (a *Agent) withoutLoss(r *appliedSections, e *config.Entity, q *broker.QueueInfo, before recordedSettings) (safe *config.Entity, effect string) {
	last, attempt := r.Settings[e.Str("name")], settingsOf(e)
	r.Settings[e.Str("name")] = attempt
	d, err := a.definitionOf(e)
	if err != nil || q == nil || q.Definition == *d || sectionType(&q.Definition) != e.Type.Name {
		return e, ""
	}
	safe = e
	for _, s := range lossySettings {
		stored, wanted := s.inDefinition(&q.Definition), s.inDefinition(d)
		edit := recordedSetting{Section: s.inSection(e), Replaces: strings.Join(stored, " ")}
		switch {
		case slices.Equal(stored, wanted):
		case edit.Section != before[s.key()].Section || edit == last[s.key()]:
			if attempt[s.key()] = edit; s.drops(d, q) {
				effect = s.effect
			}
		case s.drops(d, q):
			for _, name := range s.attributesOf(d) {
				safe = withAttribute(safe, name, definitionValue(&q.Definition, name))
			}
			a.warnAboutDifference(e, describeAttributes(s.attributesOf(d), &q.Definition, d),
				"The store is kept, because the file's "+s.risk+". "+howToApply(e, wanted))
		}
	}
	return safe, effect
}

// howToApply tells the operator how to apply a setting that was kept. arguments are from inDefinition.
func howToApply(e *config.Entity, arguments []string) string {
	if !e.Type.Allows(opUpdate) {
		return "To apply it, edit that setting in the file"
	}
	return "To use the file's value, run " +
		safetext.NewCommand("qdmanage", "update", "--type", e.Type.Name).Option("--identity", sectionKey(e)).Words(arguments...).String()
}

// noteApplied records that no edit of a section's lossy settings is left to retry.
func (r *appliedSections) noteApplied(e *config.Entity) { r.Settings[e.Str("name")] = settingsOf(e) }
