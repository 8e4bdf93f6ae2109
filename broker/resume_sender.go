package broker

import (
	"encoding/binary"

	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/files/storeid"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

// A senderRecord has the numbers of the messages that a sender's broker link has had enqueued (QUEUE 9.3). It outlives a link that is
// lost, so that the client's router can ask which of its messages it must send again.
type senderRecord struct {
	id       queuelink.LinkID
	link     *inLink // nil once it has ended
	enqueued queuelink.Numbers
	stored   queuelink.Numbers // those whose messages outlast a restart
	applied  queuelink.Numbers // of a volatile link in a cluster: those whose batches are applied; see inherit
	volatile bool              // the link leads to a topic or a temporary queue, whose other messages outlast a handover
	entry    ledgerEntry

	durableQueue queue.ID // the link's queue if that is durable, so that its other messages are written behind; otherwise 0
	hasUnwritten bool     // some of the link's transient messages are not yet recorded in stored

	// Set once the link has ended.
	account  quota.Account
	forgetAt int64 // in ticks
}

// senderRecordSize is the memory that the record of a lost link is charged besides its numbers, in bytes.
const senderRecordSize = 256

func (x *resumption) newSenderRecord(k *core, id queuelink.LinkID) *senderRecord {
	r := &senderRecord{id: id}
	r.entry = ledgerEntry{kind: entrySender, value: r}
	if old := x.senders[id]; old != nil { // a router has reused the id
		old.forget(k)
	}
	x.senders[id] = r
	return r
}

// startRecord gives a link that can be resumed its record.
func (l *inLink) startRecord(k *core, id queuelink.LinkID) {
	l.record = k.resume.newSenderRecord(k, id)
	l.record.link, l.record.volatile = l, l.n != nil && (l.n.topic != nil || l.n.isVolatile())
	if l.n != nil && l.n.q.Definition.Durable {
		l.record.durableQueue = l.n.q.ID
	}
}

// noteEnqueued records that a message is proposed in b. stored says that a queue stores it.
func (in *incomingMessage) noteEnqueued(k *core, b *batch, stored bool) {
	r := in.l.record
	if in.number == 0 || r == nil {
		return
	}
	r.enqueued.Add(in.number)
	if r.volatile && k.cluster != nil {
		b.numbered = append(b.numbered, numberedMessage{r, in.number})
	}
	if (stored && b == k.storeBatch) || r.isLasting() {
		r.stored.Add(in.number)
		k.ledger.put(&r.entry)
	} else {
		k.behind.noteSender(k, r)
	}
}

// A numberedMessage is an addition to senderRecord.applied.
type numberedMessage struct {
	r      *senderRecord
	number uint64
}

func (b *batch) noteApplied() {
	for _, m := range b.numbered {
		m.r.applied.Window = m.r.enqueued.Window
		m.r.applied.Add(m.number)
	}
}

// markAllStored records that a handover or the write-behind has stored the link's other messages too, so that its router does not send them again.
func (r *senderRecord) markAllStored(k *core) {
	r.stored = r.enqueued.Clone()
	k.ledger.put(&r.entry)
}

// linkEnded forgets the record if the router has closed its link, and otherwise keeps it for an inquiry. The link's parked messages are
// then dropped, because the router still has them.
func (r *senderRecord) linkEnded(k *core) {
	l := r.link
	r.link = nil
	if r.isLasting() { // only its queue knows when that has stored the outcomes
		l.end = clientLost
	}
	if l.end != endedByRouter && l.n != nil && len(l.n.parked.messages) > 0 {
		k.resume.parkedLosses[l.n] = struct{}{}
	}
	if l.end == endedByRouter || r.enqueued.IsEmpty() {
		l.record = nil
		r.forget(k)
		return
	}
	if n := l.n; n != nil && n.isVolatile() && l.end == endedHere && r.enqueued.Size() <= senderRecordSize {
		r.keepIn(k, &k.resume.endedSenders)
		if len(k.resume.endedSenders) > maxEndedSenders {
			k.resume.endedSenders.forgetOldest(k)
		}
		return
	}
	r.account = quota.NewAccount(l.ownAccount.User())
	r.retain(k)
}

// maxEndedSenders bounds the records of links that have ended with their temporary nodes. That happens for every reply, so no user is
// charged for them, unless their numbers have many gaps.
const maxEndedSenders = 4096

// retain keeps the record of a lost link.
func (r *senderRecord) retain(k *core) {
	k.quotas.Charge(&r.account, int64(senderRecordSize+len(r.id.Binding)+r.enqueued.Size()+r.stored.Size()+r.applied.Size()))
	if r.isLasting() {
		k.resume.keepLasting(k, r)
	} else {
		r.keepIn(k, &k.resume.lostSenders)
	}
}

// A senderList has records without links, oldest first. It may include forgotten ones.
type senderList []*senderRecord

// keepIn keeps a record for timing.SendMemory.
func (r *senderRecord) keepIn(k *core, list *senderList) {
	r.forgetAt = k.ticks + ticksIn(timing.SendMemory) + 1
	*list = append(*list, r)
}

func (s *senderList) forgetOldest(k *core) {
	(*s)[0].forget(k)
	(*s)[0], *s = nil, (*s)[1:]
}

func (s *senderList) expire(k *core) {
	for len(*s) > 0 && (*s)[0].forgetAt <= k.ticks {
		s.forgetOldest(k)
	}
}

func (r *senderRecord) forget(k *core) {
	if k.resume.senders[r.id] == r {
		delete(k.resume.senders, r.id)
	}
	if r.link != nil && r.isLasting() { // it cannot go on without its record
		r.link.fence(k)
	}
	if r.link != nil {
		r.link.record, r.link = nil, nil
	}
	if r.isLasting() {
		k.resume.forgetLasting(r)
	}
	delete(k.behind.senders, r)
	k.quotas.Close(&r.account)
	k.ledger.remove(&r.entry)
}

// expireSenders forgets the records that no router can ask for any more, and frees the parked messages of lost links.
func (x *resumption) expireSenders(k *core) {
	x.lostSenders.expire(k)
	x.endedSenders.expire(k)
	for n := range x.parkedLosses {
		n.parked.dropWithdrawn(k, n)
		n.schedule(k)
	}
	clear(x.parkedLosses)
}

// isWithdrawn reports whether a parked message must not be enqueued, because an inquiry may have found that it is not.
func (in *incomingMessage) isWithdrawn() bool {
	return in.number != 0 && in.l.detached && in.l.end != endedByRouter
}

func (r *senderRecord) appendEntry(b []byte) []byte {
	if r.isLasting() {
		b = appendSized(b, r.account.User())
	}
	return r.stored.Append(binary.AppendUvarint(appendSized(b, r.id.Binding), r.id.Serial))
}

// recoverSender restores the record of a link that an earlier process or leader has had.
func (x *resumption) recoverSender(k *core, kind entryKind, content []byte) {
	var account quota.Account
	if kind == entryForwarded {
		user, rest := cutSized(content)
		account, content = quota.NewAccount(string(user)), rest
	}
	binding, content := cutSized(content)
	serial, content := cutUvarint(content)
	r := x.newSenderRecord(k, queuelink.LinkID{Binding: string(binding), Serial: serial})
	r.entry.kind, r.account, r.stored = kind, account, queuelink.ParseNumbers(content)
	r.enqueued, r.applied = r.stored.Clone(), r.stored.Clone()
	r.retain(k)
	k.ledger.put(&r.entry)
}

// answerInquiry ends the link that a router asks about, and answers with reply once the messages that it has brought are committed.
func (s *session) answerInquiry(k *core, el *amqp.Link, reply *amqp.Attach, asked queuelink.Inquiry) {
	w, record := &waitingAttach{s: s}, k.resume.senders[asked.LinkID]
	el.Owner = w
	if record != nil && record.link != nil {
		record.link.fence(k)
	}
	reply = reply.Clone()
	answer := func(err error) {
		numbers := &queuelink.Numbers{}
		switch {
		case w.ended || s.c.ended || s.c.e.CloseSent() || (err != nil && k.opts.Store != nil): // a cluster member closes its connections
			return
		case k.storeErr != nil:
			numbers = &queuelink.UnknownNumbers
		case record != nil:
			numbers = &record.enqueued
		}
		if properties := reply.Properties; storeid.Related(asked.Store, k.storeID()) { // the router chooses whom to ask (QUEUE 2.14)
			reply.Properties = queuelink.WithEnqueued(properties, numbers)
			if !el.TakesAnswer(reply) {
				reply.Properties = queuelink.WithEnqueued(nil, &queuelink.UnknownNumbers)
			}
		}
		el.Owner = nil
		s.c.markDirty(k)
		el.Attach(reply)
	}
	if k.store == nil || k.storeErr != nil {
		answer(nil)
		return
	}
	k.confirmLeadership()
	k.storeBatch.callbacks = append(k.storeBatch.callbacks, answer)
}
