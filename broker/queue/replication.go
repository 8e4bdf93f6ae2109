package queue

// Role is the part that a queue plays in replication between sites.
type Role uint8

// The roles. Clients may send to and receive from a Live queue; any other they may at most browse.
const (
	Live   Role = iota
	Copy        // a replica of the queue with the same name at another site
	Former      // it was Live until it was handed over to a replica at another site
	Log         // a replication log: it holds the changes of other queues until one remote site has fetched them
	// Bridging holds the state of a bridge, which fetches another site's replication log. It has no
	// messages; its sequence number is that of the last event that the bridge has applied.
	Bridging
	// Counting is an internal queue in which the broker keeps its own state. For a replication
	// bridge, its sequence number is that of the last message received for one queue.
	Counting
)

// Elsewhere reports whether clients use the queue at another site: this one is a replica, or was
// handed over to one.
func (r Role) Elsewhere() bool { return r == Copy || r == Former }

// Events selects which changes of a queue are replicated.
type Events uint8

// The events.
const (
	NoEvents  Events = iota
	Enqueues         // only enqueues: the other site keeps the messages until they are consumed there
	AllEvents        // all changes: the replica mirrors the queue
)

// A Feed identifies the source of a replicated queue: the queue at another site whose sequence
// numbers it uses, and the replication log through which the changes arrive. In a replication log,
// Origin is the log's own random id. For the broker's internal queues, see
// recordVersion.
type Feed struct {
	Bridge string // name of the bridge that fetches the changes; it is kept when a replica becomes Live
	Origin string
	Queue  ID
}

// A Bridge is the configuration and position of a bridge, which fetches the changes (events) in
// another site's replication log and applies them to the replicas here.
type Bridge struct {
	Source    string // address of the log
	Connector string // the connector that leads to the log; "" = the log is in this router network
	Ack       int    // how many events are settled together
	OnGap     OnGap
	Sync      bool   // also copy the messages that the queues already have when the bridge starts
	Behind    Seq    // added to an event's sequence number in the log to get the bridge's own number for it
	Run       uint32 // the id of the source process that wrote the last applied event; 0 = unknown
}

// Access restricts who may read a queue. For a replication log, it names the user and the routers of
// the remote site's bridge; with the zero value, the broker of any router may read the log. For a
// client's subscription, it names the owner. Releases up to 0.5.0 preserve and ignore it there.
type Access struct {
	User    string // the user that the bridge's connector authenticates as, or a subscription's queuelink.Owner
	Routers string // ids of the routers whose brokers may host the bridge, separated by commas
}

// OnGap says what a replication bridge does when changes are missing from the sequence that it
// receives from the other site.
type OnGap uint8

// The gap policies.
const (
	GapStops    OnGap = iota // stop until an operator resumes the bridge
	GapPassed                // continue without the missing events
	GapResynced              // fetch the contents of the queues again
)

// promotionGap is how far a replica's sequence number jumps when it is promoted. Messages still in
// flight from its source then sort before the new ones.
const promotionGap = 1 << 40

// EpochLength is the number of sequence numbers in one epoch, the span between two promotions of a
// replicated queue.
const EpochLength Seq = promotionGap

// Epoch returns a number that each promotion raises. Of two copies of a queue, the one that was
// promoted last has the higher.
func (q *Queue) Epoch() uint32 { return uint32(q.nextSeq / EpochLength) }

// Succeeds reports whether the queue was promoted later than a queue at another site whose next
// sequence number is next.
func (q *Queue) Succeeds(next Seq) bool { return q.nextSeq > next+promotionGap/2 }

// Next returns the sequence number that the next message gets.
func (q *Queue) Next() Seq { return q.nextSeq }

// From returns the lowest sequence number, at least s, of a message in any state, or false if there
// is none.
func (q *Queue) From(s Seq) (Seq, bool) { return q.index.next(anyState, s) }

// Ranges returns the first ranges of consecutive messages in [from, until), up to most of them, and
// never nil.
func (q *Queue) Ranges(from, until Seq, most int) [][2]Seq {
	all := [][2]Seq{}
	for s, ok := q.From(from); ok && s < until; s, ok = q.From(s + 1) {
		if all, ok = AppendToRanges(all, s, most); !ok {
			break
		}
	}
	return all
}

// MaxRanges bounds the ranges of sequence numbers that a promoted replica remembers as received:
// those of [Definition.Came], and those for which it skips its source's late expiries.
const MaxRanges = 256

// AppendToRanges adds s to the last of the ranges [from, until), or as a new range. It reports false,
// and adds nothing, if that would make more than most ranges.
func AppendToRanges(ranges [][2]Seq, s Seq, most int) ([][2]Seq, bool) {
	if last := len(ranges) - 1; last >= 0 && ranges[last][1] == s {
		ranges[last][1]++
		return ranges, true
	}
	if len(ranges) >= most {
		return ranges, false
	}
	return append(ranges, [2]Seq{s, s + 1}), true
}

// Leaving reports whether the message is dequeued, or its Dequeue is proposed.
func (q *Queue) Leaving(s Seq) bool {
	b, i := q.index.find(s)
	return b == nil || b.entries[i].state&dequeuing != 0
}

// HasProposals reports whether the Enqueue or Dequeue of a message is proposed and not applied yet.
// It visits every message.
func (q *Queue) HasProposals() bool {
	for s, ok := q.From(0); ok; s, ok = q.From(s + 1) {
		if b, i := q.index.find(s); b.entries[i].state&(enqueuing|dequeuing) != 0 {
			return true
		}
	}
	return false
}

// Place inserts a message at sequence number s, ignoring the limits, and appends the operations
// that make it available. It does nothing if s is in use or the queue is deleted. A last-value
// queue keeps the message with the higher number.
func (q *Queue) Place(b []Op, s Seq, m *Message) []Op {
	if there, _ := q.index.find(s); there != nil || q.gone {
		return b
	}
	q.nextSeq = max(q.nextSeq, s+1)
	return q.enqueue(b, s, m, q.valueOf(m.Payload))
}

// Advance makes later messages get sequence numbers above s, and appends the operation that records
// this.
func (q *Queue) Advance(b []Op, s Seq) []Op {
	q.nextSeq = max(q.nextSeq, s+1)
	return append(b, Op{Kind: Advance, Queue: q.ID, Seq: s})
}

// SetRole changes the queue's role and appends the operations that record this. A replica that
// becomes Live skips a range of sequence numbers, to leave space for the messages still in flight
// from its source. A former queue skips two, to get ahead of the replica that had replaced it. The
// position within the epoch stays the same.
func (q *Queue) SetRole(b []Op, r Role) []Op {
	d := *q.Definition
	if d.Role == Copy && r == Live {
		b = q.Advance(b, q.Last()+promotionGap)
	} else if d.Role == Former && r == Live {
		b = q.Advance(b, q.Last()+2*promotionGap)
	}
	d.Role = r
	b, _ = q.Set(b, &d)
	return b
}

// RecordSuspects appends the operations that record which messages a consumer may have had: those
// possibly delivered on a lost link, and the acquired ones. No other Redeliver may be pending,
// because these operations would undo it.
func (q *Queue) RecordSuspects(b []Op) []Op {
	for s, ok := q.From(0); ok; s, ok = q.From(s + 1) {
		blk, i := q.index.find(s)
		e := &blk.entries[i]
		suspect := e.suspect()
		if e.state&acquired != 0 {
			suspect = min(suspect+1, MaxSuspect)
		}
		if suspect > 0 && e.state&dequeuing == 0 {
			m := q.messageAt(blk, i, s)
			b = append(b, Op{Kind: Redeliver, Queue: q.ID, Seq: s, DeliveryCount: m.DeliveryCount, Suspect: suspect, Annotations: m.Annotations})
		}
	}
	return b
}

// Claim records whether this replica has asked its source to hand the queue over
// ([Definition.Claims]). It appends operations to b only if that is a change.
func (q *Queue) Claim(b []Op, claims bool) []Op {
	if d := *q.Definition; d.Claims != claims {
		d.Claims = claims
		b, _ = q.Set(b, &d)
	}
	return b
}

// Full reports whether one more message of size bytes would exceed a limit. A ring queue is never
// full.
func (q *Queue) Full(size uint32) bool {
	return !q.Definition.Ring && q.Definition.checkLimits(q.count, q.size, size) != OK
}
