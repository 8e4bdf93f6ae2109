package queue

// Topic is the part of a definition that makes it a topic. A topic holds no messages: it copies them to its subscriptions.
type Topic struct {
	Enabled bool
}

// Subscription is the part of a definition that makes the queue a subscription to a topic.
type Subscription struct {
	Topic string // the topic's name
}
