package amqp

// A decoded value takes more memory than its encoding: each item is an interface of 16 bytes, and most point to a header of
// their own. Lists of scalars grow by a factor of at most 16, but arrays of arrays of empty items by more than 100. So the
// decoder measures a value before it builds it.
const (
	decodeAllowance = 1 << 20 // bytes that any value may take when decoded
	decodeFactor    = 16      // further bytes for each byte of its encoding

	// unmeasured is the length up to which no encoding can exceed the allowance.
	unmeasured = decodeAllowance / 128
)

// Sizes of the parts of a decoded value on a 64-bit machine, in bytes.
const (
	sizeItem      = 16 // an interface
	sizeString    = 16
	sizeSlice     = 24
	sizeDescribed = 2 * sizeItem
	sizeArray     = sizeItem + 8 + sizeSlice
)

// emptyList is shared, so that decoding an empty list allocates nothing.
var emptyList any = List{}

// checkExpansion refuses a sequence of checked values that would take too much memory when decoded.
func checkExpansion(b []byte) error {
	if len(b) <= unmeasured {
		return nil
	}
	limit := decodeAllowance + decodeFactor*int64(len(b))
	if size := valuesSize(b); size > limit {
		return errExpansion(len(b), size, limit)
	}
	return nil
}

// DecodedSize returns about how many bytes of memory DecodeMessage needs for the message b, without allocating them. A caller
// that takes large messages from clients checks it against a limit of its own. The error is always amqp:decode-error.
func DecodedSize(b []byte) (int64, error) {
	if _, err := WalkMessage(b, DepthAll, true); err != nil {
		return 0, err
	}
	return valuesSize(b), nil
}

// DecodeCompactMessage is DecodeMessage for a client's message of any size. It refuses one that would take more than its length
// plus 1 MiB in memory, which allows long texts and data, and some tens of thousands of values.
func DecodeCompactMessage(b []byte) (*Message, error) {
	size, err := DecodedSize(b)
	if err != nil {
		return nil, err
	}
	if limit := decodeAllowance + int64(len(b)); size > limit {
		return nil, errExpansion(len(b), size, limit)
	}
	return DecodeMessage(b)
}

func errExpansion(length int, size, limit int64) error {
	return decodeErrorf("%d bytes would take %d bytes of memory when decoded; the limit for that length is %d", length, size, limit)
}

// valuesSize returns the decoded size of the checked values that fill b.
func valuesSize(b []byte) (size int64) {
	for len(b) > 0 {
		s, n := valueSize(b)
		size, b = size+sizeItem+s, b[n:]
	}
	return size
}

// valueSize mirrors buildValue: it returns the memory that the value refers to, and its encoded length.
func valueSize(b []byte) (size int64, n int) {
	if b[0] == codeDescribed {
		d, n := valueSize(b[1:])
		v, m := valueSize(b[1+n:])
		return sizeDescribed + d + v, 1 + n + m
	}
	size, n = bodySize(b[0], b[1:])
	return size, 1 + n
}

// bodySize mirrors build.
func bodySize(code byte, b []byte) (size int64, n int) {
	switch layout := layouts[code]; layout {
	case layoutVar8, layoutVar32:
		text, n := varBody(code, b)
		if code == codeBin8 || code == codeBin32 {
			return sizeSlice + int64(len(text)), n
		}
		return sizeString + int64(len(text)), n
	case layoutCompound8, layoutCompound32:
		_, body, n := compoundBody(code, b)
		return sizeSlice + valuesSize(body), n
	case layoutArray8, layoutArray32:
		count, body, n := compoundBody(code, b)
		size = sizeArray + int64(count)*sizeItem
		if body[0] == codeDescribed {
			s, used := valueSize(body[1:])
			size, body = size+s, body[1+used:]
		}
		code, body = body[0], body[1:]
		for len(body) > 0 {
			s, used := bodySize(code, body)
			size, body = size+s, body[used:]
		}
		return size, n
	default:
		n = int(layout) - 1
		if n <= 1 { // Go keeps small numbers in an interface without allocating
			return 0, n
		}
		return int64(max(n, 8)), n
	}
}
