package queue

import "slices"

// Consumers with the same Match skip the same messages, unless they own groups or have exclusions.
// So each can start where the furthest of them, their scout, has stopped, and a message is skipped
// once for all of them.

// maxCopiedVisits bounds the cost of copying the position of another consumer with the same
// selector.
const maxCopiedVisits = 128

// Follow saves c from testing messages that scout, another consumer with the same selector, has
// already skipped. It moves c to the position of scout, if that is further and passes no message
// that c may take. scout may be nil or detached. Follow returns the consumer to pass as scout next
// time.
func (c *Consumer) Follow(scout *Consumer) *Consumer {
	switch {
	case scout == nil || scout == c || scout.cursors == nil || scout.HasExclusions():
		return c
	case c.cursors == nil && !c.queue.HasGroups(): // c has nothing to skip
		return scout
	}
	scout.catchUp() // catching up may move the scout back, which c would otherwise repeat after each call
	own, _ := c.cursors.progress()
	theirs, visits := scout.cursors.progress()
	switch {
	case theirs <= own || visits > maxCopiedVisits:
		return c
	case c.HasGroups():
		return scout
	case c.cursors == nil:
		c.resetCursors()
	}
	for p, k := range scout.cursors {
		k.revisit = slices.Clone(k.revisit)
		c.cursors[p] = k
	}
	c.returnsRead = scout.returnsRead
	return c
}

// progress returns a measure of how far the cursors are, and the number of the messages and ranges
// that they must see again. at may be nil.
func (at *cursors) progress() (sum Seq, visits int) {
	for p := 0; at != nil && p < len(at); p++ {
		sum, visits = sum+at[p].next, visits+len(at[p].revisit)
	}
	return sum, visits
}
