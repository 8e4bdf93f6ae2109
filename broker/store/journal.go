package store

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"sync/atomic"
	"syscall"

	"qdrouter/broker/queue"
)

// A journal is one of the two files that commits are appended to.
//
// Each commit starts on a page of its own, so what is on the disk is never written again, and can be found behind a
// damaged one:
//
//	salt 8, number 8   octets, big-endian
//	synced 8           number of the last commit that was on the disk for sure
//	length 8           of the frames
//	checksum of the frames 4
//	checksum of the above 4
//	frames
type journal struct {
	file     *os.File
	size     int64        // up to here the file has been written to; a sync has no length to change then
	end      atomic.Int64 // where the next commit goes
	reserved int64        // disk space is allocated up to here
	growth   atomic.Int64 // bytes that its commits may add to the file
	changes  changes
	load     int    // messages that came or went, on balance
	mark     []byte // the last one in it; nil = it has none
}

const (
	commitHeader = 40
	page         = 4096
	growth       = 1 << 20 // a journal is made longer by this much, with zeros
)

func openJournal(path string) (*journal, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err != nil {
		f.Close()
		return nil, err
	}
	return &journal{file: f, size: info.Size()}, nil
}

// seal makes b, which has room for the header and then frames, the commit of that number: whole pages.
func seal(b []byte, salt, number, synced uint64) []byte {
	putHeader(b, salt, number, synced, int64(len(b)-commitHeader), crc32.Checksum(b[commitHeader:], castagnoli))
	return append(b, zeros[:-len(b)&(page-1)]...)
}

func putHeader(b []byte, salt, number, synced uint64, length int64, sum uint32) {
	binary.BigEndian.PutUint64(b, salt)
	binary.BigEndian.PutUint64(b[8:], number)
	binary.BigEndian.PutUint64(b[16:], synced)
	binary.BigEndian.PutUint64(b[24:], uint64(length))
	binary.BigEndian.PutUint32(b[32:], sum)
	binary.BigEndian.PutUint32(b[36:], crc32.Checksum(b[:36], castagnoli))
}

// firstSalt returns the salt of the commit at the start of the journal, if there is one.
func (j *journal) firstSalt() (uint64, bool) {
	var header [commitHeader]byte
	_, err := j.file.ReadAt(header[:], 0)
	return binary.BigEndian.Uint64(header[:]), err == nil && binary.BigEndian.Uint32(header[36:]) == crc32.Checksum(header[:36], castagnoli)
}

var zeros [growth]byte

// writeAt writes a part of the next commit, at that offset in the commit.
func (j *journal) writeAt(part []byte, offset int64) error {
	_, err := j.file.WriteAt(part, j.end.Load()+offset)
	return err
}

// advance ends a commit of that length, in whole pages.
func (j *journal) advance(length int64) error {
	end := j.end.Add(length)
	if end <= j.size {
		return nil
	}
	n, err := j.file.WriteAt(zeros[:min(growth, max(0, j.reserved-end))], end)
	j.size = end + int64(n)
	if isNoSpace(err) {
		return nil // the zeros only make later syncs faster
	}
	return err
}

// reserve allocates disk space up to that offset.
func (j *journal) reserve(end int64) error {
	if end <= j.reserved {
		return nil
	}
	end += -end & (growth - 1)
	err := preallocate(j.file.Name(), j.reserved, end)
	if err == nil {
		j.reserved = end
	}
	return err
}

// trim frees the space behind keep, if the journal holds no commits.
func (j *journal) trim(keep int64) error {
	if keep += -keep & (growth - 1); j.end.Load() > 0 || max(j.size, j.reserved) <= keep {
		return nil
	}
	j.size, j.reserved = min(j.size, keep), min(j.reserved, keep)
	return shrink(j.file.Name(), keep)
}

// clear empties the journal's file.
func (j *journal) clear() error {
	if j.size == 0 {
		return nil
	}
	j.size, j.reserved = 0, 0
	return errors.Join(j.file.Truncate(0), j.sync())
}

// sync returns when everything written is on the disk.
func (j *journal) sync() error {
	for {
		err := syscall.Fdatasync(int(j.file.Fd()))
		if !errors.Is(err, syscall.EINTR) {
			return os.NewSyscallError("fdatasync", err)
		}
	}
}

// reset has the journal written from the start again.
func (j *journal) reset() {
	j.changes, j.load, j.mark = changes{}, 0, nil
	j.end.Store(0)
	j.growth.Store(0)
}

// written gives f what was written since the last reset, all the whole file. They are valid until f returns.
func (j *journal) written(f func(data []byte) error) error { return j.view(j.end.Load(), f) }
func (j *journal) all(f func(data []byte) error) error     { return j.view(j.size, f) }

func (j *journal) view(length int64, f func(data []byte) error) error {
	if length == 0 {
		return f(nil)
	}
	data, err := syscall.Mmap(int(j.file.Fd()), 0, int(length), syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		return os.NewSyscallError("mmap", err)
	}
	return errors.Join(Guarded(func() error { return f(data) }), syscall.Munmap(data))
}

// payload reads the payload of the message whose frame is at that place.
func (j *journal) payload(at int64, q queue.ID, seq queue.Seq) ([]byte, error) {
	f, err := j.frame(at)
	if err != nil {
		return nil, err
	}
	var m queue.Message
	if err := parseMessage(f.content(), &m); err != nil {
		return nil, err
	}
	return payloadOf(&m, func(uint32) []byte {
		at += int64(len(f))
		if f, err = j.frame(at); err != nil {
			return nil
		}
		return f.record()
	}, q, seq)
}

// frame reads the frame at that place.
func (j *journal) frame(at int64) (frame, error) {
	var header [headerSize]byte
	if _, err := j.file.ReadAt(header[:], at); err != nil {
		return nil, err
	}
	size := headerSize + int64(binary.BigEndian.Uint32(header[prefixSize:]))
	if size > j.end.Load()-at {
		return nil, ErrDamaged
	}
	b := make([]byte, size)
	if _, err := j.file.ReadAt(b, at); err != nil {
		return nil, err
	}
	f, _, ok := cut(b)
	if !ok || !f.sound() {
		return nil, ErrDamaged
	}
	return f, nil
}

// A commit is one that was found in a journal.
type commit struct {
	number, synced uint64
	at             int64 // of its frames
	frames         []byte
	whole          bool // its checksum is right
}

// commits finds what a journal has after the commit with number last, in order.
func commits(data []byte, salt, last uint64) (found []commit) {
	for at := 0; at+commitHeader <= len(data); at += page {
		header := data[at : at+commitHeader]
		c := commit{number: binary.BigEndian.Uint64(header[8:]), synced: binary.BigEndian.Uint64(header[16:]), at: int64(at + commitHeader)}
		length := binary.BigEndian.Uint64(header[24:])
		if binary.BigEndian.Uint64(header) != salt || c.number <= last ||
			binary.BigEndian.Uint32(header[36:]) != crc32.Checksum(header[:36], castagnoli) ||
			length > uint64(len(data)-at-commitHeader) {
			continue
		}
		c.frames = data[at+commitHeader:][:length]
		c.whole = binary.BigEndian.Uint32(header[32:]) == crc32.Checksum(c.frames, castagnoli)
		found, last = append(found, c), c.number
		if c.whole {
			at += (commitHeader + int(length) - 1) &^ (page - 1)
		}
	}
	return found
}
