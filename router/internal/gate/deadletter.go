package gate

import (
	"qdrouter/address"
	"qdrouter/internal/queuelink"
)

// A default dead-letter queue has the messages of its source, so the right to read or host it
// follows from the right to that source (QUEUE 3.19).

// LacksDeadLetters reports whether name is that of a default dead-letter queue, and the user may
// not receive from its source. An item that spells out the name is the operator's decision to allow
// it anyway.
func (r *Rights) LacksDeadLetters(name, user string) bool {
	source := queuelink.DeadLetterSource(name)
	if source == "" || r.Sources.HasExactly(name) {
		return false
	}
	who := Principal{User: user}
	topic, client, subscription, ofClient := queuelink.SplitClientSubscription(source)
	if !ofClient {
		return !who.mayUse(r.Sources, source, address.NameOf(source)) || queuelink.LacksDeclared(r.Sources, source, user)
	}
	if client == "" {
		client = subscription
	}
	hasAllTopics := r.Sources.Has(topic, user) && who.allowsDeclaredWildcard(r.Sources, topic+queuelink.DeclaredMark+address.AnyWord)
	return !hasAllTopics || (r.ClientIDs != nil && !r.ClientIDs.HasText(client, user))
}

// mayHostDeadLetters reports whether name is the default dead-letter queue of a queue or
// subscription that an edge router may host.
func (who Principal) mayHostDeadLetters(name string) bool {
	source, _, _, _ := queuelink.SplitClientSubscription(queuelink.DeadLetterSource(name)) // a client's subscription is hosted with its topic
	return source != "" && who.mayHostName(source)
}
