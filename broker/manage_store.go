package broker

import (
	"context"
	"errors"
	"io"

	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/backupfile"
	"qdrouter/internal/queuelink"
)

// Backup writes a backup of the store in [Options.Dir], with every durable message that was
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
		return errors.New("the broker has no dataDir: its queues exist only in memory")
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
