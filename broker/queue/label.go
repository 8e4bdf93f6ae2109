package queue

import "math/bits"

// A label is what has been read from a message's payload, so that consumers can skip the message
// without reading it again. It holds the message's group and a summary for selectors. A leaf has
// labels only once one of its messages has a group, or was skipped by a consumer with
// [Consumer.Masks]. The zero value says that nothing is known.
type label struct {
	group uint64 // the hash of the group-id; ignored once the entry has the flag noGroup
	lacks uint64 // the complement of the payload's summary for selectors; see [Queue.SetSigner]
}

// SetSigner sets the function that computes a message's signature, a 64-bit summary of its payload
// by which consumers with selectors skip the message without reading it (see [Consumer.Masks]). It
// discards the existing signatures. The message is only valid during the call.
func (q *Queue) SetSigner(sign func(*Message) uint64) {
	q.ensureExtras().sign = sign
	q.extras.signers++
}

// label returns the cached group and selector signature of a leaf's entry i.
func (b *block) label(i int) label {
	if i < len(b.labels) {
		return b.labels[i]
	}
	return label{}
}

// ensureLabel returns the cached group and selector signature of a leaf's entry i, allocated so
// that the caller can change them.
func (x *index) ensureLabel(b *block, i int) *label {
	if cap(b.labels) <= i {
		b.labels = append(make([]label, 0, cap(b.entries)), b.labels...)
	}
	for len(b.labels) <= i {
		b.labels = append(b.labels, label{})
		x.labels++
	}
	return &b.labels[i]
}

// knownGroup returns the group of a leaf's entry i, or 0 if it has none or was not read yet.
func (b *block) knownGroup(i int) uint64 {
	if b.entries[i].state&noGroup != 0 {
		return 0
	}
	return b.label(i).group
}

// readGroup returns the group of a leaf's entry i, or 0 if it has none, or if that is not known and
// the payload is not in memory.
func (q *Queue) readGroup(b *block, i int) uint64 {
	e := &b.entries[i]
	if e.state&noGroup != 0 || b.label(i).group != 0 || b.payload(i) == nil || q.state.GroupOf == nil {
		return b.knownGroup(i)
	}
	id := q.state.GroupOf(b.payload(i))
	if id == 0 {
		e.state |= noGroup
	} else {
		q.index.ensureLabel(b, i).group = id
	}
	return id
}

// sign gives a signature (a summary of the payload for selectors) to message s, which is entry i of
// b and has its payload, unless it has a valid one.
func (q *Queue) sign(b *block, i int, s Seq) {
	if b.signed != q.extras.signers {
		b.signed = q.extras.signers
		for j := range b.labels {
			b.labels[j].lacks = 0
		}
	}
	if b.label(i).lacks == 0 {
		m := &q.state.matchArg
		*m = q.messageAt(b, i, s)
		q.index.ensureLabel(b, i).lacks = ^q.extras.sign(m)
		*m = Message{}
	}
}

// isRuledOut reports whether the cached summary (signature) of a leaf's entry i proves that c's
// selector does not match the message, so that its payload need not be read.
func (c *Consumer) isRuledOut(b *block, i int) bool {
	if c.Masks == nil || b.signed != c.queue.extras.signers {
		return false
	}
	lacks := b.label(i).lacks
	for _, mask := range c.Masks {
		if lacks&mask == 0 {
			return false
		}
	}
	return true
}

// A searchResult says how a search has ended.
type searchResult uint8

const (
	notFound searchResult = iota
	found
	paused // the work budget is used up; see State.Tired
)

// search returns the first available message of a priority, from s to last, for which stop is true.
// Without one, it returns the position behind the last message that it has tested. The result is
// paused when the work budget is used up (see [State.Tired]). stop must not read payloads, because
// a whole leaf counts as one skipped message.
func (q *Queue) search(priority int, s, last Seq, stop func(b *block, i int, s Seq) bool) (Seq, searchResult) {
	for {
		first, ok := q.index.next(priority, s)
		if !ok {
			return s, notFound
		}
		b, _ := q.index.find(first)
		for there := b.has[priority] >> b.slot(first) << b.slot(first); there != 0; there &= there - 1 {
			slot := bits.TrailingZeros64(there)
			next := b.first + Seq(slot)
			if next > last {
				return s, notFound
			}
			if stop(b, b.entryIndex(slot), next) {
				return next, found
			}
			s = next + 1
		}
		if q.state.skipped++; q.state.Tired() {
			return s, paused
		}
	}
}
