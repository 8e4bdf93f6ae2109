package queue

// Role says what a queue is to other sites.
type Role uint8

// The roles. Clients may send to a queue that is Live and receive from it; with any other they may browse at most.
const (
	Live     Role = iota
	Copy          // it has what the queue of its name at another site has
	Former        // it was Live until a copy at another site took its place
	Log           // it has the events of other queues, for one bridge
	Bridging      // it has no messages: its sequence is that of the last event that a bridge has brought
	Counting      // likewise, of the last message that a bridge has brought for one queue
)

// Elsewhere reports whether the queue is live at another site.
func (r Role) Elsewhere() bool { return r == Copy || r == Former }

// Events are the changes of a queue that its copies are told.
type Events uint8

// The events.
const (
	NoEvents  Events = iota
	Enqueues         // messages that come: the copy keeps them until somebody takes them there
	AllEvents        // and what becomes of them: the copy is what the queue is
)

// A Feed says which queue of which log the sequence numbers are of that a queue has from elsewhere. A Log has its own
// Origin, a random id.
type Feed struct {
	Bridge string // name of the queue that is Bridging; it stays when a copy has become Live
	Origin string
	Queue  ID
}

// A Bridge is how the events of a log come here.
type Bridge struct {
	Source    string // address of the log
	Connector string // that the log is behind; "" = the router network has it
	Ack       int    // events that are settled together
	OnGap     OnGap
	Sync      bool   // what a queue has already when the bridge begins comes too
	Behind    Seq    // the sequence of the log is that much behind this queue's
	Run       uint32 // that the last event had; 0 = not known
}

// Access names the bridge that may use a Log. With the zero value, any peer may.
type Access struct {
	User    string // that the bridge's connector authenticates as
	Routers string // ids of the routers whose brokers may host the bridge, separated by commas
}

// OnGap says what a bridge does when events are missing.
type OnGap uint8

// What it does.
const (
	GapStops    OnGap = iota // until an operator says how to go on
	GapPassed                // the copies go on without them
	GapResynced              // the source says again what its queues have
)

// promoted is how far the messages of a queue that has become Live are behind those that it had as a copy: what was
// under way from its source has its place before them.
const promoted = 1 << 40

// Succeeds reports whether the queue was promoted later than the one at another site whose next message gets that place.
func (q *Queue) Succeeds(next Seq) bool { return q.following > next+promoted/2 }

// Next is the place that the next message gets.
func (q *Queue) Next() Seq { return q.following }

// From returns the first message at that place or behind it, in whatever state.
func (q *Queue) From(s Seq) (Seq, bool) { return q.index.next(all, s) }

// Leaving reports whether the message is about to go.
func (q *Queue) Leaving(s Seq) bool {
	b, i := q.index.find(s)
	return b == nil || b.entries[i].state&leaving != 0
}

// Place appends the operations that put a message where another queue has it, whatever the limits say. There are none when
// it is there already.
func (q *Queue) Place(b []Op, s Seq, m *Message) []Op {
	if there, _ := q.index.find(s); there != nil || q.gone {
		return b
	}
	q.following = max(q.following, s+1)
	q.insert(s, m, coming)
	return q.Flow(append(b, Op{Kind: Enqueue, Queue: q.ID, Seq: s, Message: m}))
}

// Advance appends the operation after which messages come behind s.
func (q *Queue) Advance(b []Op, s Seq) []Op {
	q.following = max(q.following, s+1)
	return append(b, Op{Kind: Advance, Queue: q.ID, Seq: s})
}

// SetRole appends the operations that make the queue something else to other sites. What becomes Live has room for what
// is still under way to the copy that it was.
func (q *Queue) SetRole(b []Op, r Role) []Op {
	d := *q.Definition
	if d.Role == Copy && r == Live {
		b = q.Advance(b, q.following+promoted)
	}
	d.Role = r
	b, _ = q.Set(b, &d)
	return b
}

// Claim appends the operations that set [Definition.Claims].
func (q *Queue) Claim(b []Op, claims bool) []Op {
	if d := *q.Definition; d.Claims != claims {
		d.Claims = claims
		b, _ = q.Set(b, &d)
	}
	return b
}

// Full reports whether a message of that size does not fit, and none goes for it.
func (q *Queue) Full(size uint32) bool {
	return !q.Definition.Ring && q.Definition.full(q.count, q.size, size) != OK
}

// Ease gives up the payload of a message that was read back and is not wanted any more, if there are many in memory.
func (q *Queue) Ease(s Seq) {
	if b, i := q.index.find(s); b != nil {
		q.ease(b, i)
	}
}
