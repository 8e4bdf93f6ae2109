package store

import (
	"encoding/binary"
	"hash/crc32"
	"maps"
	"math/bits"
	"slices"

	"go.etcd.io/bbolt"

	"qdrouter/internal/files/format"
)

// A seal is the integrity record of the whole of queues.db. It reveals missing or outdated records
// and damage to the bucket "meta", which the checksums of single records cannot. Each transaction
// stores one under keySeal:
//
//	transaction id 8, last flushed commit 8, sum 8                                  bytes, big-endian
//	checksum of the other keys and values of the bucket "meta" 4, checksum of the above 4
//
// Earlier releases do not maintain it, so it counts only while its transaction is the last one.
// Their compaction starts the ids again, so a commit number that differs in more than one bit
// invalidates it too.
type seal struct {
	// sum adds up the sequence counters of all buckets, and recordSum of all records except
	// messages, which their bucket's counter covers. A wrong page number can lead to a freed page,
	// whose records are intact but outdated.
	sum  uint64
	meta uint32
}

var keySeal = []byte("seal")

const sealSize = 32

// recordSum returns the share of a record in seal.sum, the whole-file checksum. The share is
// derived from the record's checksum. It is 0 for nil.
func recordSum(record []byte) uint64 {
	if len(record) < checksumSize {
		return 0
	}
	return mix(uint64(binary.BigEndian.Uint32(record)))
}

// parseSeal decodes the seal, the file's integrity record, among the contents of the bucket "meta".
// ok is false if it is missing, damaged or of another transaction.
func parseSeal(meta map[string][]byte, txid uint64) (s seal, ok bool) {
	b := meta[string(keySeal)]
	if len(b) != sealSize || binary.BigEndian.Uint32(b[28:]) != crc32.Checksum(b[:28], castagnoli) {
		return s, false
	}
	ok = binary.BigEndian.Uint64(b) == txid && bits.OnesCount64(binary.BigEndian.Uint64(b[8:])^lastFlushed(meta)) <= 1
	return seal{binary.BigEndian.Uint64(b[16:]), binary.BigEndian.Uint32(b[24:])}, ok
}

// sealedVersion returns the format version for which the contents of the bucket "meta" match their
// stored checksum, or 0 if there is none. This recovers the version when the stored version number
// is damaged.
func sealedVersion(meta map[string][]byte) int {
	s, _ := parseSeal(meta, 0)
	if s == (seal{}) {
		return 0
	}
	meta = maps.Clone(meta)
	for version := format.First; version <= format.Queues; version++ {
		if meta[string(keyFormat)] = binary.BigEndian.AppendUint32(nil, uint32(version)); s.meta == metaChecksum(meta) {
			return version
		}
	}
	return 0
}

// lastFlushed returns the number of the last commit in a file, from the contents of its bucket
// "meta".
func lastFlushed(meta map[string][]byte) uint64 {
	if b := meta[string(keyJournal)]; len(b) == 8 {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

// putSeal stores the file's integrity record (seal) in a transaction that is complete.
func putSeal(tx *bbolt.Tx, sum uint64) error {
	meta, values := tx.Bucket(bucketMeta), map[string][]byte{}
	for at := newCursor(meta); at.key != nil; at.next() {
		values[string(at.key)] = at.record
	}
	var b []byte
	for _, n := range []uint64{uint64(tx.ID()), lastFlushed(values), sum} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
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
