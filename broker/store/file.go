package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
	"qdrouter/internal/format"
)

// A file is the bbolt file of a store. While it is made smaller, another one takes its place.
type file struct {
	path string
	mu   sync.RWMutex // held for reading while db is used
	db   *bbolt.DB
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

// openFile opens the file at path, or makes a new one.
func openFile(path string) (*file, error) {
	if err := os.RemoveAll(path + ".new"); err != nil { // of a compaction that was not finished
		return nil, err
	}
	f := &file{path: path}
	err := Probe(path)
	if err == nil {
		err = Guarded(func() (err error) {
			f.db, err = openBolt(path)
			return err
		})
	}
	if err == nil {
		err = f.update(layOut)
	}
	if err != nil {
		if f.db != nil {
			f.db.Close()
		}
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return f, nil
}

func openBolt(path string) (*bbolt.DB, error) {
	return bbolt.Open(path, 0o600, &bbolt.Options{
		Timeout:        time.Second, // the directory is locked: whoever has it is no store
		NoFreelistSync: true,
		FreelistType:   bbolt.FreelistMapType,
		PageSize:       page,
	})
}

// Probe returns what is wrong with the pages of a bbolt file, if there is one. When bbolt opens it for writing, it reads them in a
// goroutine of its own, whose panic ends the process.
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

// layOut makes the buckets of a new file, and refuses one of a newer release.
func layOut(tx *bbolt.Tx) error {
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

// checkLength refuses a file that was cut off: bbolt would read behind its end. The offsets are those of bbolt's meta page.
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
			at = page
		}
	}
	if size == 0 {
		return errors.New("this is no bbolt file, or its start is damaged")
	}
	if need := pages * size; uint64(info.Size()) < need {
		return fmt.Errorf("the file was cut off: it has %d octets of at least %d", info.Size(), need)
	}
	return nil
}

// Guarded makes an error of what bbolt does when it finds a damaged page, and of a fault in memory that is mapped to a
// file, which is how an unreadable disk shows.
func Guarded(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the file is damaged: %v", p)
		}
	}()
	return f()
}

// view reads. What f is given is valid until it returns.
func (f *file) view(read func(*bbolt.Tx) error) error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return Guarded(func() error { return f.db.View(read) })
}

// update writes; one goroutine at a time does.
func (f *file) update(write func(*bbolt.Tx) error) error {
	return Guarded(func() error {
		tx, err := f.db.Begin(true)
		if err != nil {
			return err
		}
		if err := write(tx); err != nil {
			return errors.Join(err, tx.Rollback())
		}
		return tx.Commit()
	})
}

func (f *file) close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.db.Close()
}

// letGo gives back the memory that reading the whole file has filled: bbolt maps it, and the system counts what was read as
// the process's own. Whoever calls it reads the file, which keeps bbolt from mapping it anew.
func (f *file) letGo() {
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		return // it is no worse than before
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

// usage returns how long the file is, and how much of it is in use.
func (f *file) usage() (size, live int64) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	info, err := os.Stat(f.path)
	if err != nil {
		return 0, 0
	}
	f.db.View(func(tx *bbolt.Tx) error {
		live = tx.Size() // without what the file was made longer in advance
		return nil
	})
	st := f.db.Stats()
	return info.Size(), max(0, live-int64(st.FreePageN+st.PendingPageN)*page)
}

// compact makes the file as long as what is in it: it copies that to a new one, which takes the place of the old one.
func (f *file) compact() error {
	path := f.path + ".new"
	db, err := openBolt(path)
	if err != nil {
		return err
	}
	err = Guarded(func() error { return bbolt.Compact(db, f.db, maxBytes) })
	if err == nil {
		err = os.Rename(path, f.path)
	}
	if err == nil {
		err = syncDir(filepath.Dir(path))
	}
	if err != nil {
		return errors.Join(err, db.Close())
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	old := f.db
	f.db = db
	return old.Close()
}

// syncDir has the names in a directory on the disk.
func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// A bucketName is the kind of its records and the id of their queue.
type bucketName [5]byte

func nameOf(k kind, q queue.ID) (n bucketName) {
	n[0] = byte(k)
	binary.BigEndian.PutUint32(n[1:], uint32(q))
	return n
}

func bucketOf(tx *bbolt.Tx, k kind, q queue.ID) *bbolt.Bucket {
	name := nameOf(k, q)
	return tx.Bucket(name[:])
}
