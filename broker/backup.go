package broker

import (
	"context"
	"errors"
	"io"

	"qdrouter/broker/store"
	"qdrouter/internal/backupfile"
)

// Backup writes a backup of the store in [Options.Dir], with every durable message that was accepted before the call and is not
// consumed yet. It fails if the broker has no store of its own. A cluster is backed up through its member instead.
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
