package sections

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/base/safetext"
)

// A setting that drops stored messages is applied only if the operator has edited that setting. A start, a retry or an edit of another
// attribute applies the rest of the section, and keeps the stored value, which a request may have raised.

// A lossySetting is a part of a section that can drop stored messages.
type lossySetting struct {
	attributes []string // the first is its key in a record; each section type has only some of them
	risk       string   // why it is not applied
	effect     string   // what applying it does
	drops      func(d *queue.Definition, q *Queue) bool
}

var lossySettings = []*lossySetting{
	{[]string{"maxCount", "limitPolicy"}, "limit would drop messages", "drops the oldest messages",
		func(d *queue.Definition, q *Queue) bool {
			return d.Ring && d.MaxCount > 0 && q.Count > d.MaxCount
		}},
	{[]string{"maxSize", "limitPolicy", "onBacklog"}, "limit would drop messages", "drops the oldest messages",
		func(d *queue.Definition, q *Queue) bool {
			return d.Ring && d.MaxSize > 0 && q.Size > d.MaxSize
		}},
	{[]string{"lastValueKey"}, "lastValueKey would drop messages", "keeps only the newest message of each value",
		func(d *queue.Definition, q *Queue) bool { return d.LastValueKey != "" && q.Count > 1 }},
	// It does not matter whether the subscriptions have messages now, because they collect more while their consumers are disconnected.
	{[]string{"subscriptionExpirySeconds"}, "expiry would delete unused subscriptions sooner", "deletes unused subscriptions sooner",
		func(d *queue.Definition, q *Queue) bool {
			is, was := d.Topic.ExpirySeconds, q.Definition.Topic.ExpirySeconds
			return is > 0 && (was == 0 || is < was)
		}},
}

func (s *lossySetting) key() string { return s.attributes[0] }

// wouldDrop reports whether the definition d changes the setting of q, which may be nil, so that it drops messages.
func (s *lossySetting) wouldDrop(h Host, d *queue.Definition, q *Queue) bool {
	return q != nil && TypeOf(q.Definition) == TypeOf(d) && s.drops(d, q) && !slices.Equal(s.inDefinition(h, q.Definition), s.inDefinition(h, d))
}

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
	t := config.TypeByName(TypeOf(d))
	return slices.DeleteFunc(slices.Clone(s.attributes), func(name string) bool { return t.Attribute(name) == nil })
}

// inDefinition returns the setting as the arguments of a request.
func (s *lossySetting) inDefinition(h Host, d *queue.Definition) (arguments []string) {
	for _, name := range s.attributesOf(d) {
		arguments = append(arguments, fmt.Sprint(name, "=", h.Value(d, name)))
	}
	return arguments
}

// withoutLosses returns the step's section with the stored value of each unedited setting that would drop messages, and warns about
// these. mayBeEdit reports whether the file may have a new edit of a setting.
func (p *Plan) withoutLosses(step *Step, mayBeEdit func(*lossySetting) bool) *config.Entity {
	e, d, q := step.Section, step.wanted, step.stored
	safe := e
	for _, s := range lossySettings {
		isNew := mayBeEdit(s) && !(p.clustered && p.record.isFormer(e, d, s))
		edited := p.record.noteAttempt(e, s, isNew)
		if edited || !s.wouldDrop(p.host, d, q) {
			continue
		}
		attributes := s.attributesOf(d)
		for _, name := range attributes {
			safe = WithAttribute(safe, name, p.host.Value(q.Definition, name))
		}
		p.warnOfDifference(e, describeAttributes(p.host, attributes, q.Definition, d),
			"The stored value is kept, because the file's "+s.risk+". "+s.howToApply(p.host, e, d))
	}
	return safe
}

// howToApply tells the operator how to apply the setting of the section e, which defines d, after it was kept.
func (s *lossySetting) howToApply(h Host, e *config.Entity, d *queue.Definition) string {
	if !e.Type.Allows("UPDATE") {
		return "To apply it, give " + s.key() + " a value in the file that it has not had before"
	}
	identity, _ := config.Identity(e, nil)
	return "To use the file's value, run " +
		safetext.NewCommand("qdmanage", "update", "--type", e.Type.Name).Option("--identity", identity).Words(s.inDefinition(h, d)...).String()
}

// lossOf describes what the definition d drops if it replaces that of q, or returns "".
func lossOf(h Host, d *queue.Definition, q *Queue) string {
	var effects []string
	for _, s := range lossySettings {
		if s.wouldDrop(h, d, q) {
			effects = append(effects, s.effect)
		}
	}
	return strings.Join(slices.Compact(effects), " and ")
}
