package router

import (
	"container/list"
	"sync/atomic"
)

// A client library that reconnects continues its application's producer on a new link. To preserve
// their order, the new link's messages wait until the lost link's messages in this router have
// their outcomes (QUEUE 9.3).

// senderLines keeps a reconnected sender from overtaking its lost predecessor. For each client and
// queue it holds a line of bindings: lost senders that still have messages, and new senders, in the
// order in which they were lost or attached. A line always starts with a lost sender. The core owns
// it.
type senderLines map[lineKey]*list.List

type lineKey struct{ queue, user, container string }

// linePlaces holds a sender's positions in senderLines, the lists that keep a reconnected sender
// from overtaking the messages of its lost link. A new sender that is lost while it waits is listed
// twice.
type linePlaces struct {
	asLost *list.Element
	asNew  atomic.Pointer[list.Element] // a new sender's place behind lost senders, or nil; read by the forwarding path
}

func (qb *queueBinding) lineKey() lineKey {
	return lineKey{qb.name, qb.client.conn.opts.User, qb.client.conn.remote.Load().container}
}

// awaitsLostSender reports whether a sender's messages must wait in the router, so that they do not
// overtake those of the same client's lost link to the queue. They never wait at a sharded queue,
// where one shard would block the others. The lock of the client's connection must be held.
func (qb *queueBinding) awaitsLostSender() bool {
	return qb.places.asNew.Load() != nil && !qb.kept.IsSharded()
}

// addLost registers qb, a sender whose link was lost with messages pending, so that its client's
// later senders to the queue wait for those messages.
func (all senderLines) addLost(qb *queueBinding) {
	key := qb.lineKey()
	if all[key] == nil {
		all[key] = list.New()
	}
	qb.places.asLost = all[key].PushBack(qb)
}

// addNew makes a new sender wait if its client has lost senders to the same queue.
func (all senderLines) addNew(qb *queueBinding) {
	if line := all[qb.lineKey()]; line != nil {
		qb.places.asNew.Store(line.PushBack(qb))
	}
}

// remove removes an ended binding from its line, and resumes the senders that no longer have a lost
// sender ahead of them.
func (all senderLines) remove(qb *queueBinding) {
	key := qb.lineKey()
	line := all[key]
	if line == nil {
		return
	}
	for _, place := range []*list.Element{qb.places.asLost, qb.places.asNew.Swap(nil)} {
		if place != nil {
			line.Remove(place)
		}
	}
	for line.Len() > 0 {
		first := line.Front().Value.(*queueBinding)
		if line.Front() == first.places.asLost {
			return
		}
		line.Remove(first.places.asNew.Swap(nil))
		outboxHost{first}.Wake()
	}
	delete(all, key)
}
