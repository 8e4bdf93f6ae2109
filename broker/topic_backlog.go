package broker

import "math/bits"

// Subscriptions to one topic with one selector share their payloads, so only the largest backlog among them takes memory (QUEUE 11.1).

const (
	minSharedBacklog = 16 << 10 // bytes that count for each subscription, so that one which keeps up needs no bookkeeping
	unsharedSize     = 64       // bytes of a message that no other copy shares
)

type backlogGroup struct{ topic, selector string }

// A sharedBacklog is the entry of one subscription in sharedBacklogs.
type sharedBacklog struct {
	group *backlogSizes // nil if size is 0
	size  int64
}

type backlogSizes struct {
	key   backlogGroup
	count map[int64]int // of subscriptions, by size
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
	if g.count[size] += more; g.count[size] == 0 {
		delete(g.count, size)
	}
	return g.largest() - before
}

type sharedBacklogs map[backlogGroup]*backlogSizes

// replace updates an entry, and returns the change of the memory in use. It keeps five bits of a size, so that a group has few of them.
func (all *sharedBacklogs) replace(b *sharedBacklog, key backlogGroup, size int64) (change int64) {
	dropped := max(0, bits.Len64(uint64(size))-5)
	if size = size >> dropped << dropped; size == b.size {
		return 0
	}
	old := *b
	*b = sharedBacklog{size: size}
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
		if change += old.group.add(old.size, -1); len(old.group.count) == 0 {
			delete(*all, old.group.key)
		}
	}
	return change
}
