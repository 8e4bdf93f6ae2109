package broker

import (
	"cmp"
	"fmt"
	"maps"
	"strings"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// A wildcard subscription is sure to exist only at the primary of its template, and misses what is published elsewhere. This file keeps that from
// going unnoticed (QUEUE 7.11).

// A topicsBeyond is one result of [Options.TopicsBeyond], prepared for comparison with many wildcards.
type topicsBeyond struct {
	prefix  string
	keys    []directory.Key
	words   []queuelink.Words // of each key
	since   []uint64          // the version in which each key has appeared
	version uint64            // from wildcardIndex.lastVersion
}

// errBeyondReach returns why the new subscription s to the topic n would miss publishes, or nil.
func (n *node) errBeyondReach(k *core, s *queue.Subscription) *amqp.Error {
	switch {
	case !s.Wildcard:
		return nil
	case k.topics.bypassed[n]:
		return errLeftBehind(s.Topic)
	case n.isListedByName(k): // it no longer depends on its template here
		return nil
	}
	return n.beyondTemplate(k).missedBy(s.Topic, s.Topic[:s.Within], nil)
}

func errLeftBehind(wildcard string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: fmt.Sprintf("the wildcard %q matches topics that are served by "+
		"another broker, and no topicTemplate takes it there: have one broker serve both, or use a narrower wildcard", wildcard)}
}

// beyondTemplate returns the topics beyond the template of the wildcard n, or nil if there are none.
func (n *node) beyondTemplate(k *core) *topicsBeyond {
	t, x := n.coveringTemplate(k), &k.topics.wildcards
	if t == nil || k.opts.TopicsBeyond == nil {
		return nil
	}
	prefix := t.key()
	keys, was := k.opts.TopicsBeyond(prefix), x.beyond[prefix]
	if len(keys) == 0 {
		return nil
	}
	if was != nil && len(was.keys) == len(keys) && &was.keys[0] == &keys[0] { // the router replaces a result, and never changes one
		return was
	}
	x.lastVersion++
	b, since := &topicsBeyond{prefix: prefix, keys: keys, version: x.lastVersion}, map[directory.Key]uint64{}
	if was != nil {
		for i, key := range was.keys {
			since[key] = was.since[i]
		}
	}
	for _, key := range keys {
		b.words, b.since = append(b.words, queuelink.WordsOf(key.Name)), append(b.since, cmp.Or(since[key], b.version))
	}
	if x.beyond == nil {
		x.beyond = map[string]*topicsBeyond{}
	}
	x.beyond[prefix] = b
	return b
}

// missedBy explains why a wildcard cannot get all its topics that start with within, or returns nil. It ignores the keys that b has had since
// an earlier result. Either may be nil.
func (b *topicsBeyond) missedBy(wildcard, within string, earlier *topicsBeyond) *amqp.Error {
	if b == nil || b == earlier {
		return nil
	}
	var version uint64
	if earlier != nil && earlier.prefix == b.prefix {
		version = earlier.version
	}
	elsewhere := func(noun, name string) *amqp.Error {
		return &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: fmt.Sprintf("the wildcard %q matches the %s %q, which is served by "+
			"another broker than its topicTemplate: have one broker serve both, or use a narrower wildcard", wildcard, noun, name)}
	}
	words, own := queuelink.WordsOf(wildcard), queuelink.WordsOf(b.prefix)
	for i, since := range b.since {
		switch key := &b.keys[i]; {
		case since <= version:
		case key.Template && key.Name == b.prefix:
			return queuelink.WildcardNeedsUpgrade(wildcard)
		case key.Template && words.LosesTo(own, b.words[i]):
			return elsewhere("topicTemplate", key.Name)
		case !key.Template && words.Matches(b.words[i]) && strings.HasPrefix(key.Name, within):
			return elsewhere("topic", key.Name)
		}
	}
	return nil
}

// reportMissingTopics tells the operator and the consumers about wildcard subscriptions to which another broker has since added a topic.
func (k *core) reportMissingTopics() {
	x := &k.topics.wildcards
	maps.DeleteFunc(x.beyond, func(prefix string, _ *topicsBeyond) bool { return len(k.opts.TopicsBeyond(prefix)) == 0 })
	for _, t := range k.topics.byName {
		for _, a := range t.wildcards {
			var b *topicsBeyond
			if t.node != nil && t.node.q.Definition.Role == queue.Live {
				b = t.node.beyondTemplate(k)
			}
			why := b.missedBy(t.name, a.wildcard.within, a.wildcard.compared)
			if a.wildcard.compared = b; why != nil && !t.node.isListedByName(k) { // see errBeyondReach
				a.warnOfMiss(k, why)
			}
		}
	}
}

// warnOfMiss logs why wildcard subscriptions miss messages, and detaches their consumers once.
func (a *audience) warnOfMiss(k *core, why *amqp.Error) {
	k.opts.Logf("subscriptions miss messages, because %s", why.Description)
	for _, n := range a.subscriptions {
		n.subscription.missed = why
		n.schedule(k)
	}
}
