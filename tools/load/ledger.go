package load

import (
	"math"
	"math/bits"
	"time"
)

// A ledger is the set of one sender's sequence numbers that are accounted for. It stores only the
// pages that still lack a number, so its size depends on the gaps and not on the messages.
type ledger struct {
	pages uint64           // the number of pages started so far; those that are not in open are full
	open  map[uint64]*page // the pages that still lack a number, by page number
	last  *page            // the page that was used last, or nil
}

const pageNumbers = 4096

type page struct {
	number uint64
	count  int
	bits   [pageNumbers / 64]uint64
}

// add adds a sequence number, and reports whether it is new.
func (l *ledger) add(seq uint64) bool {
	number := seq / pageNumbers
	if l.last == nil || l.last.number != number {
		if l.open == nil {
			l.open = map[uint64]*page{}
		}
		for ; l.pages <= number; l.pages++ {
			l.open[l.pages] = &page{number: l.pages}
		}
		l.last = l.open[number]
	}
	p, word, bit := l.last, seq%pageNumbers/64, uint64(1)<<(seq%64)
	if p == nil || p.bits[word]&bit != 0 {
		return false
	}
	p.bits[word] |= bit
	p.count++
	if p.count == pageNumbers {
		delete(l.open, number)
	}
	return true
}

// A histogram counts durations in buckets that are less than 1% wide.
type histogram struct {
	buckets [(64 - precision) << precision]int64
	count   int64
	max     time.Duration
}

// precision is the number of a duration's bits after its highest that select the bucket.
const precision = 7

func (h *histogram) add(d time.Duration) {
	d = max(d, 0)
	shift := max(bits.Len64(uint64(d))-precision-1, 0)
	h.buckets[shift<<precision+int(d>>shift)]++
	h.count++
	h.max = max(h.max, d)
}

// quantile returns the upper bound of the bucket with the quantile q, or 0 without durations.
func (h *histogram) quantile(q float64) time.Duration {
	rank := int64(math.Ceil(q * float64(h.count)))
	for i, n := range &h.buckets {
		rank -= n
		if rank <= 0 {
			shift := max(i>>precision-1, 0)
			return min(time.Duration(i-shift<<precision+1)<<shift-1, h.max)
		}
	}
	return h.max
}
