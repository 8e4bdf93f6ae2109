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
)

// AppendOps appends what must survive of ops, in the form that [Store.Replicate] of another store takes. It is not kept
// there: it goes to the journal as it is. The encoding has the lowest version that can express ops; see [queue.Version].
func AppendOps(b []byte, ops []queue.Op) []byte {
	b = appendVersion(slices.Grow(b, int(demandOf(ops).journal)), queue.Version(ops))
	for i := range ops {
		b = appendPortable(b, &ops[i])
	}
	return b
}

// EncodeOps yields what [AppendOps] would append, in chunks of whole frames of about 256 to 512 KiB. A chunk is valid
// until the next one is requested.
func EncodeOps(ops []queue.Op) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		wanted := true
		spill := func(b []byte) []byte {
			if len(b) < pieceSize {
				return b
			}
			wanted = wanted && yield(b)
			return b[:0]
		}
		b := appendVersion(make([]byte, 0, min(demandOf(ops).journal, 2*pieceSize)), queue.Version(ops))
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

// appendPortable appends an operation for another store, which derives the state of the queue from it.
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
			panic(err) // it has strings and numbers only
		}
		return finish(append(begin(b, k, op.Queue, op.Seq), text...), at)
	case queue.SetFlow:
		stopped := byte(0)
		if op.Stopped {
			stopped = 1
		}
		return finish(binary.BigEndian.AppendUint64(append(begin(b, frameFlow, op.Queue, 0), stopped), op.StoppedCount), at)
	}
	return appendOp(b, op)
}

// appendOp appends an operation that says the same whatever the state of its queue is.
func appendOp(b []byte, op *queue.Op) []byte {
	switch op.Kind {
	case queue.Delete:
		return appendBare(b, frameDelete, op.Queue, 0)
	case queue.Enqueue:
		if !op.Message.Durable {
			return b
		}
		return appendMessage(b, op.Queue, op.Seq, op.Message)
	case queue.Dequeue:
		return appendBare(b, frameDequeue, op.Queue, op.Seq)
	case queue.Redeliver, queue.Offer:
		return appendChange(b, op)
	case queue.Advance:
		return appendBare(b, frameAdvance, op.Queue, op.Seq)
	case queue.Remember:
		return b // the message that had the id said it
	}
	panic(fmt.Sprintf("operation of unknown kind %d", op.Kind))
}

// op returns the operation of a frame that is on its way only; Kind is 0 for others.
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
		r := reader{b: f.content()}
		op.Kind, op.Stopped, op.StoppedCount = queue.SetFlow, r.octet() != 0, binary.BigEndian.Uint64(r.octets(8))
		err = r.end()
	}
	op.Queue, op.Seq = f.queue(), f.seq()
	return op, err
}

// appendFrames appends and notes operations that AppendOps has encoded. Their checksums were verified by Check.
func (c *committer) appendFrames(b, frames []byte) []byte {
	for ; len(frames) > 0; c.replicated++ {
		f, rest, ok := cut(frames)
		err := ErrDamaged
		if ok {
			err = f.validate()
		}
		if err != nil {
			c.fail(fmt.Errorf("replicated operations: %w", err))
			return b
		}
		if op, _ := f.op(); op.Kind != 0 {
			b = c.append(b, &op)
		} else if f.kind() == frameVersion || c.queues[f.queue()] != nil {
			b = c.keep(b, append(b, f...))
		}
		b, frames = c.spill(b), rest
	}
	return b
}

func appendMark(b, mark []byte) []byte {
	return finish(append(begin(b, frameMark, 0, 0), mark...), len(b))
}

// Replicate is Apply for operations as [AppendOps] has made them. With them mark is stored, which takes the place of the one
// before: after a crash, either both are there or neither is.
func (s *Store) Replicate(frames, mark []byte, done func(error)) {
	b := batch{frames: func(yield func([]byte, error) bool) { yield(frames, nil) }, mark: mark, done: done}
	b.demand.addFrames(frames)
	s.enqueue(b)
}

// ReplicateChunks is [Store.Replicate] for operations that are too large to hold in memory. Each chunk consists of whole
// frames and may be overwritten by the next. chunks is read twice: once now, for [Check], and once during the commit. An
// error of the first reading goes to done at once and leaves the store unchanged; one of the second fails the store.
func (s *Store) ReplicateChunks(chunks iter.Seq2[[]byte, error], mark []byte, done func(error)) {
	b := batch{frames: chunks, mark: mark, done: done}
	for frames, err := range chunks {
		if err == nil {
			err = Check(frames)
		}
		if err != nil {
			go done(err)
			return
		}
		b.demand.addFrames(frames)
	}
	s.enqueue(b)
}

// Mark returns the last mark that was stored; nil = none.
func (s *Store) Mark() []byte {
	s.journals.RLock()
	defer s.journals.RUnlock()
	return s.mark
}

// Definitions returns the durable queues as they are now.
func (s *Store) Definitions() []queue.Definition {
	s.journals.RLock()
	defer s.journals.RUnlock()
	list := make([]queue.Definition, 0, len(s.queues))
	for _, q := range s.queues {
		list = append(list, q.Definition)
	}
	return list
}

// Declared grows when Definitions changes.
func (s *Store) Declared() uint64 { return s.declared.Load() }

// Checkpoint returns when everything applied until now is in the file: [Store.Load] and [Store.Copy] have it then, and
// it need not come again, whatever happens to the machine.
func (s *Store) Checkpoint() error {
	done := make(chan error, 1)
	s.enqueue(batch{checkpoint: true, done: func(err error) { done <- err }})
	return <-done
}

// Digest returns a number that two stores have in common when they have the same messages in the same queues, as of the last
// Checkpoint.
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

// Contents say what a file has.
type Contents struct {
	Queues, Messages int
	Damaged          int    // records whose checksum is wrong
	Digest           uint64 // see [Store.Digest]
}

// Verify reads all that the file has. Unlike Load it leaves what is damaged where it is.
func (s *Store) Verify() (c Contents, err error) {
	l := loader{store: s, memory: math.MaxInt64, apply: func(ops []queue.Op) error {
		for _, op := range ops {
			switch op.Kind {
			case queue.Declare:
				if op.Definition.Role != queue.Counting { // internal bookkeeping, such as the commit journal
					c.Queues++
				}
			case queue.Enqueue:
				c.Messages++
			}
		}
		return nil
	}, most: 1}
	if err := l.load(); err != nil {
		return c, err
	}
	c.Damaged = len(l.damaged) + int(s.Stats().Damaged)
	c.Digest, err = s.Digest()
	return c, err
}

// RoomForCopy returns why the disk of the store cannot take a Copy beside what is written meanwhile, or nil.
func (s *Store) RoomForCopy() error {
	return s.file.view(func(tx *bbolt.Tx) error {
		need := tx.Size() + s.opt.Reserve/8
		if free, err := s.opt.Free(s.dir); err == nil && free < need {
			return fmt.Errorf("%s: a copy of the store takes %d MiB of this disk, and %d are free", s.dir, need>>20, free>>20)
		}
		return nil
	})
}

// Copy writes the file as it is at one moment, which is not before the last Checkpoint.
func (s *Store) Copy(w io.Writer) (n int64, err error) {
	err = s.file.view(func(tx *bbolt.Tx) error {
		n, err = tx.WriteTo(w)
		return err
	})
	return n, err
}

// Install makes the file at path, which a Copy has written, the store in dir in place of what is there. Nobody may have that
// open. After a crash it is either the old or the new one.
func Install(dir, path string) error {
	if length(path) <= 0 {
		return damaged("%s: the copy is missing or empty", path)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return err
	}
	f, err := openFile(path)
	if err != nil {
		return err
	}
	err = f.update(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketMeta).Delete(keySalt) // what the journals here have is no part of it
	})
	err = errors.Join(err, f.close())
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if err := os.Rename(path, filepath.Join(dir, fileName)); err != nil {
		return err
	}
	return syncDir(dir)
}
