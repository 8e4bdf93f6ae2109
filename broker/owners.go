package broker

import (
	"encoding/binary"
	"hash/crc32"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// The record of owners says who is charged for each durable on-demand queue. It has one message for each, which is stored in the batch that
// declares the queue. An earlier release keeps the record but does not update it, so an entry names its queue by both id and name.

const ownersName = queuelink.InternalPrefix + "owners"

// The kinds of entry: its first byte. The queue's key and the user follow.
const (
	ownerOfTemplateQueue = 't'
	ownerOfOtherQueue    = 'o'
	ownerIsOperator      = 'x' // no user follows
	ownerHasUpdated      = 'u' // the same, for a queue that a template has created
)

// ownerKeySize is the length of the result of ownerKey.
const ownerKeySize = 8

func ownerKey(q *queue.Queue) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, uint32(q.ID)), crc32.ChecksumIEEE([]byte(q.Definition.Name)))
}

// storeOwner proposes the entry of an on-demand queue, if the queue is stored and its creator is known.
func (n *node) storeOwner(k *core) {
	d := n.onDemand
	switch {
	case d.creatorUnknown:
	case d.dynamic:
		d.entry = n.appendOwner(k, ownerOfOtherQueue, d.User())
	default:
		d.entry = n.appendOwner(k, ownerOfTemplateQueue, d.User())
	}
}

// appendOwner proposes an entry for the queue, if the queue is stored. It returns its position, or 0.
func (n *node) appendOwner(k *core, kind byte, user string) queue.Seq {
	if !n.q.Definition.Durable || k.store == nil || k.storeErr != nil || k.nodes[ownersName] != nil {
		return 0
	}
	return k.appendToRecord(ownersName, append(append([]byte{kind}, ownerKey(n.q)...), user...))
}

// passToOperator takes a queue out of the quotas. Without an entry, a template that covers it would be charged after a restart.
func (n *node) passToOperator(k *core) {
	delete(k.quotas.usedBy, n)
	if n.onDemand == nil && !n.unclassified {
		return
	}
	declared, kind := n.onDemand == nil && n.q.Definition.Waypoint, byte(ownerIsOperator)
	if n.mayBeOfTemplate() && (n.onDemand != nil || n.coveringTemplate(k) != nil || n.removedTemplate(k) != "") {
		n.updatedFromTemplate, kind = true, ownerHasUpdated
	}
	if n.stopMetering(k); n.role != queue.Live || declared {
		return
	}
	n.storeExemption(k, kind)
}

// storeExemption proposes an entry that no user follows.
func (n *node) storeExemption(k *core, kind byte) {
	if entry := n.appendOwner(k, kind, ""); entry != 0 {
		k.quotas.exempt[n] = entry
	}
}

// declareForOperator is declare for an operator's definition. Without a waypoint or an entry, it would pass for a template's after a restart.
func (k *core) declareForOperator(d *queue.Definition) (*node, *amqp.Error) {
	n, e := k.declare(d)
	if e == nil && n.role == queue.Live && n.lacksWaypoint() && k.templates.Len()+len(k.templates.removed) > 0 {
		n.storeExemption(k, ownerIsOperator)
	}
	return n, e
}

// forgetOwner proposes to remove an entry; 0 = none.
func (k *core) forgetOwner(entry queue.Seq) {
	if entry != 0 && k.storeErr == nil {
		k.records[ownersName].removeMessage(k, entry, true, queue.Taken)
	}
}

// recoverOwners charges the queues that have just been loaded to their owners, and removes the entries that have no queue.
func (k *core) recoverOwners() error {
	var obsolete []queue.Seq
	err := k.readRecord(ownersName, func(seq queue.Seq, entry []byte) {
		n := k.ownedBy(entry)
		if n == nil || n.onDemand != nil || k.quotas.exempt[n] != 0 {
			obsolete = append(obsolete, seq)
			return
		}
		if n.unclassified, k.quotas.stale = false, true; entry[0] == ownerIsOperator || entry[0] == ownerHasUpdated {
			k.quotas.exempt[n], n.updatedFromTemplate = seq, entry[0] == ownerHasUpdated
			return
		}
		n.meter(k, string(entry[1+ownerKeySize:]), &onDemand{dynamic: entry[0] != ownerOfTemplateQueue, entry: seq})
		if n.subscription != nil {
			n.subscription.chargeSelectorTo(n.onDemand.User())
		}
	})
	for _, seq := range obsolete {
		k.forgetOwner(seq)
	}
	return err
}

// ownedBy returns the node that an entry describes, or nil.
func (k *core) ownedBy(entry []byte) *node {
	if len(entry) < 1+ownerKeySize {
		return nil
	}
	key := entry[1:][:ownerKeySize]
	if q := k.state.ByID(queue.ID(binary.BigEndian.Uint32(key))); q != nil && string(ownerKey(q)) == string(key) {
		return k.nodes[q.Definition.Name]
	}
	return nil
}
