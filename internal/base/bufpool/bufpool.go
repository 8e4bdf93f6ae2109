// Package bufpool reuses byte buffers in size classes, so that copying a message of a few kilobytes allocates nothing.
package bufpool

import "sync"

const (
	step = 4 << 10

	// Min is the smallest size for which a pooled buffer is worth the rounding up.
	Min = step
	// Max is the largest pooled size.
	Max = 256 << 10
)

// A Buffer has a capacity that is a multiple of 4 KiB. B must not grow beyond it.
type Buffer struct{ B []byte }

var classes [Max/step + 1]sync.Pool

// Capacity returns the capacity of the buffer that Get returns for a size.
func Capacity(size int) int { return (size + step - 1) / step * step }

// Get returns an empty buffer for up to size bytes, which must not exceed Max.
func Get(size int) *Buffer {
	size = Capacity(size)
	if b, _ := classes[size/step].Get().(*Buffer); b != nil {
		return b
	}
	return &Buffer{make([]byte, 0, size)}
}

// Release returns the buffer to its pool. No slice of it may be used afterwards. It does nothing for a nil buffer.
func (b *Buffer) Release() {
	if b == nil {
		return
	}
	if Poison {
		all := b.B[:cap(b.B)]
		for i := range all {
			all[i] = 0xdb
		}
	}
	b.B = b.B[:0]
	classes[cap(b.B)/step].Put(b)
}

// Poison makes Release overwrite the buffer, so that a test sees any later use. Set it before buffers are in use.
var Poison bool
