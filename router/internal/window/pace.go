package window

import "sync/atomic"

// A Pace estimates a consumer's speed, by counting its outcomes in the current and the previous
// second. Concurrent additions may be lost.
type Pace struct{ packed atomic.Uint64 } // the second in 32 bits, and the two counts in 16 each

const maxCount = 1<<16 - 1

// Add records n outcomes.
func (p *Pace) Add(n, second uint32) {
	last, this := p.counts(second)
	p.packed.Store(uint64(second)<<32 | last<<16 | min(this+uint64(n), maxCount))
}

func (p *Pace) counts(second uint32) (last, this uint64) {
	all := p.packed.Load()
	counts := uint32(all) << (16 * min(max(int32(second-uint32(all>>32)), 0), 2))
	return uint64(counts >> 16), uint64(counts & maxCount)
}

// Backlog returns a consumer's unsettled messages, discounted by its speed, because a fast
// consumer's unsettled messages are mostly in transit (RT F24a).
func (p *Pace) Backlog(unsettled int64, second uint32) int64 {
	const step = 250
	last, this := p.counts(second)
	return unsettled / int64(1+2*((last+this)/step))
}
