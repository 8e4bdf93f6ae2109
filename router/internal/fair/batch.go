package fair

import "time"

// The limits of a Batch, in bytes.
const (
	minBatch = 4 << 10
	maxBatch = 256 << 10
)

// batchTime is how long the network should need for one batch.
const batchTime = 2 * time.Millisecond

// A Batch limits how many bytes a connection encodes ahead of its socket. No later message can
// overtake encoded bytes, so the limit adapts to the network's speed.
type Batch struct {
	// extra is how many bytes more than minBatch the network takes in batchTime. It is negative on a
	// slow link, so that a write that happens to fit into the socket does not raise the limit.
	extra  int
	used   bool // the latest write has filled at least half of the batch; cleared by Age
	usedAt int64
}

// batchLifetime is for how many nanoseconds a size that is not needed stays valid.
const batchLifetime = int64(100 * time.Millisecond)

// Age resets the size if no write has needed it for batchLifetime, because the network may be
// slower by the next burst. Call it after Wrote.
func (b *Batch) Age(now int64) {
	switch {
	case b.used:
		b.used, b.usedAt = false, now
	case now-b.usedAt > batchLifetime:
		b.extra = min(b.extra, 0)
	}
}

// Size returns the current limit, in bytes.
func (b *Batch) Size() int { return minBatch + max(b.extra, 0) }

// Wrote adapts the size limit to a finished write. The limit shrinks if the write has waited long
// for the socket, and otherwise grows by an eighth if the write has used at least half of it. Even a slow link's
// socket takes the start of a burst at once, so faster growth would let seconds of output be encoded ahead.
func (b *Batch) Wrote(bytes int, waited time.Duration) {
	b.used = 2*bytes >= b.Size()
	switch {
	case waited > batchTime:
		b.extra = min(b.extra, int(time.Duration(bytes)*batchTime/waited)-minBatch)
	case b.used:
		b.extra = min(b.extra+b.Size()/8, maxBatch-minBatch)
	}
}
