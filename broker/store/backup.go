package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"sync"
	"time"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
	"qdrouter/internal/backupfile"
)

// A backup reads one bbolt transaction, however slow its client is, so it needs no copy on disk.
// Meanwhile the pages that the store frees cannot be reused, and the file cannot be remapped or
// replaced. The store has priority: it cancels its backups before they would make it wait or fill
// the disk.
type backup struct {
	out       io.Writer
	startSize int64 // size of queues.db in bytes when the backup began

	mu        sync.Mutex // held while tx is read; released during writes to out
	tx        *bbolt.Tx
	cancelled error
}

// backups are the running backups of a store.
type backups struct {
	// pinned is read-locked by each backup and by other long reads. A compaction replaces the file
	// only if it gets the write lock without waiting.
	pinned sync.RWMutex

	mu      sync.Mutex
	running map[*backup]struct{}
	refusal error
}

// Backup writes a backup of everything that was applied before the call. The store continues to
// work meanwhile, and cancels the backup with an error if it would block the store or fill the
// disk. ctx limits only the initial checkpoint.
func (s *Store) Backup(ctx context.Context, h backupfile.Header, out io.Writer) error {
	h.Created = time.Now()
	if err := s.checkpointForBackup(ctx); err != nil {
		return err
	}
	b := &backup{out: out}
	b.startSize, h.EstimatedSize = s.file.usage()
	if err := s.backups.begin(b, s.file); err != nil {
		return err
	}
	defer s.backups.end(b)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.cancelled != nil {
		return b.cancelled
	}
	return Guarded(func() error { return b.copy(h, s.file) })
}

// checkpointForBackup waits until all applied operations are flushed to queues.db. Unlike
// Checkpoint, it returns errBackupSpace instead of waiting for disk space, and stops waiting when
// ctx ends.
func (s *Store) checkpointForBackup(ctx context.Context) error {
	done := make(chan error, 1)
	s.enqueue(batch{checkpoint: true, done: func(err error) { done <- err }})
	for {
		select {
		case err := <-done:
			return err
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(checkEvery):
			if s.spaceWaiters.Load() > 0 {
				return errBackupSpace
			}
		}
	}
}

// backupReleaseEvery is how many bytes a backup reads before it releases the mapped pages, which
// count as resident memory.
const backupReleaseEvery = 64 << 20

// copy writes the header, the records of b's transaction and a summary to b.out. It omits the
// buckets that only speed up Load, and all meta keys except the format. The caller holds b.mu.
func (b *backup) copy(h backupfile.Header, f *dbFile) (err error) {
	if h.StoreVersion, err = fileVersion(b.tx.Bucket(bucketMeta).Get(keyFormat)); err != nil {
		return err
	}
	counter := recordCounter{pieces: pieceBalance{}}
	w, mapped := backupfile.NewWriter(b, h), 0
	err = b.tx.ForEach(func(name []byte, bucket *bbolt.Bucket) error {
		if isSummaryBucket(name) {
			return nil
		}
		w.Bucket(name, bucket.Sequence())
		internal := isBookkeepingBucket(b.tx, name)
		return bucket.ForEach(func(key, record []byte) error {
			if bytes.Equal(name, bucketMeta) && !bytes.Equal(key, keyFormat) {
				return nil // the other keys tie the file to its journals and its cluster
			}
			counter.count(name, key, record, internal)
			if mapped += len(record); mapped > backupReleaseEvery {
				f.releaseMappedPages()
				mapped = 0
			}
			return w.Record(key, record)
		})
	})
	if err != nil {
		return err
	}
	return w.Finish(counter.Summary)
}

// Write writes a chunk to b.out, releasing b.mu meanwhile. It also fails if the backup was
// cancelled. After an error the caller must not touch the transaction's pages.
func (b *backup) Write(chunk []byte) (int, error) {
	b.mu.Unlock()
	n, err := b.out.Write(chunk)
	b.mu.Lock()
	return n, errors.Join(err, b.cancelled)
}

// A recordCounter counts the queues, messages and damaged records of a backup. It relies on the
// order of the buckets, in which the pieces of large payloads precede their messages.
type recordCounter struct {
	backupfile.Summary
	pieces pieceBalance
}

// count verifies a record and adds it to the summary. The messages of an internal bucket do not
// count.
func (c *recordCounter) count(bucket, key, record []byte, internal bool) {
	if bytes.Equal(bucket, bucketQueues) {
		if _, q, err := parseQueueRecord(key, record); err != nil {
			c.Damaged++
		} else if !isBookkeeping(q.Definition) {
			c.Queues++
		}
	} else if k, id, ok := parseBucketName(bucket); ok {
		r, ok := verifyRecord(k, id, key, record)
		if k == framePiece {
			c.pieces.found(messageRef{id, r.seq}, r.piece)
		}
		if !ok || (k == frameMessage && c.pieces.need(messageRef{id, r.seq}, record)) {
			c.Damaged++
		} else if k == frameMessage && id != payloadQueue && !internal {
			c.Messages++
		}
	}
}

// isBookkeeping reports whether a queue holds only the broker's internal state, such as the commit
// journal or a replication bridge's position. Such a queue is hidden from operators.
func isBookkeeping(d *queue.Definition) bool {
	return d.Role == queue.Bridging || d.Role == queue.Counting
}

// isBookkeepingBucket reports whether the named bucket belongs to a queue that is hidden from
// operators; see isBookkeeping.
func isBookkeepingBucket(tx *bbolt.Tx, name []byte) bool {
	_, id, ok := parseBucketName(name)
	if !ok {
		return false
	}
	_, q, err := parseQueueRecord(queueKey(id), tx.Bucket(bucketQueues).Get(queueKey(id)))
	return err == nil && isBookkeeping(q.Definition)
}

// parseBucketName is the inverse of bucketNameOf. ok is false for any other name, or a kind that
// the queue cannot have.
func parseBucketName(name []byte) (k kind, id queue.ID, ok bool) {
	if len(name) != len(bucketName{}) {
		return 0, 0, false
	}
	k, id = kind(name[0]), queue.ID(binary.BigEndian.Uint32(name[1:]))
	if id == payloadQueue {
		return k, id, k == frameMessage || k == framePiece || k == recordCopies
	}
	return k, id, k == frameMessage || k == framePiece || k == frameChange || k == recordID
}

// parseQueueRecord decodes a record of the bucket "queues".
func parseQueueRecord(key, record []byte) (queue.ID, *queueRecord, error) {
	if len(key) != 4 {
		return 0, nil, ErrDamaged
	}
	id := queue.ID(binary.BigEndian.Uint32(key))
	content, err := contentOf(record, frameQueue, id, 0)
	if err != nil {
		return id, nil, err
	}
	q, err := parseQueue(content)
	return id, q, err
}

// A recordKey identifies a record of a queue.
type recordKey struct {
	seq   queue.Seq
	piece uint32
	kind  kind
}

// verifyRecord returns the decoded key, and reports whether the record is intact and belongs under
// that key in the bucket of that kind and queue.
func verifyRecord(k kind, id queue.ID, key, record []byte) (r recordKey, ok bool) {
	size := 8
	if k == framePiece {
		size = 12
	}
	if len(key) != size {
		return r, false
	}
	r = recordKey{seq: seqOf(key), kind: k}
	content, err := contentOf(record, k, id, r.seq)
	if k == framePiece {
		r.piece = binary.BigEndian.Uint32(key[8:])
		return r, err == nil && bytes.HasPrefix(content, key[8:])
	}
	return r, err == nil
}

// begin opens b's read transaction and registers b, which prevents compaction until it ends. It
// fails while backups are refused.
func (all *backups) begin(b *backup, f *dbFile) (err error) {
	all.pinned.RLock()
	all.mu.Lock()
	defer all.mu.Unlock()
	if err = all.refusal; err == nil {
		b.tx, err = f.db.Begin(false)
	}
	if err != nil {
		all.pinned.RUnlock()
		return err
	}
	if all.running == nil {
		all.running = map[*backup]struct{}{}
	}
	all.running[b] = struct{}{}
	return nil
}

// end releases a backup's transaction, unless that is done already.
func (all *backups) end(b *backup) {
	all.cancel(func(other *backup) error {
		if other == b {
			return io.EOF
		}
		return nil
	})
}

// cancel ends the backups for which reason returns an error. It waits at most for one chunk to be
// read from the file.
func (all *backups) cancel(reason func(*backup) error) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for b := range all.running {
		why := reason(b)
		if why == nil {
			continue
		}
		b.mu.Lock()
		b.cancelled = errors.Join(why, b.tx.Rollback())
		b.mu.Unlock()
		delete(all.running, b)
		all.pinned.RUnlock()
	}
}

// refuse cancels all backups and refuses new ones, until it is called with nil.
func (all *backups) refuse(why error) {
	all.mu.Lock()
	all.refusal = why
	all.mu.Unlock()
	all.cancel(func(*backup) error { return why })
}

func (all *backups) active() bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	return len(all.running) > 0
}

const (
	// backupGrowth is how much the file may grow during a backup while the disk is nearly full.
	backupGrowth = 4 << 20
	// flushGrowth is far more than one flush adds to the file, apart from the messages in its
	// journal.
	flushGrowth = 1 << 30
)

// cancelHarmfulBackups cancels the backups that could block a flush that adds incoming bytes to the
// file, or make it fill the disk.
func (s *Store) cancelHarmfulBackups(incoming int64) {
	s.backups.cancel(func(b *backup) error {
		size, _ := s.file.usage()
		available, err := s.opt.Free(s.dir)
		switch {
		case err != nil:
			return err
		case available < s.opt.Reserve/4 || (available < s.opt.Reserve+maxJournalSize && size > b.startSize+backupGrowth):
			return errBackupSpace
		case size+incoming+flushGrowth > s.file.mapped:
			return errOutgrown
		}
		return nil
	})
}

var (
	errBackupSpace = errors.New("the broker needs the remaining space on its disk: free some space, " +
		"or repeat the backup while no messages are sent or consumed")
	errOutgrown = errors.New("the store has outgrown the address space that it reserves for backups: " +
		"restart the router without a limit on virtual memory, or repeat the backup while no messages are sent or consumed")
)
