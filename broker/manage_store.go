package broker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/backupfile"
	"qdrouter/internal/queuelink"
)

func (b *Broker) openStore(dir string) (*store.Store, error) {
	o := &b.opts
	return store.Open(dir, store.Options{Interval: o.Interval, Memory: o.Memory, Logf: o.Logf, Problems: o.Problems, Fault: o.Fault, Free: o.Free})
}

// CreateStore creates a store in dir for a running broker that has none. Durable queues that are created
// later use the store, and existing queues stay in memory. After an error, the broker is unchanged and dir is
// removed, unless another process has a store there.
func (b *Broker) CreateStore(dir string) error {
	if store.Exists(dir) {
		return fmt.Errorf("another process has created a store in %s: restart the router to open it", dir)
	}
	s, err := b.openStore(dir)
	if err == nil {
		if err = s.Load(func([]queue.Op) error { return nil }); err == nil && s.Full() {
			err = fmt.Errorf("the disk of %s is full: it needs more than %d MiB of free space", dir, s.Reserve()>>20)
		}
		if err != nil {
			_ = s.Close() // the store's files are removed below
		}
	}
	if err != nil {
		if !errors.Is(err, store.ErrInUse) {
			_ = os.RemoveAll(dir) // dir has only the files of an empty store
		}
		return err
	}
	k := b.lock()
	k.store, k.state.Memory = s, b.opts.Memory
	k.updateMemoryLimit()
	b.commits.wake = make(chan struct{}, 1)
	b.running.Go(b.applyCommitted)
	applied := k.appliedInMemory
	k.unlock()
	if applied != "" {
		// The error can be ignored, because a failed store reports it again when the first queue is created.
		_ = b.SetAppliedSections(applied)
	}
	return nil
}

// Backup writes a backup of the broker's store, with every durable message that was
// accepted before the call and is not consumed yet. It fails if the broker has no store of its own.
// A cluster is backed up through its member instead.
func (b *Broker) Backup(ctx context.Context, h backupfile.Header, out io.Writer) error {
	if b.unavailable != nil {
		return b.unavailable
	}
	k := b.lock()
	s, ok := k.store.(*store.Store)
	k.unlock()
	if !ok {
		return errors.New("the broker has no store: its queues exist only in memory")
	}
	return s.Backup(ctx, h, out)
}

// appliedName names the internal queue that records which sections of a configuration file were
// applied to the store. The text is stored in Feed.Origin of the queue's definition.
const appliedName = queuelink.InternalPrefix + "applied-sections"

// AppliedSections returns the caller's record of which configuration sections it has applied to
// this broker, as [Broker.SetAppliedSections] has stored it, or "" if there is none.
func (b *Broker) AppliedSections() string {
	k := b.lock()
	defer k.unlock()
	if n := k.records[appliedName]; n != nil {
		return n.q.Definition.Feed.Origin
	}
	return k.appliedInMemory
}

// AppliedSectionsIn returns the record of the applied configuration (see [Broker.AppliedSections])
// from the definitions in the store of a cluster's follower.
func AppliedSectionsIn(stored []queue.Definition) string {
	for i := range stored {
		if d := &stored[i]; d.Name == appliedName && isRecord(d) {
			return d.Feed.Origin
		}
	}
	return ""
}

// IsAppliedSections reports whether name is that of the internal queue which records the applied
// configuration sections; see [AppliedSectionsIn].
func IsAppliedSections(name string) bool { return name == appliedName }

// SetAppliedSections stores the caller's record of the configuration that it has applied, and waits
// for the commit. The broker does not interpret the record. A broker without a store keeps it in
// memory.
func (b *Broker) SetAppliedSections(record string) error {
	return b.execute(func(k *core) error {
		switch n := k.records[appliedName]; {
		case k.store == nil:
			k.appliedInMemory = record
		case n == nil:
			if err := k.declareRecord(queue.Definition{Name: appliedName, Durable: true, Feed: queue.Feed{Origin: record}}); err != nil {
				return err
			}
		case n.q.Definition.Feed.Origin != record:
			k.redefine(n.q, func(d *queue.Definition) { d.Feed.Origin = record })
		}
		return nil
	})
}
