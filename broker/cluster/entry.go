package cluster

import (
	"encoding/binary"
	"encoding/json"
	"errors"
)

// maxEntry is how many octets of operations an entry of the log has at most. Members get several at once.
const maxEntry = 1 << 20

// An entry of the log is its kind, the term of office that it was proposed in, its number in that, and operations:
//
//	kind 1, office 8, number 8   octets, big-endian
//	operations                   see store.AppendOps
type entry []byte

// Kinds of entries.
const (
	entryOpen  byte = 'o' // begins a term of office, which is called by the entry's index
	entryPart  byte = 'p' // more of the same batch follows
	entryWhole byte = 'w'
	entryNotes byte = 'n' // has members compare what they have; of no term. The one before all stop has a shutdown id in place of operations
)

const entryHeader = 17

func newEntry(kind byte, office, number uint64, room int) entry {
	b := append(make(entry, 0, entryHeader+room), kind)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, office), number)
}

func (e entry) kind() byte     { return e[0] }
func (e entry) office() uint64 { return binary.BigEndian.Uint64(e[1:]) }
func (e entry) number() uint64 { return binary.BigEndian.Uint64(e[9:]) }
func (e entry) ops() []byte    { return e[entryHeader:] }

// A mark is how far the store of a member is. It is stored with the operations that it is about.
type mark struct {
	Cluster string // random id of the cluster
	Index   uint64 // of the last entry that took effect
	Term    uint64 // its term
	Office  uint64 // who may propose
	Number  uint64 // of the last entry of that
}

func (m *mark) append() []byte {
	b := make([]byte, 0, 32+len(m.Cluster))
	for _, n := range []uint64{m.Index, m.Term, m.Office, m.Number} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return append(b, m.Cluster...)
}

func parseMark(b []byte) (m mark, err error) {
	if b == nil {
		return m, nil // a broker on its own had the store
	}
	if len(b) < 32 {
		return m, errors.New("the store does not say how far it is")
	}
	for i, n := range []*uint64{&m.Index, &m.Term, &m.Office, &m.Number} {
		*n = binary.BigEndian.Uint64(b[8*i:])
	}
	m.Cluster = string(b[32:])
	return m, nil
}

func text(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // it is one of our own types
	}
	return b
}
