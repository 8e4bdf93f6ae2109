package store

import (
	"encoding/binary"
	"hash/crc32"
	"maps"
	"slices"

	"go.etcd.io/bbolt"
)

// A seal covers what the checksums of the records do not. Each transaction stores one under keySeal:
//
//	transaction id 8, sum 8, checksum of the other keys and values of the bucket "meta" 4, checksum of the above 4   bytes, big-endian
//
// Earlier releases do not maintain it, so it counts only while its transaction is the last one.
type seal struct {
	// sum adds up the sequence counters of all buckets, and recordSum of all records except messages, which their bucket's counter
	// covers. A wrong page number can lead to a freed page, whose records are intact but outdated.
	sum  uint64
	meta uint32
}

var keySeal = []byte("seal")

const sealSize = 24

// recordSum returns the share of a record in seal.sum, which is derived from its checksum. It is 0 for nil.
func recordSum(record []byte) uint64 {
	if len(record) < checksumSize {
		return 0
	}
	return mix(uint64(binary.BigEndian.Uint32(record)))
}

// parseSeal decodes a seal. ok is false if it is missing, damaged or of another transaction.
func parseSeal(b []byte, txid uint64) (s seal, ok bool) {
	if len(b) != sealSize || binary.BigEndian.Uint64(b) != txid || binary.BigEndian.Uint32(b[20:]) != crc32.Checksum(b[:20], castagnoli) {
		return s, false
	}
	return seal{binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint32(b[16:])}, true
}

// putSeal seals a transaction that is complete.
func putSeal(tx *bbolt.Tx, sum uint64) error {
	meta, values := tx.Bucket(bucketMeta), map[string][]byte{}
	for at := newCursor(meta); at.key != nil; at.next() {
		values[string(at.key)] = at.record
	}
	b := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(tx.ID())), sum)
	b = binary.BigEndian.AppendUint32(b, metaChecksum(values))
	return meta.Put(keySeal, binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli)))
}

// metaChecksum returns the checksum of the contents of the bucket "meta", apart from the seal.
func metaChecksum(values map[string][]byte) (sum uint32) {
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if key != string(keySeal) {
			sum = crc32.Update(crc32.Update(sum, castagnoli, []byte(key)), castagnoli, values[key])
		}
	}
	return sum
}
