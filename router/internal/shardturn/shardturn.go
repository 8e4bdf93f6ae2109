// Package shardturn decides which shard of a queue may deliver to a transacted consumer
// (QUEUE 5.11). A transaction has one broker, so the shard changes only when the consumer has no
// message pending: queued for it, unsettled, or acknowledged in an open transaction.
package shardturn

import (
	"math"
	"slices"
	"time"
)

const (
	// minRun is the number of messages that a shard may deliver to a busy consumer although another
	// shard waits.
	minRun = 100
	// unlimited is the allowance of a shard that may use all the consumer's credit.
	unlimited = math.MaxUint32
	// FirstAcknowledgementWait is how long other shards wait for a consumer that may not be
	// transacted at all.
	FirstAcknowledgementWait = 3 * time.Second

	maxSplits = 3
)

// A Turn records which shard may currently deliver to one transacted consumer, and which shards
// wait to be next.
type Turn struct {
	current string
	waiting []string // the other shards that have offered a message, oldest first
	run     int      // the messages that the current shard has delivered since it became current
	batch   int      // the number of acknowledgements in the latest commit
	splits  int      // the transactions since the latest commit that have needed two brokers
}

// New returns a Turn in which the given shard is the first to deliver to the consumer.
func New(shard string) Turn { return Turn{current: shard} }

// BelongsTo reports whether a shard's messages may go to the consumer.
func (t *Turn) BelongsTo(shard string) bool { return shard == t.current }

// Count records that the current shard has delivered a message.
func (t *Turn) Count() { t.run++ }

// Await records that a shard other than the current one has offered a message. The caller must
// release that message.
func (t *Turn) Await(shard string) {
	if !slices.Contains(t.waiting, shard) {
		t.waiting = append(t.waiting, shard)
	}
}

// IsAwaited reports whether another shard of the queue has offered a message, and waits to become
// the one that delivers to the consumer.
func (t *Turn) IsAwaited() bool { return len(t.waiting) > 0 }

// Advance makes the shard that has waited longest the current one. [Turn.IsAwaited] must be true.
func (t *Turn) Advance() { t.current, t.waiting, t.run = t.waiting[0], t.waiting[1:], 0 }

// Allowance returns how much credit a shard may have while the consumer has pending messages. A
// shard that is neither current nor waiting gets one credit, so that it can show that it has
// messages. The current shard stops at a multiple of the consumer's commit size, because a consumer
// may wait for a full batch before it commits.
func (t *Turn) Allowance(shard string, pending int) uint32 {
	switch {
	case slices.Contains(t.waiting, shard):
		return 0
	case shard != t.current:
		return 1
	case !t.IsAwaited():
		return unlimited
	case pending == 0:
		return 0
	case t.run < minRun || t.batch == 0:
		return unlimited
	}
	return uint32((t.batch - pending%t.batch) % t.batch)
}

// NoteCommit records batch, the number of acknowledgements in a committed transaction.
// [Turn.Allowance] then changes shards at multiples of that number.
func (t *Turn) NoteCommit(batch int) { t.batch, t.splits = batch, 0 }

// NoteSplit records a transaction that has failed because it needed two brokers; see
// [Turn.IsHopeless].
func (t *Turn) NoteSplit() { t.splits++ }

// IsHopeless reports whether maxSplits transactions since the last commit have needed two brokers.
// Their rollbacks use up no delivery attempt, so nothing else would end the loop.
func (t *Turn) IsHopeless() bool { return t.splits >= maxSplits }
