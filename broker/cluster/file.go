package cluster

import (
	"bytes"
	"hash/crc32"
	"slices"
	"strconv"
)

// A checksumKey is the key of a number in a JSON file that holds the file's checksum: 2^32 plus the
// CRC-32 of the text with 0 in its place. Earlier releases write 0 or no such key.
type checksumKey string

// cut splits the JSON text around the number that follows the key k.
func (k checksumKey) cut(text []byte) (before, number, after []byte) {
	key := []byte(`"` + k + `":`)
	_, rest, _ := bytes.Cut(text, key)
	after = bytes.TrimLeft(rest, "0123456789")
	return text[:len(text)-len(rest)], rest[:len(rest)-len(after)], after
}

// fill returns text with its checksum as the value of the key k. text must contain the key.
func (k checksumKey) fill(text []byte) []byte {
	before, _, after := k.cut(text)
	sum := crc32.ChecksumIEEE(slices.Concat(before, []byte("0"), after))
	return slices.Concat(before, strconv.AppendUint(nil, 1<<32+uint64(sum), 10), after)
}

// check reports whether text has a checksum, and whether the checksum is wrong.
func (k checksumKey) check(text []byte) (present, damaged bool) {
	_, number, _ := k.cut(text)
	present = len(number) > 0 && string(number) != "0"
	return present, present && !bytes.Equal(k.fill(text), text)
}
