package window

import "sync/atomic"

// A Pace counts the recent outcomes of a consumer. The count halves each second. Concurrent additions may be lost.
type Pace struct{ secondAndCount atomic.Uint64 }

// Add records n outcomes.
func (p *Pace) Add(n, second uint32) {
	p.secondAndCount.Store(uint64(second)<<32 | uint64(p.recent(second)+n))
}

func (p *Pace) recent(second uint32) uint32 {
	both := p.secondAndCount.Load()
	return uint32(both) >> max(0, int32(second-uint32(both>>32)))
}

// Backlog discounts a consumer's unsettled messages by its pace (RT F24a). Those of a fast one are mostly in transit.
func (p *Pace) Backlog(unsettled int64, second uint32) int64 {
	const step = 2 * circulating
	return unsettled / int64(1+p.recent(second)/step)
}
