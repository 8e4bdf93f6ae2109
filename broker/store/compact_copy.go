package store

import (
	"bytes"
	"cmp"
	"errors"
	"os"
	"slices"

	"go.etcd.io/bbolt"

	"qdrouter/internal/files/diskio"
)

const (
	copySuffix = ".new"

	// copyStep is how much one step of a compaction copies, as a weight. The weight of a record is
	// its size in bytes plus recordOverhead.
	copyStep       = 4 << 20
	recordOverhead = 128      // bytes added to each record's size when the work of a compaction step is measured
	maxChanges     = 64 << 20 // bytes of changes that may wait for a compaction step, which holds them in memory
)

// A changeSet lists what the transactions on the file have changed since the last step of a
// compaction. All methods that record a change accept a nil receiver.
type changeSet struct {
	buckets map[string]*changedBucket
	weight  int
	invalid error // why the compaction cannot continue
}

type changedBucket struct {
	set     *changeSet
	dropped bool // the bucket was deleted before the changes listed in keys
	keys    []string
}

func newChangeSet() *changeSet { return &changeSet{buckets: map[string]*changedBucket{}} }

// abandon ends the compaction at its next step.
func (c *changeSet) abandon(why error) {
	if c != nil && c.invalid == nil {
		c.invalid = why
	}
}

// touchBucket records that a bucket may have been created, or its sequence counter changed.
func (c *changeSet) touchBucket(name []byte) *changedBucket {
	if c == nil {
		return nil
	}
	b := c.buckets[string(name)]
	if b == nil {
		b = &changedBucket{set: c}
		c.buckets[string(name)] = b
	}
	return b
}

// touch records that a key may have been deleted, or set to a record of size bytes.
func (b *changedBucket) touch(key []byte, size int) {
	if b == nil || b.set.invalid != nil {
		return
	}
	b.keys = append(b.keys, string(key))
	if b.set.weight += size + recordOverhead; b.set.weight > maxChanges {
		b.set.abandon(errCopyTooSlow)
	}
}

func (b *changedBucket) drop() {
	if b != nil {
		b.dropped, b.keys = true, nil
	}
}

// A compactedCopy is a copy of queues.db without free pages, written in steps while the original
// keeps changing. The copy has a position in the order of buckets and keys. After each step, all
// records before the position equal those of the original at the start of the step.
type compactedCopy struct {
	boltFile
	source *dbFile

	bucket, key []byte // the position: the first record that is not copied; a nil key is the start of the bucket
	complete    bool   // all records have been copied
	replaced    bool   // the copy has become the file, and boltFile is the former one
	overtaken   int    // attempts to replace the file that failed because a flush or a long read intervened
}

// beginCopy creates an empty copy, and starts to record the changes of the file. The caller must
// call end.
func (f *dbFile) beginCopy() (*compactedCopy, error) {
	path := f.path + copySuffix
	if err := os.RemoveAll(path); err != nil {
		return nil, err
	}
	opened, err := openMapped(path)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(path))
	}
	f.writing.Lock()
	defer f.writing.Unlock()
	f.changes = newChangeSet()
	return &compactedCopy{boltFile: opened, source: f}, nil
}

// end finishes a compaction. It deletes the former file if the copy has replaced it, and otherwise
// deletes the copy.
func (c *compactedCopy) end() {
	f := c.source
	// After a replacement, f.writing is not taken: the new file has no free pages, so no flush may
	// delay freeing the old file's space.
	if !c.replaced {
		f.writing.Lock()
		f.changes = nil
		f.writing.Unlock()
		f.unlinked.Store(diskio.AllocatedAt(f.path + copySuffix))
		os.Remove(f.path + copySuffix) // if this fails, the next Open deletes the copy
	}
	c.db.Close() // an error is harmless: the database is being discarded
	f.unlinked.Store(0)
}

// step repeats the latest changes of the file in the copy, and copies some more records. It returns
// when they are durable.
func (c *compactedCopy) step() error {
	f := c.source
	return Guarded(func() error {
		to, err := c.db.Begin(true)
		if err != nil {
			return err
		}
		defer to.Rollback()
		from, changes, sum, err := f.takeChanges()
		if err != nil {
			return err
		}
		defer from.Rollback()
		for name, change := range changes.buckets {
			if err := c.repeat(from, to, []byte(name), change); err != nil {
				return err
			}
		}
		// The copy must advance faster than new messages are added to the file.
		if err := errors.Join(c.advance(from, to, copyStep+changes.weight), copyMeta(from, to)); err != nil {
			return err
		}
		if err := errors.Join(from.Rollback(), putSeal(to, sum)); err != nil {
			return err
		}
		return to.Commit()
	})
}

// takeChanges begins a read transaction for a step of a compaction. It also returns the changes
// since the previous call, and the file's current record sum (see seal.sum).
func (f *dbFile) takeChanges() (tx *bbolt.Tx, changes *changeSet, sum uint64, err error) {
	f.writing.Lock()
	defer f.writing.Unlock()
	if err := cmp.Or(f.failed, f.changes.invalid); err != nil {
		return nil, nil, 0, err
	}
	tx, err = f.db.Begin(false)
	changes, f.changes = f.changes, newChangeSet()
	return tx, changes, f.sum, err
}

// copied reports whether the copy's position has passed the given record.
func (c *compactedCopy) copied(bucket, key []byte) bool {
	order := bytes.Compare(bucket, c.bucket)
	return c.complete || order < 0 || (order == 0 && bytes.Compare(key, c.key) < 0)
}

// repeat applies the changes that a bucket of queues.db has had since the last compaction step to
// the compacted copy. It skips records that the copy has not reached yet.
func (c *compactedCopy) repeat(from, to *bbolt.Tx, name []byte, change *changedBucket) error {
	source := from.Bucket(name)
	if (source == nil || change.dropped) && to.Bucket(name) != nil {
		if err := to.DeleteBucket(name); err != nil {
			return err
		}
	}
	if source == nil || !c.copied(name, nil) {
		return nil
	}
	target, err := copyBucket(source, to, name)
	if err != nil {
		return err
	}
	slices.Sort(change.keys)
	for _, text := range slices.Compact(change.keys) {
		key := []byte(text)
		if !c.copied(name, key) {
			break
		}
		if record := source.Get(key); record != nil {
			err = target.Put(key, bytes.Clone(record))
		} else {
			err = target.Delete(key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// advance copies the records that follow the copy's position, until their total weight (see
// copyStep) reaches weight or no record is left.
func (c *compactedCopy) advance(from, to *bbolt.Tx, weight int) error {
	if c.complete {
		return nil
	}
	names := from.Cursor()
	for name, _ := names.Seek(c.bucket); name != nil; name, _ = names.Next() {
		if !bytes.Equal(name, c.bucket) {
			c.bucket, c.key = bytes.Clone(name), nil
		}
		source := from.Bucket(name)
		target, err := copyBucket(source, to, c.bucket)
		if err != nil {
			return err
		}
		records := source.Cursor()
		for key, record := records.Seek(c.key); key != nil; key, record = records.Next() {
			if weight <= 0 {
				c.key = bytes.Clone(key)
				return nil
			}
			if err := target.Put(key, bytes.Clone(record)); err != nil {
				return err
			}
			weight -= len(record) + recordOverhead
		}
	}
	c.complete = true
	return nil
}

// copyBucket creates a bucket in to if necessary, and gives it the sequence counter of source.
func copyBucket(source *bbolt.Bucket, to *bbolt.Tx, name []byte) (*bbolt.Bucket, error) {
	target, err := to.CreateBucketIfNotExists(name)
	if err != nil {
		return nil, err
	}
	target.FillPercent = 1
	return target, target.SetSequence(source.Sequence())
}

// copyMeta copies the bucket "meta", whose changes no changeSet lists. No key is deleted from it
// while the store is open.
func copyMeta(from, to *bbolt.Tx) error {
	source := from.Bucket(bucketMeta)
	target, err := copyBucket(source, to, bucketMeta)
	for at := newCursor(source); at.key != nil && err == nil; at.next() {
		err = target.Put(at.key, bytes.Clone(at.record))
	}
	return err
}
