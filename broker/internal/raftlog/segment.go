package raftlog

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"os"
	"sync"

	"github.com/hashicorp/raft"

	"qdrouter/internal/files/diskio"
)

// SegmentSize is the length at which a segment is closed. An append is never split, so a segment
// can exceed it by one append.
const SegmentSize = 4 << 20

// A record is an entry in a segment:
//
//	index 8, term 8, length of the data 4, type 1, zero 3   bytes, big-endian
//	checksum of the data 4, checksum of the above 4
//	data
type record [recordSize]byte

const recordSize = 32

func newRecord(l *raft.Log) (r record) {
	binary.BigEndian.PutUint64(r[0:], l.Index)
	binary.BigEndian.PutUint64(r[8:], l.Term)
	binary.BigEndian.PutUint32(r[16:], uint32(len(l.Data)))
	r[20] = byte(l.Type)
	binary.BigEndian.PutUint32(r[24:], crc32.Checksum(l.Data, castagnoli))
	binary.BigEndian.PutUint32(r[28:], crc32.Checksum(r[:28], castagnoli))
	return r
}

// describes reports whether the record is intact and belongs to that index.
func (r *record) describes(index uint64) bool {
	return binary.BigEndian.Uint64(r[0:]) == index && binary.BigEndian.Uint32(r[28:]) == crc32.Checksum(r[:28], castagnoli)
}

func (r *record) length() int64        { return int64(binary.BigEndian.Uint32(r[16:])) }
func (r *record) dataChecksum() uint32 { return binary.BigEndian.Uint32(r[24:]) }

// A segment is one file of entries. Log.mu guards size and bounds.
type segment struct {
	first uint64
	file  *os.File
	size  int64 // the length of the file, including padding

	scanned sync.Once
	bounds  []int64 // entry first+i occupies bounds[i] to bounds[i+1]; only readable entries are listed
	scanErr error   // a read error has ended the scan, so more entries may follow
}

func segmentName(first uint64) string { return fmt.Sprintf("%020d.seg", first) }

// next returns the index after the last readable entry, and end its offset.
func (s *segment) next() uint64 { return s.first + uint64(len(s.bounds)) - 1 }
func (s *segment) end() int64   { return s.bounds[len(s.bounds)-1] }

// scan locates the entries, the first time that it is called. It stops at an invalid record, and at
// an entry after durable whose data is invalid.
func (s *segment) scan(durable uint64) {
	s.scanned.Do(func() {
		s.bounds = []int64{0}
		in := bufio.NewReaderSize(io.NewSectionReader(s.file, 0, s.size), 64<<10)
		for r := new(record); ; s.bounds = append(s.bounds, s.end()+recordSize+r.length()) {
			if _, err := io.ReadFull(in, r[:]); err != nil || !r.describes(s.next()) {
				s.scanErr = unlessEOF(err)
				return
			}
			var sum uint32
			for left := r.length(); left > 0; {
				b, err := in.Peek(int(min(left, int64(in.Size()))))
				if err != nil {
					s.scanErr = unlessEOF(err)
					return
				}
				sum = crc32.Update(sum, castagnoli, b)
				in.Discard(len(b))
				left -= int64(len(b))
			}
			if s.next() > durable && sum != r.dataChecksum() {
				return
			}
		}
	})
}

func unlessEOF(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil
	}
	return err
}

// read returns an entry that belongs to this segment.
func (s *segment) read(index uint64, l *raft.Log) error {
	s.scan(math.MaxUint64)
	if index >= s.next() {
		return damagedAt(index)
	}
	from, to := s.bounds[index-s.first], s.bounds[index-s.first+1]
	b := make([]byte, to-from)
	if _, err := s.file.ReadAt(b, from); err != nil {
		return fmt.Errorf("%w: %w", damagedAt(index), err)
	}
	r, data := (*record)(b), b[recordSize:]
	if !r.describes(index) || r.dataChecksum() != crc32.Checksum(data, castagnoli) {
		return damagedAt(index)
	}
	*l = raft.Log{Index: index, Term: binary.BigEndian.Uint64(r[8:]), Type: raft.LogType(r[20]), Data: data}
	return nil
}

func damagedAt(index uint64) error { return fmt.Errorf("%w at entry %d", ErrDamaged, index) }

// padding is written ahead of small appends. The fdatasync of the following ones then has no file
// length to update.
var padding [256 << 10]byte

// write puts entries behind the last one. It returns where each ends, and the new length of the
// file.
func (s *segment) write(out *bufio.Writer, entries []*raft.Log) (bounds []int64, size int64, err error) {
	end := s.end()
	out.Reset(io.NewOffsetWriter(s.file, end))
	for _, l := range entries {
		r := newRecord(l)
		out.Write(append(out.AvailableBuffer(), r[:]...)) // Flush reports the errors
		out.Write(l.Data)
		end += recordSize + int64(len(l.Data))
		bounds = append(bounds, end)
	}
	if err := out.Flush(); err != nil {
		return nil, 0, err
	}
	size = max(s.size, end)
	if end > s.size && end-s.end() < int64(len(padding))/8 {
		n, _ := s.file.WriteAt(padding[:], end) // optional, so a full disk is no error
		size += int64(n)
	}
	return bounds, size, nil
}

// truncate durably cuts the file.
func (s *segment) truncate(size int64) error {
	if err := s.file.Truncate(size); err != nil {
		return err
	}
	return diskio.SyncData(s.file)
}

func (s *segment) remove() error { return errors.Join(s.file.Close(), os.Remove(s.file.Name())) }
