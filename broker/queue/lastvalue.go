package queue

// A last-value queue dequeues a message in the batch that enqueues a newer one with the same value.
// It does so even if a consumer has the older one, whose outcome then has no effect. Values are
// read from the payloads and not stored, so the queue scans the messages that it has not proposed
// under its present key. A replica keeps no values: it follows the dequeues of its source.

// A Value is the hash of the value that a message has for [Definition.LastValueKey]. The zero value
// means that it has none.
type Value [16]byte

// lastValues is the index by which a last-value queue finds the message that a new one replaces: it
// maps each value of the key property to the newest message with that value.
type lastValues struct {
	newest    map[Value]Seq
	messages  map[Seq]valued // the messages whose value is known
	unscanned Seq            // the first message that Scan has yet to read; 0 = none
}

// A valued holds what a last-value queue knows about one message: the value of its key property,
// and the older message that it has replaced.
type valued struct {
	value    Value
	replaced Seq // the replaced message, which is the newest again if this one is withdrawn; 0 = none
}

// KeepsLastValues reports whether new messages replace older ones with the same value.
func (q *Queue) KeepsLastValues() bool {
	return q.Definition.LastValueKey != "" && q.Definition.Role == Live
}

// valueOf returns the hash of a payload's last-value key property, by which a newer message
// replaces an older one. It is zero unless q is a last-value queue.
func (q *Queue) valueOf(payload []byte) Value {
	if !q.KeepsLastValues() || q.state.ValueOf == nil {
		return Value{}
	}
	return q.state.ValueOf(payload, q.Definition)
}

// A sharedKey is the key under which the hash of a published message's last-value property is
// cached, so that it is computed once for all subscriptions that use the same property.
type sharedKey struct {
	shared   uint64
	key      string
	wildcard bool
}

const maxSharedValues = 1024

// ValueOfNew returns the hash of the last-value key property of a message that is about to be
// enqueued. It is zero unless q is a last-value queue. The payload of a published message is read
// once for all subscriptions, because that may be costly.
func (q *Queue) ValueOfNew(m *Message) Value {
	if m.Shared == 0 || !q.KeepsLastValues() {
		return q.valueOf(m.Payload)
	}
	s, key := q.state, sharedKey{m.Shared, q.Definition.LastValueKey, q.Definition.Subscription.Wildcard}
	v, known := s.sharedValues[key]
	if !known {
		if v = q.valueOf(m.Payload); s.sharedValues == nil || len(s.sharedValues) >= maxSharedValues {
			s.sharedValues = map[sharedKey]Value{}
		}
		s.sharedValues[key] = v
	}
	return v
}

// PlaceCopy appends m to the queue whatever its limits are, like [Queue.Place]. m is a copy of the message s of
// source, and has the same key property. If both queues hash that property alike, the payload is not read again.
func (q *Queue) PlaceCopy(b []Op, m *Message, source *Queue, s Seq) []Op {
	d, from, x := q.Definition, source.Definition, source.values()
	if x != nil && !q.gone && q.KeepsLastValues() && d.LastValueKey == from.LastValueKey && !d.Subscription.Wildcard && !from.Subscription.Wildcard {
		if known, ok := x.messages[s]; ok {
			q.nextSeq++
			return q.enqueue(b, q.nextSeq-1, m, known.value)
		}
	}
	return q.Place(b, q.Next(), m)
}

// values returns the queue's last-value index, or nil if it has none.
func (q *Queue) values() *lastValues {
	if q.extras == nil {
		return nil
	}
	return q.extras.lastValues
}

func (q *Queue) ensureValues() *lastValues {
	if q.values() == nil {
		q.ensureExtras().lastValues = &lastValues{newest: map[Value]Seq{}, messages: map[Seq]valued{}}
	}
	return q.extras.lastValues
}

// newestOf returns the message of a last-value queue whose key property has the value v, and its
// size. It returns 0 if there is none, or its Dequeue is proposed.
func (q *Queue) newestOf(v Value) (Seq, uint32) {
	if x := q.values(); x != nil {
		if s, ok := x.newest[v]; ok && !q.Leaving(s) {
			b, i := q.index.find(s)
			return s, b.entries[i].size
		}
	}
	return 0, 0
}

// checkLimitsFor returns whether the queue has space for a message with the value v, once the
// message that it replaces is removed. Until the values of all stored messages are read (see Scan),
// it is unknown which message that is, so the limits are doubled.
func (q *Queue) checkLimitsFor(v Value, size uint32) Verdict {
	if d := q.Definition; q.HasUnscanned() && d.checkLimits(max(0, q.count-d.MaxCount), max(0, q.size-d.MaxSize), size) == OK {
		return OK
	}
	if old, oldSize := q.newestOf(v); old != 0 {
		if size <= oldSize { // the queue may be above a limit that was lowered
			return OK
		}
		return q.Definition.checkLimits(0, q.size-int64(oldSize), size)
	}
	return q.Definition.checkLimits(q.count, q.size, size)
}

// FitsValue returns whether a last-value queue has space for a message, in place of the one that it
// replaces.
func (q *Queue) FitsValue(m *Message) Verdict {
	if q.Definition.Ring || q.Definition.checkLimits(q.count, q.size, m.Size) == OK || q.deletes(m.Payload) {
		return OK
	}
	return q.checkLimitsFor(q.ValueOfNew(m), m.Size)
}

// Replaces returns the message that m would replace, or false if there is none.
func (q *Queue) Replaces(m *Message) (Message, bool) {
	old, _ := q.newestOf(q.ValueOfNew(m))
	return q.Get(old)
}

// deletes reports whether q holds retained values, and a payload deletes one.
func (q *Queue) deletes(payload []byte) bool {
	return q.Definition.Subscription.Retained && q.state.Deletes(payload)
}

// deletionPriority is the priority that a queue reserves for deletions; see sendsDeletionsFirst.
const deletionPriority = priorities - 1

// sendsDeletionsFirst reports whether q delivers its deletions before its other messages. A new key could
// otherwise wait at a full target, in front of the deletion that makes space for it. The order within a key
// cannot change, because q has one message of each.
func (q *Queue) sendsDeletionsFirst() bool {
	return q.Definition.Forward.To != "" && q.KeepsLastValues() && q.state.ForwardsValues != nil && q.state.ForwardsValues(q.Definition)
}

// rankDeletion gives deletionPriority to a new message with the value v if it is a deletion, and to no other.
// The priority in the payload stays.
func (q *Queue) rankDeletion(m *Message, v Value) {
	if v != (Value{}) && q.state.Deletes(m.Payload) {
		m.Priority = deletionPriority
	} else {
		m.Priority = min(m.Priority, deletionPriority-1)
	}
}

// replace appends the operations that remove the message which the new message s replaces. If s
// deletes a retained value, it leaves too. While that value may be among the unscanned messages, Scan
// removes both.
func (q *Queue) replace(b []Op, s Seq, v Value, payload []byte) []Op {
	switch {
	case !q.deletes(payload):
		return q.Remove(b, q.addValue(s, v), Replaced)
	case q.HasUnscanned():
		return b
	}
	return q.Remove(q.Remove(b, q.addValue(s, v), Replaced), s, Replaced)
}

// addValue records that the last-value key property of message s has the value v. If another has it
// too, it returns the older one, which the caller must remove. Otherwise it returns 0.
func (q *Queue) addValue(s Seq, v Value) (older Seq) {
	x := q.ensureValues()
	other := x.newest[v]
	if other > s {
		return s
	}
	x.newest[v], x.messages[s] = s, valued{v, other}
	return other
}

// forgetValue removes message s from the index. If it is withdrawn, the one that it has replaced is
// the newest again.
func (x *lastValues) forgetValue(s Seq, withdrawn bool) {
	m, ok := x.messages[s]
	if delete(x.messages, s); !ok || x.newest[m.value] != s {
		return
	}
	if _, there := x.messages[m.replaced]; withdrawn && there {
		x.newest[m.value] = m.replaced
	} else {
		delete(x.newest, m.value)
	}
}

// scanFrom schedules message s and the later ones for [Queue.Scan], which reads their last-value
// key property to find replaced messages. It does nothing unless q is a last-value queue.
func (q *Queue) scanFrom(s Seq) {
	if !q.KeepsLastValues() {
		return
	}
	if x := q.ensureValues(); x.unscanned == 0 || s < x.unscanned {
		x.unscanned = s
	}
}

// resetValues discards the last-value index, and has it built again if it is needed.
func (q *Queue) resetValues() {
	if q.extras != nil {
		q.extras.lastValues = nil
	}
	if first, ok := q.From(0); ok {
		q.scanFrom(first)
	}
}

// HasUnscanned reports whether a last-value queue has messages whose key property it has not read
// yet, as after a restart. Until [Queue.Scan] has read them, consumers might get a message that a
// newer one replaces.
func (q *Queue) HasUnscanned() bool {
	x := q.values()
	return x != nil && x.unscanned != 0
}

// Scan builds the index of a last-value queue: it reads the key property of up to most messages,
// and calls remove for each message that a newer one replaces, or that is no value to retain. It stops early at a payload that is
// not in memory, and then reports that it is missing; see [Queue.MissingForScan]. HasUnscanned must
// be true.
func (q *Queue) Scan(most int, remove func(Seq)) (scanned int, missing bool) {
	x := q.values()
	for ; scanned < most; scanned++ {
		s, ok := q.From(x.unscanned)
		if !ok {
			x.unscanned = 0
			break
		}
		if b, i := q.index.find(s); q.needsScan(s) {
			if b.lacksPayload(i) {
				return scanned, true
			}
			v := q.valueOf(b.payload(i))
			isNoValue := q.deletes(b.payload(i)) || (q.Definition.Subscription.Retained && v == Value{})
			if b.entries[i].state&enqueuing == 0 {
				q.maybeEvict(b, i)
			}
			if v != (Value{}) {
				if older := q.addValue(s, v); older != 0 {
					remove(older)
				}
			}
			if isNoValue {
				remove(s)
			}
		}
		x.unscanned = s + 1
	}
	return scanned, false
}

func (q *Queue) needsScan(s Seq) bool {
	_, known := q.values().messages[s]
	return !known && !q.Leaving(s)
}

// MissingForScan appends to b the messages, out of the next most, whose payloads must be loaded
// from the store before [Queue.Scan] can read their last-value key property.
func (q *Queue) MissingForScan(b []Seq, most int) []Seq {
	for s, ok := q.From(q.values().unscanned); ok && most > 0; s, ok = q.From(s + 1) {
		if blk, i := q.index.find(s); q.needsScan(s) && blk.lacksPayload(i) {
			b = append(b, s)
		}
		most--
	}
	return b
}
