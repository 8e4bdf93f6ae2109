package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
	"qdrouter/internal/files/diskio"
	"qdrouter/internal/files/format"
)

// A dbFile is queues.db, the bbolt database of a store. Its locks are taken in the order of the
// fields.
type dbFile struct {
	path string

	writing   sync.Mutex                    // held during a write transaction; guards sum, changes and failed
	sum       uint64                        // the whole-file checksum that the next transaction stores; see seal.sum
	changes   *changeSet                    // changes since the running compaction's last step; nil = no compaction
	failed    error                         // the error after which no more transactions may be written
	finishing atomic.Pointer[finishAttempt] // a compaction's last step; nil unless a compaction is about to replace the file

	mu        sync.RWMutex // held for reading during a read transaction
	reserving sync.Mutex   // held while reserved changes
	boltFile               // the open database; a compaction holds all three locks to replace it

	end, live atomic.Int64 // bytes up to the last page, and in pages that are in use
	reserved  atomic.Int64 // disk space is allocated up to this offset
	unlinked  atomic.Int64 // the disk space of a file that a compaction has unlinked, and not yet closed
}

// A boltFile is an open bbolt database.
type boltFile struct {
	db     *bbolt.DB
	handle *os.File // db's own descriptor
	mapped int64    // the length of db's mapping
}

var (
	bucketMeta    = []byte("meta")
	bucketQueues  = []byte("queues")
	bucketDamaged = []byte("damaged")
	keyFormat     = []byte("format")
	keyJournal    = []byte("journal")
	keySalt       = []byte("salt")
	keyMark       = []byte("mark")
	keyIncomplete = []byte("incomplete")
)

// saysIncomplete reports whether the value stored under keyIncomplete says that the store has
// quarantined a damaged message. The value may be missing.
func saysIncomplete(value []byte) bool { return len(value) == 1 && value[0] == 1 }

// openFile checks and opens the file at path, or creates it. It deletes the leftover of an
// interrupted compaction.
func openFile(path string) (*dbFile, *fileCheck, error) {
	if err := os.RemoveAll(path + copySuffix); err != nil {
		return nil, nil, err
	}
	check, err := checkFile(path)
	f := &dbFile{path: path, sum: check.sum}
	if err == nil {
		err = Guarded(func() (err error) {
			f.boltFile, err = openMapped(path)
			return err
		})
	}
	if err == nil {
		err = f.prepare()
	}
	if err != nil {
		if f.db != nil {
			f.db.Close()
		}
		return nil, nil, fmt.Errorf("%s: %w", path, err)
	}
	return f, check, nil
}

// prepare lays out a new file. It checks an existing one without writing to it, since Open may yet
// refuse the directory.
func (f *dbFile) prepare() error {
	isNew := false
	err := f.view(func(tx *bbolt.Tx) error {
		if name, _ := tx.Cursor().First(); name != nil {
			return initOrCheckLayout(tx)
		}
		isNew = true
		return nil
	})
	if isNew {
		return f.update(func(tx *writeTx) error { return initOrCheckLayout(tx.Tx) })
	}
	f.measure()
	return err
}

func boltOptions() *bbolt.Options {
	return &bbolt.Options{
		Timeout:        time.Second, // the directory is locked, so only another program can hold the file's lock
		NoFreelistSync: true,
		FreelistType:   bbolt.FreelistMapType,
		PageSize:       pageSize,
	}
}

func openBolt(path string) (*bbolt.DB, error) { return bbolt.Open(path, 0o600, boltOptions()) }

// mapHeadroom is the address space reserved beyond the end of a store's file. It takes no memory.
const mapHeadroom = min(256<<30, math.MaxInt/8)

// openMapped opens a store's file with a mapping that is much longer than the file. bbolt waits for
// all read transactions before it extends a mapping, so without headroom a backup would stall the
// store.
func openMapped(path string) (f boltFile, err error) {
	defer keepReadAhead(path)()
	headroom := int64(mapHeadroom)
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_AS, &limit) == nil {
		headroom = int64(min(mapHeadroom, limit.Cur/8))
	}
	for ; ; headroom /= 8 {
		f.mapped = max(0, fileLength(path)) + headroom
		options := boltOptions()
		options.InitialMmapSize = int(f.mapped)
		options.OpenFile = func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
			f.handle, err = os.OpenFile(name, flag, mode)
			return f.handle, err
		}
		if f.db, err = bbolt.Open(path, 0o600, options); err == nil {
			f.db.AllocSize = 8 * pageSize // else even an empty file is extended to 16 MiB
		}
		if !errors.Is(err, syscall.ENOMEM) || headroom == 0 {
			return f, err
		}
	}
}

// initOrCheckLayout creates the buckets of a new file, or checks the format version of an existing
// one.
func initOrCheckLayout(tx *bbolt.Tx) error {
	if name, _ := tx.Cursor().First(); name != nil {
		var version []byte
		if meta := tx.Bucket(bucketMeta); meta != nil {
			version = meta.Get(keyFormat)
		}
		_, err := fileVersion(version)
		return err
	}
	for _, name := range [][]byte{bucketMeta, bucketQueues, bucketDamaged} {
		if _, err := tx.CreateBucket(name); err != nil {
			return err
		}
	}
	return putVersion(tx, format.First)
}

// Guarded calls f, and returns [ErrDamaged] if f panics. bbolt panics on a damaged page, and an
// unreadable disk causes a fault in memory-mapped data.
func Guarded(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = damagedErrorf("the file is damaged: a page of it cannot be used (%v)", p)
		}
	}()
	return f()
}

// view runs a read transaction. Data from it is valid only until read returns.
func (f *dbFile) view(read func(*bbolt.Tx) error) error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return Guarded(func() error { return f.db.View(read) })
}

// viewPinned runs a read transaction that may take long. It prevents a compaction from trying to
// replace the file meanwhile, because the compaction would wait for the read and delay the flushes.
func (s *Store) viewPinned(read func(*bbolt.Tx) error) error {
	s.backups.pinned.RLock()
	defer s.backups.pinned.RUnlock()
	return s.file.view(read)
}

func (f *dbFile) close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.db.Close()
}

// measure updates f.end and f.live, the bytes that the file's pages take and that are in use. No
// transaction may be writing.
func (f *dbFile) measure() {
	_ = f.view(func(tx *bbolt.Tx) error { // cannot meet damage, because no page is read
		st := f.db.Stats()
		f.end.Store(tx.Size())
		f.live.Store(max(0, tx.Size()-int64(st.FreePageN+st.PendingPageN)*pageSize))
		return nil
	})
}

// usage returns how many bytes the pages of the file take, and how many of them are in use.
func (f *dbFile) usage() (size, live int64) { return f.end.Load(), f.live.Load() }

// borrowed returns the bytes of disk space that a running compaction holds temporarily: first for
// its copy, and after the replacement for the former file.
func (f *dbFile) borrowed() int64 { return diskio.AllocatedAt(f.path+copySuffix) + f.unlinked.Load() }

// reserve allocates space for the file to take pending more bytes and still have margin behind its
// last page. Only half of the free pages count, because a large record needs adjacent ones.
func (f *dbFile) reserve(pending, margin int64) error {
	f.reserving.Lock()
	defer f.reserving.Unlock()
	end, live := f.usage()
	want := end + margin + max(0, pending-(end-live)/2)
	if want <= f.reserved.Load() {
		return nil
	}
	want += -want & (growthStep - 1)
	err := diskio.Preallocate(f.handle, max(end, f.reserved.Load()), want)
	if err == nil {
		f.reserved.Store(want)
	}
	return err
}

// trim frees the space that is more than margin bytes behind the last page. Unless margin is 0, it
// leaves an excess of up to two growth steps.
func (f *dbFile) trim(margin int64) error {
	f.writing.Lock()
	defer f.writing.Unlock()
	f.reserving.Lock()
	defer f.reserving.Unlock()
	keep := f.end.Load() + margin
	if diskio.AllocatedAt(f.path) <= keep+2*growthStep && margin > 0 {
		return nil
	}
	f.reserved.Store(min(f.reserved.Load(), keep))
	return shrink(f.handle, keep)
}

// A bucketName is the kind of its records and the id of their queue.
type bucketName [5]byte

func bucketNameOf(k kind, q queue.ID) (n bucketName) {
	n[0] = byte(k)
	binary.BigEndian.PutUint32(n[1:], uint32(q))
	return n
}

// bucketOf returns the bucket of a queue's records of kind k, or nil if there is none.
func bucketOf(tx *bbolt.Tx, k kind, q queue.ID) *bbolt.Bucket {
	name := bucketNameOf(k, q)
	return tx.Bucket(name[:])
}

func queueKey(q queue.ID) []byte { return binary.BigEndian.AppendUint32(nil, uint32(q)) }

func keyOf(seq queue.Seq) []byte { return binary.BigEndian.AppendUint64(nil, uint64(seq)) }

func seqOf(key []byte) queue.Seq { return queue.Seq(binary.BigEndian.Uint64(key)) }

func pieceKey(seq queue.Seq, i uint32) []byte {
	return binary.BigEndian.AppendUint32(keyOf(seq), i)
}
