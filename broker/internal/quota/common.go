package quota

import (
	"math/bits"

	"qdrouter/broker/queue"
)

// This file keeps all queues together within maxMemory by pausing senders (QUEUE 11). The memory of
// declared queues is in no account, so it never makes the broker refuse a consumer, a commit or a
// dead letter.

// Common is a snapshot of the memory that all queues and clients use together, in bytes. It decides
// which queues pause their senders to stay within maxMemory.
type Common struct {
	limit    int64
	used     int64 // bytes in use, including those of declared queues
	declared int64
	queues   int
}

// Common returns a snapshot of the memory that all queues and clients use together, which decides
// whether queues pause their senders. queues is the broker's number of queues.
func (b *Book) Common(queues int) Common {
	return Common{limit: b.limits.Memory, used: b.total.Memory + b.declared, declared: b.declared, queues: queues}
}

// IsScarce reports whether queues may have to pause their senders: more than half of maxMemory is
// used, and declared queues use more than an eighth. They may always use that eighth, whatever
// clients do, and the quotas bound the rest.
func (c Common) IsScarce() bool { return c.declared > c.limit/8 && c.used > c.limit/2 }

// IsCritical reports whether more than seven eighths of maxMemory are used. The rest is reserved
// for each queue's minimum allowance.
func (c Common) IsCritical() bool { return c.used > c.limit/8*7 }

// allowance returns what each queue may always hold, so that messages keep flowing to consumers
// that keep up.
func (c Common) allowance() int64 { return c.limit / 8 / int64(max(c.queues, 32)) }

// Pauses reports whether a queue that holds size bytes must pause its senders to keep the broker
// within maxMemory. No queue pauses unless declared queues use more than an eighth of it; see
// [Common.IsScarce]. Large queues then pause when three quarters are in use, and all but the
// smallest at seven eighths. paused is its current state. midWork says that a client may have to
// send in order to finish a transaction, or its work on a message.
func (c Common) Pauses(size int64, paused, midWork bool) bool {
	if !c.IsScarce() || size <= c.allowance() {
		return false
	}
	if paused {
		c.used += c.limit / 32
	}
	return c.IsCritical() || (c.used > c.limit/4*3 && size > c.limit/32 && !midWork)
}

// Used returns the bytes in use.
func (c Common) Used() int64 { return c.used }

// Limit returns maxMemory.
func (c Common) Limit() int64 { return c.limit }

// WithoutClients returns c with only the memory of declared queues counted. Use it for a queue with
// an open transaction, whose own bytes must not keep it from finishing.
func (c Common) WithoutClients() Common {
	c.used = c.declared
	return c
}

// Room returns how much credit a queue may give for messages of size bytes while the broker's
// memory is scarce: enough for about a quarter of what is free, and at least 1.
func (c Common) Room(size int64) int64 { return max(1, max((c.limit-c.used)/4, c.allowance())/size) }

// A Share is the bytes of memory that one of the operator's queues counts towards the broker's
// maxMemory. No user's quota is charged for them.
type Share struct{ size int64 }

// ResizeShare sets the bytes of memory that a declared queue counts towards maxMemory.
func (b *Book) ResizeShare(s *Share, size int64) {
	b.declared += size - s.size
	s.size = size
}

// Subscriptions to one topic with one selector share their payloads, so only the largest backlog
// among them takes memory (QUEUE 11.1).

const (
	minSharedBacklog = 16 << 10 // bytes that count for each subscription, so that one which keeps up needs no bookkeeping
	unsharedSize     = 64       // bytes of a message that no other copy shares
)

type backlogGroup struct{ topic, selector string }

// A Backlog is the memory that one subscription shares with the others that have the same topic and
// selector.
type Backlog struct {
	group *backlogSizes // the backlogs with the same topic and selector; nil if size is 0
	size  int64
}

type backlogSizes struct {
	key   backlogGroup
	count map[int64]int // the number of subscriptions with each size
}

func (g *backlogSizes) largest() (most int64) {
	for size := range g.count {
		most = max(most, size)
	}
	return most
}

// add changes the number of subscriptions with a size, and returns the change of the largest size.
func (g *backlogSizes) add(size int64, more int) int64 {
	before := g.largest()
	g.count[size] += more
	if g.count[size] == 0 {
		delete(g.count, size)
	}
	return g.largest() - before
}

type sharedBacklogs map[backlogGroup]*backlogSizes

// replace sets the size of b, and returns the change of the memory in use. It rounds the size down
// to five significant bits, so that a group has few distinct sizes.
func (all *sharedBacklogs) replace(b *Backlog, key backlogGroup, size int64) (change int64) {
	dropped := max(0, bits.Len64(uint64(size))-5)
	size = size >> dropped << dropped
	if size == b.size {
		return 0
	}
	old := *b
	*b = Backlog{size: size}
	if size > 0 {
		if *all == nil {
			*all = sharedBacklogs{}
		}
		if (*all)[key] == nil {
			(*all)[key] = &backlogSizes{key, map[int64]int{}}
		}
		b.group = (*all)[key]
		change = b.group.add(size, 1)
	}
	if old.size > 0 {
		change += old.group.add(old.size, -1)
		if len(old.group.count) == 0 {
			delete(*all, old.group.key)
		}
	}
	return change
}

// ResizeBacklog splits size, the memory of the declared subscription q. It counts the part that q
// shares with similar subscriptions in entry, and returns the rest, which the caller counts as the
// [Share] of q.
func (b *Book) ResizeBacklog(entry *Backlog, q *queue.Queue, size int64) (own int64) {
	if size <= minSharedBacklog && entry.size == 0 {
		return size
	}
	d := &q.Definition.Subscription
	own = min(size, minSharedBacklog+q.Stats().Count*unsharedSize)
	b.declared += b.backlogs.replace(entry, backlogGroup{d.Topic, d.Selector}, size-own)
	return own
}
