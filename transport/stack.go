package transport

// growStack grows the caller's stack in one step to the size that reading a connection needs. Otherwise the stack is doubled
// and copied several times, which is 5% of the cost of a client that connects and attaches a few links. Pass 0 and ignore the
// result; both only keep the compiler from removing the frame.
//
//go:noinline
func growStack(i int) byte {
	var frame [5 << 10]byte
	return frame[i]
}
