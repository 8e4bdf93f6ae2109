package config

import (
	"strings"

	"qdrouter/address"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// nameSubscription completes the topic and the name of a subscription, whose name becomes its address TOPIC::NAME. The name may be given
// in that form, with or without the topic.
func nameSubscription(e *Entity) []error {
	if !e.Has("name") {
		return nil
	}
	for _, a := range e.Type.Attributes {
		if e.IsGiven(a.Name) && !a.Create {
			return []error{attrErrorf(e.Type, a.Name, "%s cannot be set: a declared subscription is durable and shared, and has its topic's settings", a.Name)}
		}
	}
	topic, name := address.Plain(e.Str("topic")), e.Str("name")
	if before, after, ok := queuelink.SplitDeclared(name); ok && (topic == "" || topic == address.Plain(before)) {
		topic, name = address.Plain(before), after
	}
	full := topic + queuelink.DeclaredMark + name
	switch _, parsed, _ := queuelink.SplitDeclared(full); {
	case topic == "":
		return []error{attrErrorf(e.Type, "topic", "a subscription needs a topic: set topic, or give the name as TOPIC::NAME")}
	case name == "" || parsed != name || address.Plain(full) != full || address.CheckAutoLink(full, 0) != nil || strings.Contains(full, queuelink.SubscriptionMark):
		return []error{attrErrorf(e.Type, "name", "'%s' cannot name a subscription to '%s', because '%s' is not the address of one", name, topic, full)}
	}
	e.Attrs["topic"], e.Attrs["name"] = topic, full
	if text := e.Str("selector"); strings.TrimSpace(text) == "" {
		delete(e.Attrs, "selector")
	} else if err := queuelink.CheckSelector(text); err != nil {
		return []error{attrErrorf(e.Type, "selector", "%v", err)}
	}
	return nil
}

// SubscriptionDefinition returns what a subscription section says about its queue. The other settings are those of the topic.
func SubscriptionDefinition(e, broker *Entity) *queue.Definition {
	topic, name, _ := queuelink.SplitDeclared(e.Str("name"))
	return &queue.Definition{Name: e.Str("name"), Durable: broker.HasStore() && isDurable(e), Waypoint: true, Forward: queue.Forward{To: e.Str("forwardTo")},
		Subscription: queue.Subscription{Topic: topic, Name: name, Durable: true, Shared: true, Selector: e.Str("selector"), Declared: true}}
}

func isDurable(e *Entity) bool { return !e.Has("durable") || e.Bool("durable") }

// checkSubscribedTopics reports each subscription among entities whose broker has no section for its topic, or cannot serve its wildcard.
// It gives the others the attribute durable of that section, which tells a new leader whether the store should have them.
func checkSubscribedTopics(entities []*Entity, report func(*Entity, error)) {
	named, templates := map[[2]string]*Entity{}, map[string]*queuelink.Templates[*Entity]{}
	var topics []topicSection
	for _, e := range entities {
		switch broker := e.Str("broker"); {
		case e.IsTemplate():
			if templates[broker] == nil {
				templates[broker] = &queuelink.Templates[*Entity]{}
			}
			templates[broker].Set(e.Str("prefix"), e)
		case e.Type.Name == "queue" || e.Type.Name == "topic":
			named[[2]string{broker, address.Plain(e.Str("name"))}] = e
		default:
			continue
		}
		if e.isTopic() {
			topics = append(topics, newTopicSection(e))
		}
	}
	for _, e := range entities {
		if e.Type.Name != "subscription" || !e.Has("broker") {
			continue
		}
		broker, topic := e.Str("broker"), e.Str("topic")
		found := named[[2]string{broker, topic}]
		if found == nil && templates[broker] != nil {
			found, _ = templates[broker].Match(topic)
		}
		if found == nil || !found.isTopic() {
			err := attrErrorf(e.Type, "topic", "the broker '%s' has no topic '%s' in this file: add a topic or topicTemplate section", broker, topic)
			err.missing = true
			report(e, err)
			continue
		}
		e.Attrs["durable"] = isDurable(found)
		if !queuelink.IsWildcard(topic) || !found.IsTemplate() {
			continue
		}
		if !queuelink.FitsWildcards(topic) {
			report(e, attrErrorf(e.Type, "topic", "a wildcard may have at most %d words and %d bytes", queuelink.MaxWildcardWords, queuelink.MaxWildcardBytes))
			continue
		}
		if err := queuelink.CheckDeclaredWildcard(topic, ""); err != nil {
			report(e, attrErrorf(e.Type, "topic", "%v", err))
			continue
		}
		if other := missedSection(queuelink.WordsOf(topic), newTopicSection(found), topics); other != nil {
			report(e, attrErrorf(e.Type, "topic", "the wildcard '%s' would miss the messages of the %s '%s', which is at the broker '%s': "+
				"declare both at one broker only, or use a narrower wildcard", topic, other.typeName, other.name, other.broker))
		}
	}
}

// A topicSection is a topic or a topicTemplate, whose name is its prefix.
type topicSection struct {
	typeName, broker, name string
	words                  queuelink.Words
	isTemplate             bool
}

func newTopicSection(e *Entity) topicSection {
	name := address.Plain(e.Str("name"))
	if e.IsTemplate() {
		name = queuelink.TemplatePrefix(e.Str("prefix"))
	}
	return topicSection{e.Type.Name, e.Str("broker"), name, queuelink.WordsOf(name), e.IsTemplate()}
}

// missedSection returns a section that may take publishes from a template's wildcard to another broker, or nil.
func missedSection(wildcard queuelink.Words, template topicSection, all []topicSection) *topicSection {
	scope := queuelink.NewWildcardScope(template.name)
	for i := range all {
		switch other := &all[i]; {
		case other.broker == template.broker:
		case other.isTemplate && other.name != template.name && wildcard.LosesTo(template.words, other.words) && scope.YieldsTo(other.name),
			!other.isTemplate && wildcard.Matches(other.words):
			return other
		}
	}
	return nil
}
