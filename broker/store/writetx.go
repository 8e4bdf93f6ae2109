package store

import (
	"errors"
	"os"
	"strings"
	"time"

	"go.etcd.io/bbolt"

	"qdrouter/internal/files/diskio"
)

// A writeTx is a write transaction on the file. The buckets of queues change only through its
// methods, which maintain the whole-file checksum and tell a compaction what has changed.
type writeTx struct {
	*bbolt.Tx
	sum     uint64     // the whole-file checksum including this transaction's changes; see seal.sum
	changes *changeSet // collects the changes for a compaction; nil unless a compaction is running
}

// update runs a write transaction, adds the file's integrity record (seal) to it, and then measures
// the file. Only a temporary error (see diskio.IsTemporary) leaves the file as it was.
func (f *dbFile) update(write func(*writeTx) error) error {
	if attempt := f.finishing.Load(); attempt != nil {
		select {
		case <-attempt.ended:
		case <-time.After(attempt.pause):
		}
	}
	f.writing.Lock()
	defer f.writing.Unlock()
	if f.failed != nil {
		return f.failed
	}
	defer f.measure()
	err := Guarded(func() error {
		inner, err := f.db.Begin(true)
		if err != nil {
			return err
		}
		defer inner.Rollback() // also after a panic: an open transaction would block Close forever
		tx := &writeTx{inner, f.sum, f.changes}
		tx.changes.touchBucket(bucketMeta)
		if err := write(tx); err != nil {
			return err
		}
		if err := putSeal(inner, tx.sum); err != nil {
			return err
		}
		if err := inner.Commit(); err != nil {
			return classifyCommitError(err)
		}
		f.sum = tx.sum
		return nil
	})
	if err != nil {
		f.changes.abandon(err) // the change set lists changes that were rolled back
	}
	return err
}

// classifyCommitError marks an error of bbolt's Commit as a failed sync, unless the error is known
// to come from a write or a resize. bbolt returns the errors of fdatasync without context, and has
// already published the transaction when its second fdatasync fails.
func classifyCommitError(err error) error {
	if path, ok := errors.AsType[*os.PathError](err); ok && path.Op == "write" {
		return err
	}
	if strings.HasPrefix(err.Error(), "file resize error") {
		return err
	}
	return diskio.SyncFailed(err)
}

// A trackedBucket wraps a bbolt bucket so that each change also updates the whole-file checksum and
// is reported to a running compaction.
type trackedBucket struct {
	inner  *bbolt.Bucket
	tx     *writeTx
	summed bool           // its records count in the whole-file checksum
	change *changedBucket // collects the changed keys for a compaction; nil unless a compaction is running
}

// fillPercent is how full bbolt makes its pages. Messages arrive in key order, so pages need no
// space for later inserts.
const fillPercent = 0.95

// open returns a bucket, or nil if it does not exist.
func (tx *writeTx) open(name []byte) *trackedBucket {
	b := tx.Bucket(name)
	if b == nil {
		return nil
	}
	b.FillPercent = fillPercent
	k, _, ofQueue := parseBucketName(name)
	summed := (!ofQueue || k != frameMessage) && string(name) != string(bucketDamaged)
	return &trackedBucket{b, tx, summed, tx.changes.touchBucket(name)}
}

// create returns a bucket, and creates it if it does not exist.
func (tx *writeTx) create(name []byte) (*trackedBucket, error) {
	if b := tx.open(name); b != nil {
		return b, nil
	}
	_, err := tx.CreateBucket(name)
	return tx.open(name), err
}

// drop deletes a bucket, if it exists.
func (tx *writeTx) drop(name []byte) error {
	b := tx.open(name)
	if b == nil {
		return nil
	}
	tx.sum -= b.sequence()
	for at := newCursor(b.inner); b.summed && at.key != nil; at.next() {
		tx.sum -= recordSum(at.record)
	}
	b.change.drop()
	return tx.DeleteBucket(name)
}

func (b *trackedBucket) get(key []byte) []byte { return b.inner.Get(key) }
func (b *trackedBucket) sequence() uint64      { return b.inner.Sequence() }

// seek returns the first key that is not less than from, or nil.
func (b *trackedBucket) seek(from []byte) (key []byte) {
	key, _ = b.inner.Cursor().Seek(from)
	return key
}

func (b *trackedBucket) setSequence(n uint64) error {
	b.tx.sum += n - b.sequence()
	return b.inner.SetSequence(n)
}

func (b *trackedBucket) put(key, record []byte) error {
	if b.summed {
		b.tx.sum += recordSum(record) - recordSum(b.get(key))
	}
	b.change.touch(key, len(record))
	return b.inner.Put(key, record)
}

// remove deletes a record and returns it, or returns nil if there is none.
func (b *trackedBucket) remove(key []byte) ([]byte, error) {
	at := b.inner.Cursor()
	found, record := at.Seek(key)
	if string(found) != string(key) {
		return nil, nil
	}
	if b.summed {
		b.tx.sum -= recordSum(record)
	}
	b.change.touch(key, 0)
	return record, at.Delete()
}
