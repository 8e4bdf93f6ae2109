package broker

import "qdrouter/address"

// A TopicFeed says what would become of the messages that are forwarded to a topic.
type TopicFeed struct {
	IsFed   bool     // a queue of this broker forwards to the topic, or another broker's queue has a link to it now
	Durable []string // the names of the topic's durable subscriptions
}

// FeedOf returns the [TopicFeed] of a topic, or the zero value if there is no such topic.
func (b *Broker) FeedOf(topic string) (feed TopicFeed) {
	k := b.lock()
	defer k.unlock()
	n := k.lookupConfigured(topic)
	if n == nil || n.topic == nil {
		return feed
	}
	for _, l := range n.senders {
		feed.IsFed = feed.IsFed || l.forward != nil
	}
	for _, f := range k.forwarders {
		feed.IsFed = feed.IsFed || address.Plain(f.to) == address.Plain(topic)
	}
	for _, s := range n.topic.all() {
		if d := s.q.Definition; d.Subscription.Durable {
			feed.Durable = append(feed.Durable, d.Name)
		}
	}
	return feed
}
