package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math"
	"os"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
	"qdrouter/internal/diskio"
	"qdrouter/internal/format"
)

// A dbFile is queues.db, the bbolt database of a store. Compaction replaces db.
type dbFile struct {
	path string
	mu   sync.RWMutex // held for reading while db is used
	db   *bbolt.DB

	mapped int64 // the length of db's mapping; owned by the goroutine that writes

	end, live atomic.Int64 // bytes up to the last page, and in pages that are in use
	reserving sync.Mutex   // held while reserved changes
	reserved  atomic.Int64 // disk space is allocated up to this offset
}

var (
	bucketMeta    = []byte("meta")
	bucketQueues  = []byte("queues")
	bucketDamaged = []byte("damaged")
	keyFormat     = []byte("format")
	keyJournal    = []byte("journal")
	keySalt       = []byte("salt")
	keyMark       = []byte("mark")
)

// openFile opens and checks the file at path, or creates it. It deletes the leftover of an interrupted compaction.
func openFile(path string) (*dbFile, error) {
	if err := os.RemoveAll(path + ".new"); err != nil { // left by an interrupted compaction
		return nil, err
	}
	f := &dbFile{path: path}
	err := Probe(path)
	if err == nil {
		err = Guarded(func() (err error) {
			f.db, f.mapped, err = openMapped(path)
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
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return f, nil
}

// prepare lays out a new file. It checks an existing one without writing to it, since Open may yet refuse the directory.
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
		return f.update(initOrCheckLayout)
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

// openMapped opens a store's file with a mapping that is much longer than the file, and returns that length. bbolt
// waits for all read transactions before it extends a mapping, so without headroom a backup would stall the store.
func openMapped(path string) (db *bbolt.DB, mapped int64, err error) {
	headroom := int64(mapHeadroom)
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_AS, &limit) == nil {
		headroom = int64(min(mapHeadroom, limit.Cur/8))
	}
	for ; ; headroom /= 8 {
		mapped = max(0, fileLength(path)) + headroom
		options := boltOptions()
		options.InitialMmapSize = int(mapped)
		if db, err = bbolt.Open(path, 0o600, options); err == nil {
			db.AllocSize = 8 * pageSize // else even an empty file is extended to 16 MiB
		}
		if !errors.Is(err, syscall.ENOMEM) || headroom == 0 {
			return db, mapped, err
		}
	}
}

// Probe checks the pages of a bbolt file. A missing or empty file passes. Call it before opening the file for writing, because
// bbolt then reads the pages in a goroutine of its own, whose panic would crash the process.
func Probe(path string) error {
	if info, err := os.Stat(path); err != nil || info.Size() == 0 {
		return nil
	}
	if err := checkLength(path); err != nil {
		return err
	}
	return Guarded(func() error {
		db, err := bbolt.Open(path, 0, &bbolt.Options{Timeout: time.Second, ReadOnly: true})
		if err != nil {
			return err
		}
		defer db.Close()
		return db.View(func(tx *bbolt.Tx) error {
			return tx.ForEach(func(_ []byte, b *bbolt.Bucket) error { b.Stats(); return nil })
		})
	})
}

// initOrCheckLayout creates the buckets of a new file, or checks the format version of an existing one.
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

// checkLength refuses a file that has no valid meta page or is truncated, because bbolt would read past its end. A missing or empty
// file passes. The offsets are those of bbolt's meta page.
func checkLength(path string) error {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || info.Size() == 0 {
		return err
	}
	var newest, pages, size uint64
	for at, i := int64(0), 0; i < 2; i++ {
		var b [80]byte
		if _, err := f.ReadAt(b[:], at); err != nil && err != io.EOF {
			return err
		}
		meta := b[16:]
		sum := fnv.New64a()
		sum.Write(meta[:56])
		if binary.NativeEndian.Uint64(meta[56:]) == sum.Sum64() {
			if txid := binary.NativeEndian.Uint64(meta[48:]); txid >= newest {
				newest, pages, size = txid, binary.NativeEndian.Uint64(meta[40:]), uint64(binary.NativeEndian.Uint32(meta[8:]))
			}
			at = int64(size)
		} else {
			at = pageSize
		}
	}
	if size == 0 {
		return damagedErrorf("this is not a bbolt file, or its start is damaged")
	}
	if need := pages * size; uint64(info.Size()) < need {
		return damagedErrorf("the file is truncated: it has %d bytes but needs at least %d", info.Size(), need)
	}
	return nil
}

// Guarded calls f, and returns [ErrDamaged] if f panics. bbolt panics on a damaged page, and an unreadable disk causes a fault in
// memory-mapped data.
func Guarded(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = damagedErrorf("the file is damaged: %v", p)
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

// update runs a write transaction, and then measures the file. Only one goroutine may call it at a time.
func (f *dbFile) update(write func(*bbolt.Tx) error) error {
	defer f.measure()
	return Guarded(func() error {
		tx, err := f.db.Begin(true)
		if err != nil {
			return err
		}
		defer tx.Rollback() // also after a panic: an open transaction would block Close forever
		if err := write(tx); err != nil {
			return err
		}
		return tx.Commit()
	})
}

func (f *dbFile) close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.db.Close()
}

// releaseMappedPages frees the resident memory that reading the memory-mapped file has filled, which the kernel counts against the
// process. The caller must be in a read transaction, which keeps bbolt from remapping the file.
func (f *dbFile) releaseMappedPages() {
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		return // this is only an optimization
	}
	for line := range strings.Lines(string(maps)) {
		var start, end uintptr
		if !strings.HasSuffix(line, " "+f.path+"\n") {
			continue
		}
		if _, err := fmt.Sscanf(line, "%x-%x ", &start, &end); err == nil {
			syscall.Syscall(syscall.SYS_MADVISE, start, end-start, syscall.MADV_DONTNEED)
		}
	}
}

// measure updates end and live. The goroutine that writes calls it.
func (f *dbFile) measure() {
	_ = f.view(func(tx *bbolt.Tx) error { // it reads no page
		st := f.db.Stats()
		f.end.Store(tx.Size())
		f.live.Store(max(0, tx.Size()-int64(st.FreePageN+st.PendingPageN)*pageSize))
		return nil
	})
}

// usage returns how many bytes the pages of the file take, and how many of them are in use.
func (f *dbFile) usage() (size, live int64) { return f.end.Load(), f.live.Load() }

// reserve allocates space for the file to take pending more bytes and still have margin behind its last page. Only half
// of the free pages count, because a large record needs adjacent ones.
func (f *dbFile) reserve(pending, margin int64) error {
	end, live := f.usage()
	want := end + margin + max(0, pending-(end-live)/2)
	if want <= f.reserved.Load() {
		return nil
	}
	f.reserving.Lock()
	defer f.reserving.Unlock()
	want += -want & (growthStep - 1)
	err := diskio.Preallocate(f.path, max(end, f.reserved.Load()), want)
	if err == nil {
		f.reserved.Store(want)
	}
	return err
}

// trim frees the space that is more than margin bytes behind the last page. Unless margin is 0, it leaves an excess of up to two
// growth steps. No transaction may be writing.
func (f *dbFile) trim(margin int64) error {
	f.reserving.Lock()
	defer f.reserving.Unlock()
	keep := f.end.Load() + margin
	if diskio.AllocatedAt(f.path) <= keep+2*growthStep && margin > 0 {
		return nil
	}
	f.reserved.Store(min(f.reserved.Load(), keep))
	return shrink(f.path, keep)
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
