package broker

import "qdrouter/address"

// A TopicFeed says what a broker knows of the messages that are forwarded to a topic.
type TopicFeed struct {
	Sources     []string // the names of this broker's queues and subscriptions that forward to the topic
	IsFedByLink bool     // a queue of another router has a link to the topic now
	IsEarly     bool     // the broker has only just opened, so such a link may not have attached yet
	Durable     []string // the names of the topic's durable subscriptions
}

// FeedOf returns the [TopicFeed] of a topic. If the broker lacks the topic, only Sources is set.
func (b *Broker) FeedOf(topic string) (feed TopicFeed) {
	k := b.lock()
	defer k.unlock()
	for n, f := range k.forwarders {
		if address.Plain(f.to) == address.Plain(topic) {
			feed.Sources = append(feed.Sources, n.q.Definition.Name)
		}
	}
	n := k.lookupConfigured(topic)
	if n == nil || n.topic == nil {
		return feed
	}
	feed.IsEarly = k.since(0) < patience
	for _, l := range n.senders {
		feed.IsFedByLink = feed.IsFedByLink || (l.forward != nil && l.forward.isRemote)
	}
	for _, s := range n.topic.all() {
		if d := s.q.Definition; d.Subscription.Durable {
			feed.Durable = append(feed.Durable, d.Name)
		}
	}
	return feed
}
