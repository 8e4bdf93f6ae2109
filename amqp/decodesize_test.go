package amqp

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"

	"qdrouter/internal/testkit/alloctest"
)

// repeated encodes a list, or with a constructor an array, of count times the same item.
func repeated(constructor, item []byte, count int) []byte {
	code := byte(codeList32)
	if constructor != nil {
		code = codeArray32
	}
	b := binary.BigEndian.AppendUint32([]byte{code}, uint32(4+len(constructor)+count*len(item)))
	b = binary.BigEndian.AppendUint32(b, uint32(count))
	return append(append(b, constructor...), bytes.Repeat(item, count)...)
}

func asBody(value []byte) []byte {
	return append([]byte{codeDescribed, codeSmallUlong, CodeValue}, value...)
}

// emptyItems is an element of an array of arrays: the most items in the fewest bytes.
var emptyItems = []byte{2, maxEmptyElements, codeList0}

func TestDecodingRefusesValuesThatExpandTooMuch(t *testing.T) {
	value := repeated([]byte{codeArray8}, emptyItems, 100_000)
	message := asBody(value)
	var valueErr, messageErr error
	allocated := alloctest.Bytes(func() {
		_, _, valueErr = DecodeValue(value)
		_, messageErr = DecodeMessage(message)
	})
	for _, err := range []error{valueErr, messageErr} {
		if err == nil || !strings.Contains(err.Error(), "bytes of memory when decoded") {
			t.Errorf("error %v, want a refusal that names the memory", err)
		}
	}
	if allocated > int64(len(value)) {
		t.Errorf("refusing %d bytes allocated %d", len(value), allocated)
	}
	if worst := valuesSize(repeated([]byte{codeArray8}, emptyItems, unmeasured/len(emptyItems))); worst > decodeAllowance {
		t.Errorf("a value that is too short to be measured takes %d bytes", worst)
	}
}

func TestArraysOfEmptyItemsAreLimited(t *testing.T) {
	for _, count := range []int{maxEmptyElements, maxEmptyElements + 1} {
		if _, _, err := DecodeValue(repeated([]byte{codeNull}, nil, count)); (err != nil) != (count > maxEmptyElements) {
			t.Errorf("an array of %d nulls: error %v", count, err)
		}
	}
}

func TestDecodedSizeOfLargeOrdinaryValues(t *testing.T) {
	const n = 100_000
	for name, value := range map[string][]byte{
		"nulls":              repeated(nil, []byte{codeNull}, n),
		"empty rows":         repeated(nil, []byte{codeList0}, n),
		"rows of one zero":   repeated(nil, AppendValue(nil, List{uint64(0)}), n),
		"rows":               repeated(nil, AppendValue(nil, List{"link", uint64(1 << 40), nil, true, []byte{1}, Map{{Key: "k", Value: UUID{1}}}}), n/10),
		"addresses":          repeated(nil, AppendValue(nil, "M0a"), n),
		"array of booleans":  repeated([]byte{codeBool}, []byte{1}, n),
		"array of described": repeated([]byte{codeDescribed, codeUlong0, codeUint}, []byte{1, 2, 3, 4}, n),
	} {
		message := asBody(value)
		size, err := DecodedSize(message)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		allocated := alloctest.Bytes(func() { _, err = DecodeMessage(message) })
		if err != nil || allocated < size/2 || allocated > size*3/2 {
			t.Errorf("%s: estimated %d bytes, allocated %d, error %v", name, size, allocated, err)
		}
	}
}
