package diskio

import (
	"encoding/binary"
	"hash/crc32"
	"os"
)

// A Watermark is a file that records how far a log is known to be durable. Without it, damage to the last records of a log looks like
// a write that a crash has interrupted, and their loss goes unnoticed.
//
// It is set after each sync of the log and is never synced itself. It is therefore exact after a crash of the process, and a lower
// bound after a power failure. The file holds
//
//	id of the log 8, position 8, CRC-32 of both 4   bytes, big-endian
type Watermark struct{ file *os.File }

const watermarkSize = 20

// OpenWatermark opens the file at path for writing, and creates it if necessary. On a full disk it may return a watermark that
// records nothing.
func OpenWatermark(path string) (Watermark, error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if IsNoSpace(err) {
		err = nil
	}
	return Watermark{f}, err
}

// Set records that the log with this id is durable up to position. A log whose end moves back must take a new id.
func (w Watermark) Set(id, position uint64) {
	b := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(make([]byte, 0, watermarkSize), id), position)
	_, _ = w.file.WriteAt(binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b)), 0) // the previous position stays a lower bound
}

// Close closes the file. It does nothing for the zero value.
func (w Watermark) Close() error {
	if w.file == nil {
		return nil
	}
	return w.file.Close()
}

// ReadWatermark returns the position that the file at path has for the log with this id. It is 0 if the file is missing or damaged, or
// belongs to another log. The only errors are temporary ones.
func ReadWatermark(path string, id uint64) (uint64, error) {
	b, err := os.ReadFile(path)
	if IsTemporary(err) {
		return 0, err
	}
	if len(b) != watermarkSize || binary.BigEndian.Uint64(b) != id || binary.BigEndian.Uint32(b[16:]) != crc32.ChecksumIEEE(b[:16]) {
		return 0, nil
	}
	return binary.BigEndian.Uint64(b[8:]), nil
}
