package broker

import (
	"fmt"
	"slices"

	"qdrouter/broker/queue"
)

// This file has the rule that no deletion, update or move drops messages unless its caller consents
// (MG 9.3). Each check runs under the lock of its operation, so no earlier count matters.

// A LossError refuses an operation that would drop messages.
type LossError struct {
	// Settings are the attributes, as a section names them, whose new values would drop messages.
	// It is nil unless the operation is an update.
	Settings []string
	text     string
}

func (e *LossError) Error() string { return e.text }

// describe returns the kind and name of a node, for an error.
func (n *node) describe() string {
	return fmt.Sprintf("the %s %q", n.noun(), n.q.Definition.Name)
}

func (n *node) noun() string {
	switch {
	case n.topic != nil:
		return "topic"
	case n.subscription != nil:
		return "subscription"
	}
	return "queue"
}

// holders returns the queues that hold a node's messages: a topic's subscriptions, or the node itself.
func (n *node) holders() []*node {
	if n.topic != nil {
		return n.topic.all()
	}
	return []*node{n}
}

// depth returns the number of messages in the queue or, for a topic, in its subscriptions.
func (n *node) depth() (count int64) {
	for _, h := range n.holders() {
		count += h.q.Stats().Count
	}
	return count
}

// checkEmpty returns an error unless a queue or topic can be deleted without the loss of a message.
func (n *node) checkEmpty(k *core) error {
	switch count := n.depth(); {
	case k.mayLackMessages(n.q):
		return fmt.Errorf("the leader's store is damaged, so it cannot tell whether %q is empty: try again when it has resynced", n.q.Definition.Name)
	case count == 0:
		return nil
	case n.topic != nil:
		return &LossError{text: fmt.Sprintf("the subscriptions of %s have %s", n.describe(), countOf(count, "message"))}
	default:
		return &LossError{text: fmt.Sprintf("%s has %s", n.describe(), countOf(count, "message"))}
	}
}

// A lossySetting is a part of a definition that can drop messages which a queue already has. A TTL
// and a selector are not among them, because they apply only to later messages.
type lossySetting struct {
	attributes []string
	isExact    bool // drops returns the number of messages, and not an upper bound
	// drops returns how many messages of h are dropped if h, or its topic, changes from was to d.
	drops func(h *node, was, d *queue.Definition) int64
}

var lossySettings = []lossySetting{
	{[]string{"maxCount", "limitPolicy"}, true, func(h *node, _, d *queue.Definition) int64 {
		if !d.Ring || d.MaxCount == 0 {
			return 0
		}
		return max(0, h.q.Stats().Count-d.MaxCount)
	}},
	{[]string{"maxSize", "limitPolicy"}, false, func(h *node, _, d *queue.Definition) int64 {
		if s := h.q.Stats(); d.Ring && d.MaxSize > 0 && s.Size > d.MaxSize {
			return s.Count
		}
		return 0
	}},
	{[]string{"lastValueKey"}, false, func(h *node, was, d *queue.Definition) int64 {
		if d.LastValueKey == "" || d.LastValueKey == was.LastValueKey {
			return 0
		}
		return max(0, h.q.Stats().Count-1)
	}},
	{[]string{"subscriptionExpirySeconds"}, false, func(h *node, was, d *queue.Definition) int64 {
		from, to := was.Topic.ExpirySeconds, d.Topic.ExpirySeconds
		if isSooner := to > 0 && (from == 0 || to < from); isSooner && h.isClientSubscription() && !h.hasConsumer() {
			return h.q.Stats().Count
		}
		return 0
	}},
}

// checkRedefinition returns a *LossError if the definition d would drop messages of a queue or
// topic. A replication log holds only events, whose messages stay in their queues.
func (n *node) checkRedefinition(d *queue.Definition) error {
	was := n.q.Definition
	if was.Role == queue.Log || *d == *was {
		return nil
	}
	for _, s := range lossySettings {
		var count int64
		for _, h := range n.holders() {
			count += s.drops(h, was, d)
		}
		if count > 0 {
			return &LossError{s.attributes, fmt.Sprintf("the new %s would drop %s of %s", s.attributes[0], describeLoss(count, s.isExact), n.describe())}
		}
	}
	return nil
}

func describeLoss(count int64, isExact bool) string {
	if isExact {
		return countOf(count, "message")
	}
	return "up to " + countOf(count, "message")
}

// CheckUpdate returns the *LossError with which [Broker.UpdateFor] would now refuse d, or nil.
func (b *Broker) CheckUpdate(d *queue.Definition) error {
	k := b.lock()
	defer k.unlock()
	if n := k.nodes[d.Name]; n != nil {
		return n.checkRedefinition(d)
	}
	return nil
}

// checkOverflow returns a *LossError if the ring queue n has no space for count more messages.
func (n *node) checkOverflow(count int64) error {
	d := n.q.Definition
	if over := min(count, n.q.Stats().Count+count-d.MaxCount); d.Ring && d.MaxCount > 0 && over > 0 {
		return &LossError{text: fmt.Sprintf("%s is a ring for %s, and would drop %s", n.describe(), countOf(d.MaxCount, "message"), countOf(over, "message"))}
	}
	return nil
}

// checkDisplacement returns a *LossError if n would drop one of its messages to take m.
func (n *node) checkDisplacement(m *queue.Message) error {
	d, s := n.q.Definition, n.q.Stats()
	if _, replaces := n.q.Replaces(m); replaces || (n.q.HasUnscanned() && s.Count > 0) {
		return &LossError{text: fmt.Sprintf("%s keeps only the last message for each %s, and the next one would replace 1 of its %d", n.describe(), d.LastValueKey, s.Count)}
	}
	if d.Ring && d.MaxSize > 0 && s.Count > 0 && s.Size+int64(m.Size) > d.MaxSize {
		return &LossError{text: fmt.Sprintf("%s is a full ring, and would drop %s", n.describe(), describeLoss(s.Count, false))}
	}
	return n.checkOverflow(1)
}

// A Retirement is the removal of a queue, topic or subscription from a configuration file, which
// cannot consent to a loss.
type Retirement struct {
	Name string
	// Subscriptions are those of the topic that have left the file too. They are deleted with it, or
	// not at all.
	Subscriptions []string
	// HasSuccessor says that another broker has the name, where its consumers can continue.
	HasSuccessor bool
}

// An InUseError refuses a [Retirement] because consumers or a durable subscription need the name.
type InUseError struct{ text string }

func (e *InUseError) Error() string { return e.text }

// Retire deletes a queue, topic or subscription on which nothing depends any more. Otherwise it
// returns a *LossError or an *InUseError.
func (b *Broker) Retire(r Retirement) error {
	return b.executeOnQueue(r.Name, func(k *core, n *node) error {
		if err := n.checkRetirement(k, r); err != nil {
			return err
		}
		n.delete(k)
		return nil
	})
}

// CheckRetirement returns the error with which [Broker.Retire] would now refuse r, or nil.
func (b *Broker) CheckRetirement(r Retirement) error {
	k := b.lock()
	defer k.unlock()
	if n := k.nodes[r.Name]; n != nil {
		return n.checkRetirement(k, r)
	}
	return nil
}

func (n *node) checkRetirement(k *core, r Retirement) error {
	if err := n.checkEmpty(k); err != nil {
		return err
	}
	for _, h := range n.holders() {
		d := h.q.Definition
		if h != n && d.Subscription.Durable && !slices.Contains(r.Subscriptions, d.Name) {
			return &InUseError{fmt.Sprintf("%s has the durable subscription %q", n.describe(), d.Name)}
		}
		hasClients := !h.forwards && (h.info(k).Consumers > 0 || h.expectsConsumer(k)) // a forwarding queue is its own consumer
		if hasClients && !r.HasSuccessor {
			return &InUseError{h.describe() + " has consumers"}
		}
	}
	return nil
}
