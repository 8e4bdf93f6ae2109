package store

// WholeFrames returns the length of the longest prefix of encoded operations that ends with a complete frame.
func WholeFrames(b []byte) (n int) {
	for f, rest, ok := cutFrame(b); ok; f, rest, ok = cutFrame(rest) {
		n += len(f)
	}
	return n
}
