package queuelink

import (
	"net/url"
	"strings"

	"qdrouter/address"
)

// The name of a default dead-letter queue says whose it is (QUEUE 3.19). No store or directory
// records that, so every router can apply policy to the name, whoever has created the queue.
const (
	deadLetterSuffix = ".dead" // follows the name of a queue
	// DeadLetterMark stands between a topic and the name of its subscription. With a leading slash,
	// the dead letters of the topic "acme" would be in the address space of the tenant acme.
	DeadLetterMark = ".$dead/"
)

// These escapes keep a subscription's dead-letter queue from looking like a subscription, a
// wildcard or a URL.
var (
	escapeDeadLetterPart = strings.NewReplacer("%", "%25", ":", "%3A", "*", "%2A", "#", "%23", "$", "%24").Replace
	escapeSlashes        = strings.NewReplacer("/", "%2F").Replace
)

// DeadLetterName returns the name of the default dead-letter queue of a queue or subscription.
// Different sources have different ones. It returns "" if source is such a name itself.
func DeadLetterName(source string) string {
	topic, rest, ofClient := strings.Cut(source, SubscriptionMark)
	if ofClient {
		rest = escapeDeadLetterPart(rest) // it has a slash after the client id, unlike a declared name
	} else if declaredTopic, name, ok := SplitDeclared(source); ok {
		topic, rest = declaredTopic, escapeSlashes(escapeDeadLetterPart(name))
	} else if DeadLetterSource(source) == "" {
		return address.Plain(source) + deadLetterSuffix
	} else {
		return ""
	}
	if start, ok := strings.CutSuffix(rest, "."); ok { // an address loses its last separator
		rest = start + "%2E"
	}
	return escapeDeadLetterPart(address.Plain(topic)) + DeadLetterMark + rest
}

// DeadLetterSource returns the name of the queue or subscription whose default dead-letter queue
// is called name, or "".
func DeadLetterSource(name string) string {
	if strings.Contains(name, SubscriptionMark) || strings.Contains(name, DeclaredMark) {
		return ""
	}
	name = address.Plain(name)
	if topic, rest, ok := strings.Cut(name, DeadLetterMark); ok {
		mark := DeclaredMark
		if strings.Contains(rest, "/") {
			mark = SubscriptionMark
		}
		return unescape(topic) + mark + unescape(rest)
	}
	if source, ok := strings.CutSuffix(name, deadLetterSuffix); ok {
		return source
	}
	return ""
}

func unescape(text string) string {
	if plain, err := url.PathUnescape(text); err == nil {
		return plain
	}
	return text
}

// SplitClientSubscription returns the parts of the name of a durable subscription's queue. client
// is "" for a global subscription. ok is false for any other queue.
func SplitClientSubscription(queue string) (topic, client, name string, ok bool) {
	topic, rest, ok := strings.Cut(queue, SubscriptionMark)
	client, rest, _ = strings.Cut(rest, "/")
	name, _, _ = strings.Cut(rest, "/")
	return topic, unescape(client), unescape(name), ok
}
