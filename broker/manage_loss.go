package broker

import (
	"fmt"
	"slices"

	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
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
	case n.topic != nil && n.topic.hasValues(k):
		return &LossError{text: fmt.Sprintf("%s has %s in its retained values and subscriptions", n.describe(), countOf(count, "message"))}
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
	// drops returns how many messages of h, or on their way to it, are dropped by the change c of h
	// or its topic.
	drops func(k *core, h *node, c *change) int64
}

// A change replaces the definition was of a queue or topic with d.
type change struct {
	was, d   *queue.Definition
	incoming backlog // at most what waits in other queues for this one, if d lets it in by dropping messages
}

var lossySettings = []lossySetting{
	{[]string{"maxCount", "limitPolicy"}, true, func(_ *core, h *node, c *change) int64 {
		if !c.d.Ring || c.d.MaxCount == 0 {
			return 0
		}
		return max(0, h.q.Stats().Count+c.incoming.count-c.d.MaxCount)
	}},
	{[]string{"maxSize", "limitPolicy"}, false, func(_ *core, h *node, c *change) int64 {
		if s := h.q.Stats(); c.d.Ring && c.d.MaxSize > 0 && s.Size+c.incoming.size > c.d.MaxSize {
			return s.Count + c.incoming.count
		}
		return 0
	}},
	{[]string{"lastValueKey"}, false, func(_ *core, h *node, c *change) int64 {
		if !c.setsKey() {
			return 0
		} else if h.holdsRetained() { // a retained value that lacks the new key is dropped, and all may lack it
			return h.q.Stats().Count
		}
		return max(0, h.q.Stats().Count+c.incoming.count-1)
	}},
	{[]string{"retain"}, true, func(_ *core, h *node, c *change) int64 {
		if c.d.Topic.Retain || !h.holdsRetained() {
			return 0
		}
		return h.q.Stats().Count
	}},
	{[]string{"slowSubscriberPolicy"}, false, func(_ *core, h *node, c *change) int64 {
		s := h.q.Stats()
		if !c.d.Topic.Drop || c.was.Topic.Drop || !exceeds(c.d, s.Count+c.incoming.count, s.Size+c.incoming.size) {
			return 0
		}
		return c.incoming.count
	}},
	{[]string{"subscriptionExpirySeconds"}, false, func(_ *core, h *node, c *change) int64 {
		from, to := c.was.Topic.ExpirySeconds, c.d.Topic.ExpirySeconds
		if isSooner := to > 0 && (from == 0 || to < from); isSooner && h.isClientSubscription() && !h.holdsRetained() && !h.hasConsumer() {
			return h.q.Stats().Count
		}
		return 0
	}},
	{[]string{"deadLetterAddress"}, false, func(k *core, h *node, c *change) int64 {
		to := c.d.NamedDeadLetterAddress()
		if c.d.DeadLetterAddress == c.was.DeadLetterAddress {
			return 0
		} else if c.d.DeadLetterAddress == "" && !h.isShortLived(k) {
			to = queuelink.DeadLetterName(h.q.Definition.Name)
		}
		return k.lossAt(to, h.waitingBacklog(func(line *heldLine) bool { return line != h.discards.held.lineFor(causeExpired) }))
	}},
	{[]string{"expiryAddress"}, false, func(k *core, h *node, c *change) int64 {
		if c.d.ExpiryAddress == c.was.ExpiryAddress {
			return 0
		}
		return k.lossAt(c.d.ExpiryAddress, h.waitingBacklog(func(line *heldLine) bool { return line == h.discards.held.lineFor(causeExpired) }))
	}},
}

func (c *change) setsKey() bool {
	return c.d.LastValueKey != "" && c.d.LastValueKey != c.was.LastValueKey
}

func exceeds(d *queue.Definition, count, size int64) bool {
	return (d.MaxCount > 0 && count > d.MaxCount) || (d.MaxSize > 0 && size > d.MaxSize)
}

// letterOverhead bounds the bytes that a dead letter's annotations take, apart from the name of its
// queue and the description.
const letterOverhead = 256

// waitingBacklog returns at most how much waits in the selected lines of n for a dead-letter or expiry
// address, with the annotations that it will get. Behind a waiting expired message, any other
// message of n may have expired too.
func (n *node) waitingBacklog(selects func(*heldLine) bool) (all backlog) {
	overhead := int64(letterOverhead + len(n.q.Definition.Name))
	for line := range n.discards.held.waiting {
		if !selects(line) {
			continue
		}
		if s := n.q.Stats(); line == n.discards.held.lineFor(causeExpired) {
			return backlog{s.Count, s.Size + s.Count*overhead}
		}
		for _, h := range line.messages {
			if m, ok := n.q.Get(h.seq); ok {
				all = backlog{all.count + 1, all.size + int64(m.Size) + overhead + int64(len(h.cause.description))}
			}
		}
	}
	return all
}

// lossAt returns at most how many messages are dropped if the waiting ones are sent to the address
// to, which is "" for none.
func (k *core) lossAt(to string, waiting backlog) (count int64) {
	if to == "" || waiting.count == 0 {
		return waiting.count
	}
	d, depths := k.definitionAt(to), []queue.Stats{{}}
	if n := k.lookupConfigured(to); n != nil {
		for _, h := range n.holders() {
			depths = append(depths, h.q.Stats())
		}
	}
	for _, s := range depths {
		if d != nil && (d.LastValueKey != "" || ((d.Ring || d.Topic.Drop) && exceeds(d, s.Count+waiting.count, s.Size+waiting.size))) {
			count = max(count, s.Count+waiting.count)
		}
	}
	return count
}

// checkRedefinition returns a *LossError if the definition d would drop messages of a queue or
// topic, or messages that wait for it. A replication log holds only events, whose messages stay in
// their queues.
func (n *node) checkRedefinition(k *core, d *queue.Definition) error {
	c := &change{was: n.q.Definition, d: d}
	if c.was.Role == queue.Log || *d == *c.was {
		return nil
	}
	if (d.Ring && !c.was.Ring) || (d.Topic.Drop && !c.was.Topic.Drop) || c.setsKey() {
		for _, source := range k.nodes {
			more := source.waitingBacklog(func(line *heldLine) bool { return !line.unwanted && k.lookupConfigured(line.to) == n })
			c.incoming = backlog{c.incoming.count + more.count, c.incoming.size + more.size}
		}
	}
	for _, s := range lossySettings {
		var count int64
		for _, h := range n.holders() {
			count += s.drops(k, h, c)
		}
		if count > 0 {
			loss := describeLoss(count, s.isExact && c.incoming.count == 0)
			return &LossError{s.attributes, fmt.Sprintf("the new %s would drop %s of %s", s.attributes[0], loss, n.describe())}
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
		return n.checkRedefinition(k, d)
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
