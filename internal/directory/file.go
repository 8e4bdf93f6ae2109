package directory

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"

	"qdrouter/internal/files/format"
)

// The state file is fileMagic, the format's version in one byte, the items of the lists, and a
// CRC-32 of all that in 4 bytes.
const (
	fileMagic   = "qdrouter directory\n"
	fileVersion = 1
)

// A Snapshot is the content of a state file. It shares no mutable data with its directory.
type Snapshot [][]byte

// Save returns what the router must remember across a restart, or nil if there is nothing.
func (d *Directory) Save() (s Snapshot) {
	for _, l := range d.lists {
		s = append(append(s, appendBegin(nil, l, true, false)), l.encode()...)
		s = append(s, appendItem(appendItem(nil, itemCommit, nil), itemLocal, l.localFields()))
	}
	if s != nil && d.restricted {
		s = append(s, appendItem(nil, itemRestricted, nil))
	}
	return s
}

// localFields encodes the fields of an itemLocal: the state of a list that is saved, but not sent
// to peers. A stored file may lack the trailing l.copies.
func (l *list) localFields() []byte {
	b := appendTexts(appendFlag(nil, l.expired), l.uplinks)
	for _, id := range l.copies {
		b = appendText(b, string(id))
	}
	return b
}

// Bytes returns the state file.
func (s Snapshot) Bytes() []byte {
	b := append([]byte(fileMagic), fileVersion)
	for _, piece := range s {
		b = append(b, piece...)
	}
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

// MinFileSize is the length in bytes of a state file without lists.
const MinFileSize = len(fileMagic) + 1 + crc32.Size

// CheckFileStart returns an error if a file's first [MinFileSize] bytes show that it is not a state
// file.
func CheckFileStart(start []byte) error {
	if len(start) < MinFileSize || !bytes.HasPrefix(start, []byte(fileMagic)) {
		return errors.New("it is not a state file of a router")
	}
	return nil
}

// Load adds the lists of a state file to an empty directory. The error for the file of a later
// release matches [format.ErrNewer].
func (d *Directory) Load(file []byte) error {
	end := len(file) - crc32.Size
	if err := CheckFileStart(file); err != nil {
		return err
	}
	if crc32.ChecksumIEEE(file[:end]) != binary.BigEndian.Uint32(file[end:]) {
		return errors.New("its checksum is wrong")
	}
	if err := format.Check("it", uint64(file[len(fileMagic)]), fileVersion); err != nil {
		return err
	}
	var u *update
	var last *list
	return eachItem(file[len(fileMagic)+1:end], func(kind itemKind, r *reader) error {
		if kind == itemRestricted {
			d.restricted = true
			return nil
		}
		if kind == itemLocal && last != nil {
			last.expired, last.uplinks = r.flag(), r.texts()
			for len(r.b) > 0 {
				last.copies = append(last.copies, ID(r.text()))
			}
			return nil
		}
		complete, err := collect(&u, kind, r)
		if complete != nil {
			last = d.apply(complete)
			last.history = nil
		}
		return err
	})
}
