package store

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
	"qdrouter/internal/backupfile"
	"qdrouter/internal/files/diskio"
	"qdrouter/internal/files/format"
	"qdrouter/internal/files/storeid"
)

// Restore creates a store in dir, which must be empty or missing, from the backup file at path, and
// returns the backup's header and summary. It verifies the whole backup before it writes. The new
// store belongs to no cluster.
func Restore(path, dir string) (h backupfile.Header, s backupfile.Summary, err error) {
	if err := checkVacant(dir); err != nil {
		return h, s, err
	}
	f, err := os.Open(path)
	if err != nil {
		return h, s, err
	}
	defer f.Close()
	if h, s, err = backupfile.Read(f, backupfile.Visitor{}); err == nil {
		err = format.Check("the store in the backup", uint64(h.StoreVersion), format.Queues)
	}
	if err != nil {
		return h, s, fmt.Errorf("%s: %w", path, err)
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return h, s, err
	}
	return h, s, buildStore(dir, func(b *builder) error {
		_, _, err := backupfile.Read(f, backupfile.Visitor{Bucket: b.startBucket, Record: func(key, record []byte) error {
			if bytes.Equal(b.name, bucketQueues) {
				if id, q, err := parseQueueRecord(key, record); err == nil {
					return b.putQueue(id, *q)
				}
			}
			return b.put(key, record)
		}})
		return err
	})
}

// unfinishedName is the file of a store that is being restored or salvaged.
const unfinishedName = fileName + ".unfinished"

// checkFinished refuses a directory in which a restore or salvage was interrupted. It would start
// as an empty store.
func checkFinished(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, unfinishedName)); err == nil {
		return fmt.Errorf("a restore or salvage into %s was interrupted: repeat it, or empty the directory", dir)
	}
	return nil
}

// checkUnused returns an error if a process has the store in dir open. It creates no file.
func checkUnused(dir string) error {
	f, err := os.Open(filepath.Join(dir, "lock"))
	if err != nil {
		return nil // a lack of permission is reported when the directory is read
	}
	defer f.Close()
	if errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB), syscall.EWOULDBLOCK) {
		return fmt.Errorf("%s is in use by %s: stop it first", dir, readLockHolder(f))
	}
	return nil
}

// checkVacant returns an error if dir is in use or not empty, so that no new store may be built in
// it.
func checkVacant(dir string) error {
	if err := checkUnused(dir); err != nil {
		return err
	}
	return checkEmpty(dir)
}

// checkEmpty returns an error if dir contains anything but the lock file, lost+found and an
// unfinished store. A missing directory counts as empty.
func checkEmpty(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, e := range entries {
		if name := e.Name(); name != "lock" && name != "lost+found" && name != unfinishedName {
			return fmt.Errorf("%s is not empty (it contains %s): move its contents away, or choose another directory", dir, name)
		}
	}
	return nil
}

// A builder writes the file of a new store, bucket by bucket, in transactions of bounded size.
type builder struct {
	db      *bbolt.DB
	tx      *bbolt.Tx
	name    []byte // the name of the current bucket
	pending int    // bytes of memory that tx holds, roughly
}

// buildStore creates a store with the contents that fill provides. It creates dir if necessary,
// locks it meanwhile, and fails unless it is empty. The store's file gets its final name only when
// it is complete.
func buildStore(dir string, fill func(*builder) error) (err error) {
	if err := diskio.MakeDir(dir); err != nil {
		return err
	}
	lock, err := LockDir(dir)
	if err != nil {
		return err
	}
	defer UnlockDir(lock)
	if err := checkEmpty(dir); err != nil {
		return err
	}
	path := filepath.Join(dir, unfinishedName)
	defer func() {
		if err != nil {
			os.Remove(path)
			os.Remove(lock.Name())
		}
	}()
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	if err := writeFile(path, fill); err != nil {
		return err
	}
	if err := inheritOwner(dir, path, lock.Name()); err != nil {
		return err
	}
	if err := os.Rename(path, filepath.Join(dir, fileName)); err != nil {
		return err
	}
	return diskio.SyncDir(dir)
}

// writeFile opens the bbolt file at path, initializes its layout, lets fill write the contents, and
// syncs and closes it.
func writeFile(path string, fill func(*builder) error) (err error) {
	b := new(builder)
	if b.db, err = openBolt(path); err != nil {
		return err
	}
	b.db.NoSync = true
	if b.tx, err = b.db.Begin(true); err != nil {
		return errors.Join(err, b.db.Close())
	}
	if err = initOrCheckLayout(b.tx); err == nil {
		err = fill(b)
	}
	if err != nil {
		b.tx.Rollback() // a failed commit has closed it already
		return errors.Join(err, b.db.Close())
	}
	return errors.Join(b.tx.Commit(), b.db.Sync(), b.db.Close())
}

// inheritOwner changes the owner of paths to that of dir, who runs the router. It does nothing
// unless this process runs as root and another user owns dir.
func inheritOwner(dir string, paths ...string) error {
	info, err := os.Stat(dir)
	if err != nil || os.Geteuid() != 0 {
		return err
	}
	if owner := info.Sys().(*syscall.Stat_t); owner.Uid != 0 {
		for _, path := range paths {
			err = errors.Join(err, os.Lchown(path, int(owner.Uid), int(owner.Gid)))
		}
	}
	return err
}

// startBucket makes name the current bucket, creates it if necessary, and sets its sequence
// counter.
func (b *builder) startBucket(name []byte, sequence uint64) error {
	b.name = bytes.Clone(name)
	bucket, err := b.tx.CreateBucketIfNotExists(b.name)
	if err != nil {
		return err
	}
	return bucket.SetSequence(sequence)
}

// put adds a copy of a record to the current bucket. Once the transaction holds maxCommitBytes, it
// commits it and begins another.
func (b *builder) put(key, record []byte) error {
	bucket := b.tx.Bucket(b.name)
	bucket.FillPercent = fillPercent
	if err := bucket.Put(key, bytes.Clone(record)); err != nil {
		return err
	}
	const overhead = 256 // approximate extra bytes per record in a bbolt transaction
	b.pending += len(record) + overhead
	if b.pending < maxCommitBytes {
		return nil
	}
	if err := b.tx.Commit(); err != nil {
		return err
	}
	tx, err := b.db.Begin(true)
	if err == nil {
		b.tx, b.pending = tx, 0
	}
	return err
}

// putQueue adds a queue to the bucket "queues". A replication log gets a new random id: the store
// has been set back and will use sequence numbers again, so the other site must resync instead of
// continuing. The store gets a new id, because its original may still exist.
func (b *builder) putQueue(id queue.ID, q queueRecord) error {
	q.Definition = new(*q.Definition)
	if q.Definition.Role == queue.Log {
		q.Definition.Feed.Origin = rand.Text()
	}
	if d := q.Definition; d.Role == queue.Counting && d.Name == storeid.Record {
		d.Feed.Origin = storeid.Derive(d.Feed.Origin)
	}
	return b.put(queueKey(id), frame(appendQueue(nil, id, &q)).record())
}
