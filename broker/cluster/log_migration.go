package cluster

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"qdrouter/broker/internal/raftlog"
	"qdrouter/broker/store"
)

// This file converts the Raft log of release 0.1.0.

// A boltLog reads version 1 of the Raft log: a bbolt file with MessagePack entries, whose
// Extensions are a checksum.
type boltLog struct{ db *bbolt.DB }

var (
	bucketEntries = []byte("logs")
	bucketVotes   = []byte("conf")
)

// openBoltLog opens the version 1 log in dir read-only. The error wraps errLogDamaged if the file
// fails its check.
func openBoltLog(dir string) (b boltLog, err error) {
	path := filepath.Join(dir, raftlog.HeaderFile)
	if err := store.Probe(path); err != nil {
		return b, fmt.Errorf("%w: %s: %v", errLogDamaged, path, err)
	}
	b.db, err = bbolt.Open(path, 0, &bbolt.Options{Timeout: time.Second, ReadOnly: true})
	return b, err
}

func (b boltLog) Close() error { return b.db.Close() }

// view calls read with the named bucket in a read transaction. It returns nil without calling read
// if the bucket does not exist.
func (b boltLog) view(name []byte, read func(*bbolt.Bucket) error) error {
	return store.Guarded(func() error {
		return b.db.View(func(tx *bbolt.Tx) error {
			if bucket := tx.Bucket(name); bucket != nil {
				return read(bucket)
			}
			return nil
		})
	})
}

// LastIndex returns the index of the last entry, or 0 if the log is empty.
func (b boltLog) LastIndex() (index uint64, err error) {
	err = b.view(bucketEntries, func(entries *bbolt.Bucket) error {
		if key, _ := entries.Cursor().Last(); key != nil {
			index = binary.BigEndian.Uint64(key)
		}
		return nil
	})
	return index, err
}

// GetLog reads the entry at index into l, and verifies and removes its checksum. It returns
// raft.ErrLogNotFound if there is no such entry, and errLogDamaged for any other failure.
func (b boltLog) GetLog(index uint64, l *raft.Log) error {
	*l = raft.Log{}
	found := false
	err := b.view(bucketEntries, func(entries *bbolt.Bucket) error {
		value := entries.Get(binary.BigEndian.AppendUint64(nil, index))
		if found = value != nil; !found {
			return nil
		}
		return codec.NewDecoderBytes(bytes.Clone(value), new(codec.MsgpackHandle)).Decode(l)
	})
	if err == nil && !found {
		return raft.ErrLogNotFound
	}
	if err != nil || l.Index != index || (len(l.Extensions) > 0 && !bytes.Equal(l.Extensions, boltChecksum(l))) {
		return fmt.Errorf("%w at entry %d", errLogDamaged, index)
	}
	l.Extensions = nil
	return nil
}

// boltChecksum returns the CRC-32C of an entry's index, term, type and data, as version 1 stores
// it.
func boltChecksum(l *raft.Log) []byte {
	castagnoli := crc32.MakeTable(crc32.Castagnoli)
	b := append(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, l.Index), l.Term), byte(l.Type))
	return binary.BigEndian.AppendUint32(nil, crc32.Update(crc32.Checksum(b, castagnoli), castagnoli, l.Data))
}

// migrateLog converts a version 1 log, which stays valid until the new one replaces it. The old
// file may have filled the disk, so it first advances snapshot.json, and copies only about one
// segment of the entries that the snapshot covers.
func (m *Member) migrateLog() error {
	old, err := openBoltLog(m.opt.Dir)
	if err != nil {
		return err
	}
	defer old.Close()
	last, err := old.LastIndex()
	if err != nil {
		return err
	}
	snapshot, err := m.snapshotAtMark(old)
	if err != nil {
		return err
	}
	first := min(snapshot, last) + 1
	for l, kept := new(raft.Log), 0; first > 1 && kept < raftlog.SegmentSize && old.GetLog(first-1, l) == nil; first-- {
		kept += len(l.Data) + entryHeader
	}
	err = raftlog.Create(m.opt.Dir, func(log *raftlog.Log) error {
		if err := old.view(bucketVotes, func(votes *bbolt.Bucket) error { return votes.ForEach(log.Set) }); err != nil {
			return err
		}
		return copyEntries(log, old, first, last)
	})
	if err != nil {
		return fmt.Errorf("cannot convert %s to the current format: %w", old.db.Path(), err)
	}
	m.opt.Logf("member %s: converted the Raft log to the current format, which earlier releases cannot open", m.opt.Member)
	return nil
}

// snapshotAtMark checkpoints the store and advances snapshot.json to the last entry that the store
// has applied, if the log has all entries in between. It returns the index of the snapshot, or 0 if
// there is none.
func (m *Member) snapshotAtMark(log logReader) (uint64, error) {
	file, mark := snapshotStore{m.fsm}, m.fsm.mark
	at, err := file.read()
	if err != nil || at.Index == 0 || at.Index >= mark.Index {
		return at.Index, err
	}
	var l raft.Log
	for index := at.Index + 1; index <= mark.Index; index++ {
		if log.GetLog(index, &l) != nil {
			return at.Index, nil
		}
		if l.Type == raft.LogConfiguration {
			at.Configuration, at.ConfigurationIndex = raft.DecodeConfiguration(l.Data), index
		}
	}
	if l.Term != mark.Term {
		return at.Index, nil
	}
	to, _ := file.Create(at.Version, mark.Index, mark.Term, at.Configuration, at.ConfigurationIndex, nil)
	if err := (&fsmSnapshot{store: m.fsm.store.Load(), stored: mark.Index}).Persist(to); err != nil {
		return 0, err
	}
	return mark.Index, to.Close()
}

// copyEntries copies the entries first to last, inclusive, in batches of about 1 MiB. A missing
// entry gives errInconsistentFiles.
func copyEntries(to *raftlog.Log, from logReader, first, last uint64) error {
	var batch []*raft.Log
	for index, size := first, 0; index <= last; index++ {
		l := new(raft.Log)
		if err := from.GetLog(index, l); err == raft.ErrLogNotFound {
			return fmt.Errorf("%w: snapshot.json is missing, or older than the Raft log", errInconsistentFiles)
		} else if err != nil {
			return err
		}
		batch, size = append(batch, l), size+len(l.Data)+entryHeader
		if size >= 1<<20 || index == last {
			if err := to.StoreLogs(batch); err != nil {
				return err
			}
			batch, size = nil, 0
		}
	}
	return nil
}
