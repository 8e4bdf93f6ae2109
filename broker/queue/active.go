package queue

// Standby reports whether the consumer gets nothing because the queue has a single active consumer.
// Another consumer is active, or the previous one still has unsettled messages, which the next must
// get first if they return. Browsers are never on standby.
func (c *Consumer) Standby() bool {
	q := c.queue
	if q == nil || !q.Definition.SingleActiveConsumer || c.Browse || c.watches || q.active == c {
		return false
	}
	return q.Unsettled() > 0 || (q.active != nil && !q.active.Relay)
}

// Active returns the single active consumer, or nil if the queue has none.
func (q *Queue) Active() *Consumer { return q.active }

// activate makes c the one consumer that gets the messages of a queue with a single active
// consumer, and reports whether c may get messages. It returns false while c must wait for another
// consumer or for unsettled messages. A browser may get messages, but does not take the role.
func (c *Consumer) activate() bool {
	if c.Standby() {
		return false
	}
	if q := c.queue; !c.Browse {
		succeeds := q.active != c
		if q.setActive(c, rank{}); succeeds && q.groups != nil {
			q.inheritGroups(c)
		}
	}
	return true
}

// inheritGroups gives the new active consumer the groups whose unsettled messages are still being
// dequeued. It would otherwise skip those groups, and so get the queue's messages out of order.
func (q *Queue) inheritGroups(c *Consumer) {
	for _, g := range q.groups.byID {
		if g.owner == nil && g.unsettled > 0 {
			q.own(c, g)
			q.reopen(g)
		}
	}
}

// setActive makes c the active consumer. The others lose their message groups.
func (q *Queue) setActive(c *Consumer, r rank) {
	if c.roleRank = r; q.active == c {
		return
	}
	q.active = c
	for _, other := range q.consumers { // other consumers can own groups from resuming a lost link, or from before the setting was on
		if other != c {
			q.disownGroups(other)
		}
	}
}
