package cluster

import (
	"encoding/binary"
	"encoding/json"
	"fmt"

	"qdrouter/broker/store"
	"qdrouter/internal/files/format"
)

// Format versions of what members store and exchange. Call [Member.RequireVersion] before writing a
// later one.
const (
	entryVersion    = 1
	markVersion     = 1
	snapshotVersion = 1
)

// maxEntrySize is the size at which an entry is closed. A larger batch is split into parts, so that
// neither the timeout of a request nor a member's memory has to cover all of it.
const maxEntrySize = 256 << 10

// An entry is the data of a command in the Raft log:
//
//	kind 1, epoch 8, sequence number in the epoch 8   bytes, big-endian
//	operations                                        see store.AppendOps
//
// This is version 1. An entry of a later version starts with entryVersioned and one byte of
// version.
type entry []byte

// Kinds of entries.
const (
	entryOpenEpoch byte = 'o' // starts a run (epoch) of a leader's broker, whose id is the index of this entry
	entryPart      byte = 'p' // more of the same batch follows
	entryWhole     byte = 'w' // whole batches, or the last part of a split one
	// entryDigest makes each member hash its store, so that they can compare; it is in no epoch.
	// Before a stop of all members it carries the shutdown id.
	entryDigest byte = 'n'

	entryVersioned byte = 'v'
)

const entryHeader = 17

// newEntry returns an entry that has only its header, with space for capacity more bytes. number is
// its sequence number in the epoch, one run of a leader's broker.
func newEntry(kind byte, epoch, number uint64, capacity int) entry {
	b := append(make(entry, 0, entryHeader+capacity), kind)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, epoch), number)
}

func (e entry) kind() byte     { return e[0] }
func (e entry) epoch() uint64  { return binary.BigEndian.Uint64(e[1:]) }
func (e entry) number() uint64 { return binary.BigEndian.Uint64(e[9:]) }
func (e entry) ops() []byte    { return e[entryHeader:] }

// check returns an error unless this release can apply the entry.
func (e entry) check() error {
	if len(e) >= 2 && e.kind() == entryVersioned {
		if err := format.Check("the entry", uint64(e[1]), entryVersion); err != nil {
			return err
		}
	}
	if len(e) == 0 {
		return errLogDamaged // an empty entry is the placeholder for a damaged one; see [guardedLog.GetLog]
	}
	switch e.kind() {
	case entryOpenEpoch, entryPart, entryWhole, entryDigest:
	default:
		return format.Unknown("the entry", fmt.Sprintf("kind %#02x", e.kind()))
	}
	if len(e) < entryHeader {
		return errLogDamaged
	}
	return nil
}

// A mark is the position of a member's store in the Raft log. It is committed atomically with the
// operations up to that position.
//
// Version 1 starts with the big-endian index, and so with a zero byte. A later version starts with
// its number.
type mark struct {
	Cluster string // random id of the cluster
	Index   uint64 // index of the last entry that took effect
	Term    uint64 // Raft term of the entry at Index
	Epoch   uint64 // the current epoch (run of a leader's broker); entries of any other are rejected
	Number  uint64 // sequence number of the last applied entry of Epoch
}

func (m *mark) encode() []byte {
	b := make([]byte, 0, 32+len(m.Cluster))
	for _, n := range []uint64{m.Index, m.Term, m.Epoch, m.Number} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return append(b, m.Cluster...)
}

// parseMark decodes a stored mark, the store's position in the Raft log. A nil b gives the zero
// mark. It fails if b is damaged or of a newer version.
func parseMark(b []byte) (m mark, err error) {
	if b == nil {
		return m, nil // the store was last used by a standalone broker
	}
	if len(b) > 0 {
		if err := format.Check("the store's position in the Raft log", uint64(b[0]), markVersion); err != nil {
			return m, err
		}
	}
	if len(b) < 32 || b[0] != 0 {
		return m, fmt.Errorf("%w: its position in the Raft log is invalid", store.ErrDamaged)
	}
	for i, n := range []*uint64{&m.Index, &m.Term, &m.Epoch, &m.Number} {
		*n = binary.BigEndian.Uint64(b[8*i:])
	}
	m.Cluster = string(b[32:])
	return m, nil
}

// checkDivergence returns an error that wraps errDiverged if a log that has an entry with this
// index and term cannot also have the last entry that the store has applied, which m identifies.
// Raft never replaces a committed entry, so a majority has lost its data, or one of its members was
// restored from a backup.
func (m *mark) checkDivergence(index, term uint64) error {
	if (index < m.Index && term > m.Term) || (index == m.Index && term != m.Term) {
		return fmt.Errorf("%w: the store has applied entry %d of term %d, but the log has entry %d of term %d", errDiverged, m.Index, m.Term, index, term)
	}
	return nil
}

func mustMarshal(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // only this package's own types are passed
	}
	return b
}
