package broker

import (
	"fmt"

	"qdrouter/amqp"
)

// A sizedStore can check whether its disk has space for a large message, which Full alone does not show.
type sizedStore interface{ Fits(size int64) bool }

// errDisk returns why the disk cannot take size more bytes for the queue of n, or nil.
func (k *core) errDisk(n *node, size int64) *amqp.Error {
	if s, ok := k.store.(sizedStore); !ok || s.Fits(size) {
		return nil
	}
	return errLimit(n, "disk", fmt.Sprintf("the disk of the broker lacks the space for %d more bytes: consume messages or free disk space", size))
}

// admitToDisk returns why the disk or a disk quota cannot take the messages of the transaction, or nil; see applyDiskQuotas.
func (t *txn) admitToDisk(k *core) *amqp.Error {
	var size int64
	var target *node
	for n, s := range t.queues {
		if s.count > 0 && s.durable && n.q.Definition.Durable {
			size, target = size+s.size, n
		}
	}
	if target == nil {
		return nil
	}
	if e := k.errDisk(target, size); e != nil {
		return e
	}
	return t.applyDiskQuotas(k)
}

// checkDiskSpace pauses or resumes the senders to durable queues when the disk becomes full or has space again.
func (k *core) checkDiskSpace(y yielder) {
	if k.store == nil || k.store.Full() == k.diskFull {
		return
	}
	k.diskFull = !k.diskFull
	for _, n := range k.nodes {
		if n.q.Definition.Durable {
			n.schedule(k)
		}
		k.work++
		y.yieldIfDue()
	}
}
