package management

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/broker"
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
	drops      func(d *queue.Definition, q *broker.QueueInfo) bool
}

var lossySettings = []*lossySetting{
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
	// It does not matter whether the subscriptions have messages now, because they collect more while their consumers are disconnected.
	{[]string{"subscriptionExpirySeconds"}, "expiry would delete unused subscriptions sooner", "deletes unused subscriptions sooner",
		func(d *queue.Definition, q *broker.QueueInfo) bool {
			is, was := d.Topic.ExpirySeconds, q.Definition.Topic.ExpirySeconds
			return is > 0 && (was == 0 || is < was)
		}},
}

func (s *lossySetting) key() string { return s.attributes[0] }

// wouldDrop reports whether the definition d changes the setting of q, which may be nil, so that it drops messages.
func (s *lossySetting) wouldDrop(d *queue.Definition, q *broker.QueueInfo) bool {
	return q != nil && sectionType(&q.Definition) == sectionType(d) && s.drops(d, q) && !slices.Equal(s.inDefinition(&q.Definition), s.inDefinition(d))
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

// A checkedSection is a section that a leader or single broker is about to apply.
type checkedSection struct {
	safe   *config.Entity    // what is applied in its place
	stored *broker.QueueInfo // its queue before that, or nil
}

// checkedSections has the results of checkSection, by the section in the file.
type checkedSections map[*config.Entity]checkedSection

// checkSection gives a section the stored value of each unedited setting that would drop messages of q, and warns about these. q is from
// storedQueues, or nil. mayBeEdit reports whether the file may have a new edit of a setting.
func (a *Agent) checkSection(r *appliedSections, e *config.Entity, q *broker.QueueInfo, mayBeEdit func(*lossySetting) bool) checkedSection {
	d, err := a.definitionOf(e)
	if err != nil {
		return checkedSection{e, q}
	}
	safe, clustered := e, a.server.Cluster(e.Str("broker")) != nil
	for _, s := range lossySettings {
		if r.noteAttempt(e, s, mayBeEdit(s) && !(clustered && r.isFormer(e, d, s))) || !s.wouldDrop(d, q) {
			continue
		}
		attributes := s.attributesOf(d)
		for _, name := range attributes {
			safe = withAttribute(safe, name, definitionValue(&q.Definition, name))
		}
		a.warnAboutDifference(e, describeAttributes(attributes, &q.Definition, d),
			"The stored value is kept, because the file's "+s.risk+". "+s.howToApply(e, d))
	}
	return checkedSection{safe, q}
}

// howToApply tells the operator how to apply the setting of the section e, which defines d, after it was kept.
func (s *lossySetting) howToApply(e *config.Entity, d *queue.Definition) string {
	if !e.Type.Allows(opUpdate) {
		return "To apply it, give " + s.key() + " a value in the file that it has not had before"
	}
	return "To use the file's value, run " +
		safetext.NewCommand("qdmanage", "update", "--type", e.Type.Name).Option("--identity", sectionKey(e)).Words(s.inDefinition(d)...).String()
}

// lossOf describes what the definition d drops if it replaces that of q, or returns "".
func lossOf(d *queue.Definition, q *broker.QueueInfo) string {
	var effects []string
	for _, s := range lossySettings {
		if s.wouldDrop(d, q) {
			effects = append(effects, s.effect)
		}
	}
	return strings.Join(slices.Compact(effects), " and ")
}
