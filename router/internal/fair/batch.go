package fair

import "time"

// The limits of a Batch, in bytes.
const (
	MinBatch = 4 << 10
	MaxBatch = 256 << 10
)

// batchTime is how long the network should need for one batch.
const batchTime = 2 * time.Millisecond

// A Batch is how much a connection encodes ahead of its socket. No later message can overtake that, so it follows the network's speed.
type Batch struct{ size int }

// Size returns the batch in bytes.
func (b *Batch) Size() int { return max(b.size, MinBatch) }

// Wrote records a write, and for how long it has waited for the socket.
func (b *Batch) Wrote(bytes int, waited time.Duration) {
	switch {
	case waited > batchTime:
		b.size = min(b.size, int(time.Duration(bytes)*batchTime/waited))
	case 2*bytes >= b.Size():
		b.size = min(2*b.Size(), MaxBatch)
	}
}
