package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"qdrouter/broker/store"
)

// errLogDamaged is what an entry is that comes back from the disk otherwise than it was written.
var errLogDamaged = errors.New("its log is damaged")

// errMisfit is what a directory is of which a file is missing, or from another time than the others.
var errMisfit = errors.New("its files do not belong together")

// needsCopy reports whether a member that has failed so is mended by a copy of what the others have.
func needsCopy(err error) bool { return errors.Is(err, errLogDamaged) || errors.Is(err, errMisfit) }

// fits returns why the member must not take part in the log with what it has, or nil. By its log it could be elected while its
// store lacks messages; and raft ends the process for a gap.
func (m *Member) fits() error {
	at, err := snapshots{m.state}.read()
	if err != nil {
		return fmt.Errorf("%w: %w", errMisfit, err)
	}
	if at.Index > 0 && m.state.mark.Cluster == "" || m.state.mark.Index < at.Stored {
		return fmt.Errorf("%w: queues.db is older than snapshot.json", errMisfit)
	}
	if m.lastEntry().Index > at.Index && m.logs.GetLog(at.Index+1, new(raft.Log)) == raft.ErrLogNotFound {
		return fmt.Errorf("%w: snapshot.json is missing, or older than log.db", errMisfit)
	}
	return nil
}

// A checkedLog has each entry with a checksum, which neither raft nor bbolt give it. Without one, what a single disk has damaged
// would be passed on to the other members.
type checkedLog struct{ *raftboltdb.BoltStore }

func openLog(path string) (c checkedLog, err error) {
	if err := store.Probe(path); err != nil {
		return c, fmt.Errorf("%w; without this file the member gets a copy from the others", err)
	}
	c.BoltStore, err = raftboltdb.New(raftboltdb.Options{Path: path, MsgpackUseNewTimeFormat: true,
		BoltOptions: &bbolt.Options{Timeout: time.Second, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType}})
	return c, err
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(l *raft.Log) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 17), l.Index)
	b = append(binary.BigEndian.AppendUint64(b, l.Term), byte(l.Type))
	return binary.BigEndian.AppendUint32(b[:0], crc32.Update(crc32.Checksum(b, castagnoli), castagnoli, l.Data))
}

// StoreLog is raft's.
func (c checkedLog) StoreLog(l *raft.Log) error { return c.StoreLogs([]*raft.Log{l}) }

// StoreLogs is raft's.
func (c checkedLog) StoreLogs(list []*raft.Log) error {
	checked := make([]*raft.Log, len(list))
	for i, l := range list {
		own := *l
		own.Extensions, checked[i] = checksum(l), &own
	}
	return c.BoltStore.StoreLogs(checked)
}

// GetLog is raft's. Entries that an earlier version has written have no checksum.
func (c checkedLog) GetLog(index uint64, l *raft.Log) error {
	*l = raft.Log{}
	err := store.Guarded(func() error { return c.BoltStore.GetLog(index, l) })
	if err == raft.ErrLogNotFound {
		return err
	}
	if err != nil || l.Index != index || len(l.Extensions) > 0 && !bytes.Equal(l.Extensions, checksum(l)) {
		return fmt.Errorf("%w at entry %d", errLogDamaged, index)
	}
	l.Extensions = nil
	return nil
}

// GetLog is raft's. A damaged entry that has taken effect is as one that was cut from the log: who lacks it gets a copy of the store.
// Any other costs the member its part. Raft would end the process for an error then, so it gets an empty entry, which the store
// refuses and no other member is sent.
func (w *watched) GetLog(index uint64, l *raft.Log) error {
	err := w.LogStore.GetLog(index, l)
	if err == raft.ErrLogNotFound {
		return w.m.snapshotEntry(index, l)
	}
	if !errors.Is(err, errLogDamaged) {
		return err
	}
	if log := w.m.log.Load(); log != nil && index <= log.AppliedIndex() {
		w.m.hole.Store(index)
		return raft.ErrLogNotFound
	}
	w.m.damaged.Store(true)
	w.m.fail(err)
	*l = raft.Log{Index: index, Type: raft.LogCommand}
	return nil
}

// snapshotEntry gives a follower the term of the entry that its snapshot ends with. Once it has later ones, raft looks for that in
// the log only: it would refuse what follows the snapshot, and be sent the same snapshot for ever. No store takes the empty entry.
func (m *Member) snapshotEntry(index uint64, l *raft.Log) error {
	if log := m.log.Load(); log == nil || log.State() != raft.Follower {
		return raft.ErrLogNotFound
	}
	at, err := snapshots{m.state}.read()
	if err != nil || at.Index != index {
		return raft.ErrLogNotFound
	}
	*l = raft.Log{Index: index, Term: at.Term, Type: raft.LogCommand}
	return nil
}

// passHole has a snapshot taken behind a damaged entry, so that nobody needs that any more.
func (m *Member) passHole(log *raft.Raft) {
	index := m.hole.Swap(0)
	if index == 0 {
		return
	}
	m.opt.Logf("member %s: entry %d of its log is damaged; who lacks it gets a copy of its store", m.opt.Member, index)
	log.Snapshot() // if that fails, the entry is asked for again
}
