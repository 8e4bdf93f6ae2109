package router

import (
	"container/list"
	"sync/atomic"
)

// A library that reconnects continues its application's producer on a new link. That link's messages wait until those that the lost link has
// left in this router have their outcomes (QUEUE 9.3).

// senderLines has, for each client and queue, the lost senders that have left messages and the new senders behind them, in the order of
// those events. The first of a line is a lost one. The core owns it.
type senderLines map[lineKey]*list.List

type lineKey struct{ queue, user, container string }

// linePlaces is the part of a queueBinding for senderLines. A sender that is lost while it waits has two places.
type linePlaces struct {
	asLost *list.Element
	asNew  atomic.Pointer[list.Element] // the forwarding path reads it
}

func (qb *queueBinding) lineKey() lineKey {
	return lineKey{qb.name, qb.client.conn.opts.User, qb.client.conn.remote.Load().container}
}

// awaitsLostSender reports whether a sender's messages must wait in its buffer. At a sharded queue, one shard would hold up the others. The
// lock of the client's connection must be held.
func (qb *queueBinding) awaitsLostSender() bool {
	return qb.places.asNew.Load() != nil && !qb.kept.IsSharded()
}

// addLost makes the client's later senders wait for qb.
func (all senderLines) addLost(qb *queueBinding) {
	key := qb.lineKey()
	if all[key] == nil {
		all[key] = list.New()
	}
	qb.places.asLost = all[key].PushBack(qb)
}

// addNew makes a new sender wait if its client has lost ones.
func (all senderLines) addNew(qb *queueBinding) {
	if line := all[qb.lineKey()]; line != nil {
		qb.places.asNew.Store(line.PushBack(qb))
	}
}

// remove takes out a binding that has ended, and resumes the senders that have waited for no other.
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
