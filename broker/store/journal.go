package store

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"sync/atomic"
	"syscall"

	"qdrouter/broker/queue"
	"qdrouter/internal/files/diskio"
)

// A journal is one of the two write-ahead files that commits are appended to.
//
// Each commit starts on a new page, so a synced page is never rewritten, and commits can be found
// after a damaged one:
//
//	salt 8, number 8   bytes, big-endian
//	synced 8           number of the last commit that was known to be synced
//	length 8           of the frames
//	checksum of the frames 4
//	checksum of the above 4
//	frames
type journal struct {
	file       *os.File
	size       int64        // length of the file; a sync of writes below it need not update the length
	end        atomic.Int64 // offset of the next commit
	reserved   int64        // disk space is allocated up to here
	fileGrowth atomic.Int64 // bytes that its commits may add to the file
	changes    journalChanges
	load       int    // net number of messages that a flush must add or remove
	mark       []byte // the last replication position passed to Replicate in this journal; nil = none
}

const (
	commitHeaderSize = 40
	pageSize         = 4096
	growthStep       = 1 << 20 // a journal is extended with zeros, and space is allocated, in steps of this size
)

// openJournal opens the journal at path, and creates its file if there is none.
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

// sealCommit fills in the header at the start of b, which is followed by the frames, and pads b to
// whole pages.
func sealCommit(b []byte, salt, number, synced uint64) []byte {
	putHeader(b, salt, number, synced, int64(len(b)-commitHeaderSize), crc32.Checksum(b[commitHeaderSize:], castagnoli))
	return append(b, zeros[:-len(b)&(pageSize-1)]...)
}

// putHeader writes a commit header (see journal) to the start of b. length and sum are the size in
// bytes and the checksum of the frames.
func putHeader(b []byte, salt, number, synced uint64, length int64, sum uint32) {
	binary.BigEndian.PutUint64(b, salt)
	binary.BigEndian.PutUint64(b[8:], number)
	binary.BigEndian.PutUint64(b[16:], synced)
	binary.BigEndian.PutUint64(b[24:], uint64(length))
	binary.BigEndian.PutUint32(b[32:], sum)
	binary.BigEndian.PutUint32(b[36:], crc32.Checksum(b[:36], castagnoli))
}

// firstSalt returns the salt (the random id of queues.db) in the commit at the start of the
// journal, if there is one.
func (j *journal) firstSalt() (uint64, bool) {
	var header [commitHeaderSize]byte
	_, err := j.file.ReadAt(header[:], 0)
	return binary.BigEndian.Uint64(header[:]), err == nil && binary.BigEndian.Uint32(header[36:]) == crc32.Checksum(header[:36], castagnoli)
}

var zeros [growthStep]byte

// writeAt writes a part of the next commit, at that offset in the commit.
func (j *journal) writeAt(part []byte, offset int64) error {
	_, err := j.file.WriteAt(part, j.end.Load()+offset)
	return err
}

// advance moves the journal's end past a written commit. length is in bytes, and a multiple of
// pageSize. If the commit has grown the file, advance appends up to growthStep zeros within the
// reserved space.
func (j *journal) advance(length int64) error {
	end := j.end.Add(length)
	if end <= j.size {
		return nil
	}
	n, err := j.file.WriteAt(zeros[:min(growthStep, max(0, j.reserved-end))], end)
	j.size = end + int64(n)
	if diskio.IsNoSpace(err) {
		return nil // the zeros only make later syncs faster
	}
	return err
}

// reserve allocates disk space up to offset end, rounded up to growthStep.
func (j *journal) reserve(end int64) error {
	if end <= j.reserved {
		return nil
	}
	end += -end & (growthStep - 1)
	err := diskio.Preallocate(j.file, j.reserved, end)
	if err == nil {
		j.reserved = end
	}
	return err
}

// trim frees the space beyond the first keep bytes, rounded up to growthStep. It does nothing if
// the journal holds commits.
func (j *journal) trim(keep int64) error {
	if keep += -keep & (growthStep - 1); j.end.Load() > 0 || max(j.size, j.reserved) <= keep {
		return nil
	}
	j.size, j.reserved = min(j.size, keep), min(j.reserved, keep)
	return shrink(j.file, keep)
}

// clear truncates the journal's file to zero length and syncs it.
func (j *journal) clear() error {
	if j.size == 0 {
		return nil
	}
	j.size, j.reserved = 0, 0
	return errors.Join(j.file.Truncate(0), j.sync())
}

// sync makes all writes durable.
func (j *journal) sync() error { return diskio.SyncData(j.file) }

// reset forgets the journal's changes and replication position, and makes the next commit start at
// offset 0. The file is not changed.
func (j *journal) reset() {
	j.changes, j.load, j.mark = journalChanges{}, 0, nil
	j.end.Store(0)
	j.fileGrowth.Store(0)
}

// viewWritten calls f with the bytes written since the last reset. They are valid until f returns.
func (j *journal) viewWritten(f func(data []byte) error) error { return j.view(j.end.Load(), f) }

// viewAll calls f with the whole file. The bytes are valid until f returns.
func (j *journal) viewAll(f func(data []byte) error) error { return j.view(j.size, f) }

// view maps the first length bytes of the file read-only, calls f with them, and unmaps them. For
// length 0, f gets nil.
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

// readPayload reads the payload of the message whose frame is at that offset. The caller holds the
// journals' lock.
func (j *journal) readPayload(at int64, q queue.ID, seq queue.Seq) ([]byte, error) {
	f, err := j.readFrame(at)
	if err != nil {
		return nil, err
	}
	var m queue.Message
	if err := parseMessage(f.content(), &m); err != nil {
		return nil, err
	}
	if isReference(&m) && q != payloadQueue {
		return sharedPayloadOf(&m, func(id queue.Seq) ([]byte, error) {
			at, ok := j.changes.offsetOf(payloadQueue, id)
			if !ok {
				return nil, ErrDamaged
			}
			return j.readPayload(at, payloadQueue, id)
		})
	}
	return payloadOf(&m, func(uint32) []byte {
		at += int64(len(f))
		if f, err = j.readFrame(at); err != nil {
			return nil
		}
		return f.record()
	}, q, seq)
}

// readFrame reads the frame at that offset. It returns ErrDamaged if the frame fails verification
// or extends beyond the journal's end.
func (j *journal) readFrame(at int64) (frame, error) {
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
	f, _, ok := cutFrame(b)
	if !ok || !f.intact() {
		return nil, ErrDamaged
	}
	return f, nil
}

// A commit is a commit as read from a journal.
type commit struct {
	number, synced uint64
	at             int64 // offset of its frames
	frames         []byte
	intact         bool // the checksum of its frames is correct
}

// scanCommits returns a journal's commits with that salt (the random id of queues.db) and a number
// above last, in order. It includes those whose header is valid and whose frames are damaged. The
// frames share the memory of data.
func scanCommits(data []byte, salt, last uint64) (found []commit) {
	for at := 0; at+commitHeaderSize <= len(data); at += pageSize {
		header := data[at : at+commitHeaderSize]
		c := commit{number: binary.BigEndian.Uint64(header[8:]), synced: binary.BigEndian.Uint64(header[16:]), at: int64(at + commitHeaderSize)}
		length := binary.BigEndian.Uint64(header[24:])
		if binary.BigEndian.Uint64(header) != salt || c.number <= last ||
			binary.BigEndian.Uint32(header[36:]) != crc32.Checksum(header[:36], castagnoli) ||
			length > uint64(len(data)-at-commitHeaderSize) {
			continue
		}
		c.frames = data[at+commitHeaderSize:][:length]
		c.intact = binary.BigEndian.Uint32(header[32:]) == crc32.Checksum(c.frames, castagnoli)
		found, last = append(found, c), c.number
		if c.intact {
			at += (commitHeaderSize + int(length) - 1) &^ (pageSize - 1)
		}
	}
	return found
}
