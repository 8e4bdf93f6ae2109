package raftlog

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"os"

	"qdrouter/internal/files/diskio"
	"qdrouter/internal/files/format"
)

// formatVersion covers the header and the segments. Version 1 was a bbolt file.
const formatVersion = 2

// The header file holds two copies of the header, each in a slot of its own. All versions keep this
// layout:
//
//	magic 8, checksum of the rest of the slot 4, version 4   bytes, big-endian
//	JSON, padded with zeros
const (
	magic      = "QDRAFTLG"
	slotSize   = 4096
	slotPrefix = 16
	headerSize = 2 * slotSize
)

// SyncsPerValue is how many consecutive disk syncs [Log.Set] takes to store a value, such as a
// vote: one for each copy of the header.
const SyncsPerValue = headerSize / slotSize

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A header is the mutable state of a log apart from its entries.
type header struct {
	First   uint64            // entries before this index are deleted, even if a segment still has them
	Durable uint64            // entries up to this index were synced; 0 = none are known to be
	Values  map[string][]byte // Raft's term and vote

	// Watermark is the id that the watermark file must have to be valid. A valid watermark extends
	// Durable. The id changes whenever the log's end moves back. Earlier releases do not maintain
	// the watermark, and drop the id.
	Watermark uint64 `json:",omitempty"`
}

// write replaces both copies, one after the other. A crash can tear only one, and damage to either
// loses no vote.
func (h header) write(f *os.File) error {
	text, err := json.Marshal(h)
	if err != nil {
		return err
	}
	if len(text) > slotSize-slotPrefix {
		return fmt.Errorf("%s: a header of %d bytes is too large", f.Name(), len(text))
	}
	slot := make([]byte, slotSize)
	copy(slot, magic)
	binary.BigEndian.PutUint32(slot[12:], formatVersion)
	copy(slot[slotPrefix:], text)
	binary.BigEndian.PutUint32(slot[8:], crc32.Checksum(slot[12:], castagnoli))
	for at := int64(0); at < headerSize; at += slotSize {
		if _, err := f.WriteAt(slot, at); err != nil {
			return err
		}
		if err := diskio.SyncData(f); err != nil {
			return err
		}
	}
	return nil
}

// readHeader returns the first valid copy, which is never older than the second.
func readHeader(f *os.File) (h header, err error) {
	both := make([]byte, headerSize)
	if n, err := f.ReadAt(both, 0); n == 0 && err == io.EOF {
		return h, fmt.Errorf("%s is empty: %w", f.Name(), os.ErrNotExist)
	} else if err != nil && err != io.EOF {
		return h, err
	}
	cause := ErrOtherFormat
	for _, slot := range [][]byte{both[:slotSize], both[slotSize:]} {
		if !bytes.HasPrefix(slot, []byte(magic)) {
			continue
		}
		cause = ErrDamaged
		if binary.BigEndian.Uint32(slot[8:]) != crc32.Checksum(slot[12:], castagnoli) {
			continue
		}
		if err := format.Check(f.Name(), uint64(binary.BigEndian.Uint32(slot[12:])), formatVersion); err != nil {
			return h, err
		}
		if json.Unmarshal(bytes.TrimRight(slot[slotPrefix:], "\x00"), &h) == nil {
			return h, nil
		}
	}
	return h, fmt.Errorf("%s: %w", f.Name(), cause)
}
