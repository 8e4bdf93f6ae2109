package store

import (
	"bytes"
	"encoding/binary"
	"os"

	"qdrouter/broker/internal/boltpage"
	"qdrouter/broker/queue"
	"qdrouter/internal/files/diskio"
)

// bbolt has no checksums and trusts its pages. So before it opens a file, the store reads all of
// it:
//
//   - boltpage checks the structure. bbolt would crash the process on some damage, and skip records
//     on other.
//   - Each record has its own checksum. A damaged message costs only that message.
//   - The digest of a bucket of messages proves that none is missing.
//   - The seal covers the bucket "meta", and proves that no other record is missing or outdated;
//     see seal.go.

// A fileCheck is the result of reading a whole file.
type fileCheck struct {
	boltpage.Meta
	values  map[string][]byte // the contents of the bucket "meta"
	buckets []*bucketCheck
	queues  map[queue.ID]bool
	pieces  pieceBalance
	sum     uint64      // the whole-file checksum as computed, to be compared with the stored seal.sum
	damaged []recordRef // records whose checksum is wrong, and missing pieces
	fault   error       // the first damage that is not confined to one record
}

// A pieceRef identifies a piece of a large message.
type pieceRef struct {
	messageRef
	number uint32
}

// A pieceBalance detects missing pieces of large messages. For each piece, it holds the number of
// message records that need the piece minus the number of times that the piece was found.
type pieceBalance map[pieceRef]int

func (b pieceBalance) found(m messageRef, number uint32) { b[pieceRef{m, number}]-- }

// need counts the pieces of an intact message record, and reports whether one of them has not been
// found yet.
func (b pieceBalance) need(m messageRef, record []byte) (missing bool) {
	for i := range piecesNeeded(record, m.queue, m.seq) {
		b[pieceRef{m, i}]++
		missing = missing || b[pieceRef{m, i}] > 0
	}
	return missing
}

// A bucketCheck holds what is needed to verify that no message of a bucket is missing: the sum of
// hashes that the bucket stores (sequence), and the sum computed from the records found (digest).
type bucketCheck struct {
	name             []byte
	sequence, digest uint64
}

// Probe checks the structure of a bbolt file. A missing or empty file passes. Call it before
// opening the file, because bbolt reads the pages in a goroutine of its own, whose panic would
// crash the process.
func Probe(path string) error {
	_, err := verifyPages(path, func([]byte, uint64) func(_, _ []byte) { return func(_, _ []byte) {} })
	return err
}

// CheckCopy reads a whole file that [Store.Copy] has written. It returns the file's mark (its
// position in the replicated log), and the number of records whose checksum is wrong. Any other
// damage gives an error that matches [ErrDamaged].
func CheckCopy(f *os.File) (mark []byte, damaged int, err error) {
	c := newFileCheck()
	if c.Meta, err = verifyOpen(f, c.visitBucket); err == nil {
		err = c.finish()
	}
	return c.values[string(keyMark)], len(c.damaged), err
}

// checkFile reads the whole file at path. A missing or empty file passes.
func checkFile(path string) (c *fileCheck, err error) {
	c = newFileCheck()
	if c.Meta, err = verifyPages(path, c.visitBucket); err == nil {
		err = c.finish()
	}
	return c, err
}

func newFileCheck() *fileCheck {
	return &fileCheck{values: map[string][]byte{}, queues: map[queue.ID]bool{}, pieces: pieceBalance{}}
}

func verifyPages(path string, visit boltpage.Visitor) (boltpage.Meta, error) {
	if fileLength(path) <= 0 {
		return boltpage.Meta{}, nil
	}
	f, err := os.Open(path)
	if err != nil {
		return boltpage.Meta{}, err
	}
	defer f.Close()
	return verifyOpen(f, visit)
}

func verifyOpen(f *os.File, visit boltpage.Visitor) (boltpage.Meta, error) {
	info, err := f.Stat()
	if err != nil {
		return boltpage.Meta{}, err
	}
	meta, err := boltpage.File{In: f, Size: info.Size()}.Verify(visit)
	if err != nil && !diskio.IsTemporary(err) {
		err = damageError{err}
	}
	return meta, err
}

func (c *fileCheck) noteFault(format string, args ...any) {
	if c.fault == nil {
		c.fault = damagedErrorf("the file is damaged: "+format, args...)
	}
}

// visitBucket implements boltpage.Visitor.
func (c *fileCheck) visitBucket(name []byte, sequence uint64) func(key, record []byte) {
	b := &bucketCheck{name: bytes.Clone(name), sequence: sequence}
	c.buckets = append(c.buckets, b)
	c.sum += sequence
	k, id, ofQueue := parseBucketName(name)
	switch {
	case ofQueue || isSummaryBucket(name):
		return func(key, record []byte) {
			r, ok := verifyRecord(k, id, key, record)
			if !ok {
				c.damaged = append(c.damaged, recordRef{string(b.name), string(key)})
			}
			if k == framePiece {
				c.pieces.found(messageRef{id, r.seq}, r.piece)
			} else if k == frameMessage && ok {
				c.pieces.need(messageRef{id, r.seq}, record)
			}
			if k == frameMessage {
				b.digest += digest(id, r.seq)
			} else {
				c.sum += recordSum(record)
			}
		}
	case bytes.Equal(name, bucketMeta):
		return func(key, value []byte) { c.values[string(key)] = bytes.Clone(value) }
	case bytes.Equal(name, bucketQueues):
		return c.visitQueue
	case !bytes.Equal(name, bucketDamaged):
		c.noteFault("it has an unknown bucket %q", name)
	}
	return func(_, _ []byte) {}
}

func (c *fileCheck) visitQueue(key, record []byte) {
	if len(key) != 4 {
		c.noteFault("the list of queues has an invalid key")
		return
	}
	id := queue.ID(binary.BigEndian.Uint32(key))
	if _, err := contentOf(record, frameQueue, id, 0); err != nil {
		c.noteFault("the definition of queue %d has a wrong checksum", id)
	}
	c.queues[id] = true
	c.sum += recordSum(record)
}

// finish compares the parts of the file with each other, and returns the first damage that is not
// confined to one record.
func (c *fileCheck) finish() error {
	if c.Fallback && c.values[string(keySalt)] == nil { // no journal can show whether the lost transaction mattered
		return damagedErrorf("the file is damaged: one of its two meta pages has a wrong checksum")
	}
	if len(c.buckets) == 0 {
		return nil // the file is new
	}
	seal, sealed := parseSeal(c.values, c.Txid)
	if sealed && seal.meta != metaChecksum(c.values) {
		return damagedErrorf(`the file is damaged: the bucket "meta" has a wrong checksum`)
	}
	if _, err := fileVersion(c.values[string(keyFormat)]); err != nil {
		return err
	}
	for _, b := range c.buckets {
		k, id, ofQueue := parseBucketName(b.name)
		switch {
		case ofQueue && id != payloadQueue && !c.queues[id]:
			c.noteFault("it has records of queue %d, but not its definition", id)
		case ofQueue && k == frameMessage && b.digest != b.sequence:
			c.noteFault("%v", errIncomplete(id))
		}
	}
	if sealed && len(c.damaged) == 0 && seal.sum != c.sum {
		c.noteFault("records are missing or outdated")
	}
	for p, missing := range c.pieces {
		if name := bucketNameOf(framePiece, p.queue); missing > 0 { // A wrong bit in the piece's key may have caused it to be removed with another message.
			c.damaged = append(c.damaged, recordRef{string(name[:]), string(pieceKey(p.seq, p.number))})
		}
	}
	return c.fault
}

func errIncomplete(id queue.ID) error {
	return damagedErrorf("the messages of queue %d do not match their digest", id)
}
