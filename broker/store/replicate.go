package store

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"os"
	"path/filepath"
	"slices"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
	"qdrouter/internal/files/diskio"
)

// AppendOps appends the durable part of ops in the encoding that [Store.Replicate] takes. Most
// frames go to the receiving store's journal unchanged. The encoding has the lowest version that
// can express ops.
func AppendOps(b []byte, ops []queue.Op) []byte {
	ops = SharePayloads(ops)
	b = appendVersion(slices.Grow(b, int(demandOf(ops).journal)), versionOf(ops))
	for i := range ops {
		b = appendPortable(b, &ops[i])
	}
	return b
}

// EncodeOps yields what [AppendOps] would append, in chunks of whole frames of about 256 to 512
// KiB. A chunk is valid until the next one is requested.
func EncodeOps(ops []queue.Op) iter.Seq[[]byte] {
	ops = SharePayloads(ops)
	return func(yield func([]byte) bool) {
		wanted := true
		spill := func(b []byte) []byte {
			if len(b) < pieceSize {
				return b
			}
			wanted = wanted && yield(b)
			return b[:0]
		}
		b := appendVersion(make([]byte, 0, min(demandOf(ops).journal, 2*pieceSize)), versionOf(ops))
		for i := 0; i < len(ops) && wanted; i++ {
			if op := &ops[i]; isPieced(op) {
				b = appendPieces(appendHead(b, op.Queue, op.Seq, op.Message), op.Queue, op.Seq, op.Message.Payload, spill)
			} else {
				b = spill(appendPortable(b, op))
			}
		}
		if wanted && len(b) > 0 {
			yield(b)
		}
	}
}

// appendPortable encodes an operation for another cluster member's store. Unlike the journal, it
// encodes a change to a queue as the operation itself, from which that store derives the queue's
// state.
func appendPortable(b []byte, op *queue.Op) []byte {
	at := len(b)
	switch op.Kind {
	case queue.Declare, queue.Set:
		k := frameDeclare
		if op.Kind == queue.Set {
			k = frameSet
		}
		text, err := json.Marshal(op.Definition)
		if err != nil {
			panic(err) // a definition has only strings and numbers
		}
		return finishFrame(append(beginFrame(b, k, op.Queue, op.Seq), text...), at)
	case queue.SetFlow:
		stopped := byte(0)
		if op.Stopped {
			stopped = 1
		}
		return finishFrame(binary.BigEndian.AppendUint64(append(beginFrame(b, frameFlow, op.Queue, 0), stopped), op.StoppedCount), at)
	}
	return appendOp(b, op)
}

// appendOp appends an operation whose frames do not depend on the state of its queue. It appends
// nothing for a transient message or a Remember, and panics on a Declare, Set or SetFlow.
func appendOp(b []byte, op *queue.Op) []byte {
	switch op.Kind {
	case queue.Delete:
		return appendEmptyFrame(b, frameDelete, op.Queue, 0)
	case queue.Enqueue:
		if !op.Message.Durable {
			return b
		}
		return appendMessage(b, op.Queue, op.Seq, op.Message)
	case queue.Dequeue:
		return appendEmptyFrame(b, frameDequeue, op.Queue, op.Seq)
	case queue.Redeliver, queue.Offer:
		return appendChange(b, op)
	case queue.Advance:
		return appendEmptyFrame(b, frameAdvance, op.Queue, op.Seq)
	case queue.Remember:
		return b // the id is stored with the message that had it
	}
	panic(fmt.Sprintf("operation of unknown kind %d", op.Kind))
}

// op decodes a frameDeclare, frameSet or frameFlow. For any other frame, Kind is 0.
func (f frame) op() (op queue.Op, err error) {
	switch f.kind() {
	case frameDeclare, frameSet:
		op.Kind = queue.Declare
		if f.kind() == frameSet {
			op.Kind = queue.Set
		}
		op.Definition = new(queue.Definition)
		err = json.Unmarshal(f.content(), op.Definition)
	case frameFlow:
		r := fieldReader{b: f.content()}
		op.Kind, op.Stopped, op.StoppedCount = queue.SetFlow, r.readByte() != 0, binary.BigEndian.Uint64(r.readBytes(8))
		err = r.end()
	}
	op.Queue, op.Seq = f.queue(), f.seq()
	return op, err
}

// appendFrames appends and tracks operations that AppendOps has encoded, and skips those of unknown
// queues. Their checksums were verified by Check. A malformed frame fails the store. It may spill b
// to the journal, which releases the journals' lock.
func (c *committer) appendFrames(b, frames []byte) []byte {
	for ; len(frames) > 0; c.replicated++ {
		f, rest, ok := cutFrame(frames)
		err := ErrDamaged
		if ok {
			err = f.validate()
		}
		if err != nil {
			c.fail(fmt.Errorf("replicated operations: %w", err))
			return b
		}
		if op, _ := f.op(); op.Kind != 0 {
			b = c.appendTracked(b, &op)
		} else if f.kind() == frameVersion || f.queue() == payloadQueue || c.queues[f.queue()] != nil {
			b = c.trackAppended(b, append(b, f...))
		}
		b, frames = c.spill(b), rest
	}
	return b
}

func appendMark(b, mark []byte) []byte {
	return finishFrame(append(beginFrame(b, frameMark, 0, 0), mark...), len(b))
}

// Replicate commits operations that [AppendOps] has encoded. mark, the caller's position in its
// replicated log, replaces the previous mark atomically with the operations: after a crash, the
// store has both or neither.
func (s *Store) Replicate(frames, mark []byte, done func(error)) {
	b := batch{frames: func(yield func([]byte, error) bool) { yield(frames, nil) }, mark: mark, done: done}
	b.demand.addFrames(frames)
	s.enqueue(b)
}

// ReplicateChunks commits, like [Store.Replicate], encoded operations that are too large to hold in
// memory. Each chunk consists of whole frames and may be overwritten by the next. chunks is read
// twice: once now, to check them, and once during the commit. An error of the first reading goes to
// done at once and leaves the store unchanged; one of the second fails the store.
func (s *Store) ReplicateChunks(chunks iter.Seq2[[]byte, error], mark []byte, done func(error)) {
	b := batch{frames: chunks, mark: mark, done: done}
	for frames, err := range chunks {
		if err == nil {
			err = check(frames)
		}
		if err != nil {
			go done(err)
			return
		}
		b.demand.addFrames(frames)
	}
	s.enqueue(b)
}

// Mark returns the caller's log position from the last [Store.Replicate] that was stored, or nil if
// there is none.
func (s *Store) Mark() []byte {
	s.journalMu.RLock()
	defer s.journalMu.RUnlock()
	return s.mark
}

// Incomplete reports whether the store has quarantined a message since the last
// [Store.MarkComplete]. The file records that in the same transaction, so it also holds after a
// restart and for a [Store.Copy].
func (s *Store) Incomplete() bool { return s.incomplete.Load() }

// MarkComplete clears [Store.Incomplete], the flag that a message was quarantined. It does not
// block; a later Checkpoint waits for it.
func (s *Store) MarkComplete() {
	s.enqueue(batch{complete: true, checkpoint: true, done: func(error) {}})
}

// Definitions returns the current definitions of the durable queues.
func (s *Store) Definitions() []queue.Definition {
	s.journalMu.RLock()
	defer s.journalMu.RUnlock()
	list := make([]queue.Definition, 0, len(s.queues))
	for _, q := range s.queues {
		list = append(list, *q.Definition)
	}
	return list
}

// Declared returns a counter that increases whenever the result of Definitions changes.
func (s *Store) Declared() uint64 { return s.declared.Load() }

// Checkpoint waits until all operations applied so far are flushed to the file. They are then
// durable, and visible to [Store.Load] and [Store.Copy].
func (s *Store) Checkpoint() error {
	done := make(chan error, 1)
	s.enqueue(batch{checkpoint: true, done: func(err error) { done <- err }})
	return <-done
}

// Digest returns a hash of the queue ids and message sequence numbers in the file. Call Checkpoint
// first to compare replicas.
func (s *Store) Digest() (sum uint64, err error) {
	err = s.file.view(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketQueues).ForEach(func(key, _ []byte) error {
			q := queue.ID(binary.BigEndian.Uint32(key))
			sum += digest(q, 0)
			if messages := bucketOf(tx, frameMessage, q); messages != nil {
				sum += messages.Sequence()
			}
			return nil
		})
	})
	return sum, err
}

// Contents is the result of checking a store: how many queues, messages and damaged records it has,
// and a hash by which replicas can be compared.
type Contents struct {
	Queues, Messages int
	Damaged          int    // records whose checksum is wrong
	Digest           uint64 // hash of the queue ids and sequence numbers; see [Store.Digest]
	Incomplete       bool   // a message was quarantined; see [Store.Incomplete]
}

// Verify reads and checks every record in the file. Unlike Load, it does not quarantine damaged
// messages.
func (s *Store) Verify() (c Contents, err error) {
	internal := false // the current queue is broker bookkeeping, such as the commit journal
	l := loader{store: s, memory: math.MaxInt64, apply: func(ops []queue.Op) error {
		for _, op := range ops {
			switch op.Kind {
			case queue.Declare:
				if internal = op.Definition.Role == queue.Counting; !internal {
					c.Queues++
				}
			case queue.Enqueue:
				if !internal {
					c.Messages++
				}
			}
		}
		return nil
	}, batchSize: 1}
	if err := l.load(); err != nil {
		return c, err
	}
	c.Damaged, c.Incomplete = len(l.damaged)+int(s.Stats().Damaged), s.Incomplete()
	c.Digest, err = s.Digest()
	return c, err
}

// RoomForCopy returns an error if the store's disk lacks space for a Copy in addition to ongoing
// writes. It returns nil if the free space cannot be determined.
func (s *Store) RoomForCopy() error {
	return s.file.view(func(tx *bbolt.Tx) error {
		need := tx.Size() + s.opt.Reserve/8
		if free, err := s.opt.Free(s.dir); err == nil && free < need {
			return fmt.Errorf("%s: a copy of the store needs %d MiB on this disk, but only %d MiB are free", s.dir, need>>20, free>>20)
		}
		return nil
	})
}

// Copy writes a consistent snapshot of the file, which includes at least everything up to the last
// Checkpoint.
func (s *Store) Copy(w io.Writer) (n int64, err error) {
	err = s.viewPinned(func(tx *bbolt.Tx) error {
		n, err = tx.WriteTo(w)
		return err
	})
	return n, err
}

// Install replaces the store in dir with the file at path, which Copy has written; the file is
// modified and moved. The store must not be open. After a crash, dir has either the old or the new
// store.
func Install(dir, path string) error {
	if fileLength(path) <= 0 {
		return damagedErrorf("%s: the copy is missing or empty", path)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return err
	}
	f, _, err := openFile(path)
	if err != nil {
		return err
	}
	err = f.update(func(tx *writeTx) error {
		return tx.Bucket(bucketMeta).Delete(keySalt) // the journals in dir do not belong to the new file
	})
	err = errors.Join(err, f.close())
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if err := os.Rename(path, filepath.Join(dir, fileName)); err != nil {
		return err
	}
	return diskio.SyncDir(dir)
}
