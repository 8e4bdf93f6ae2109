package queue

import (
	"math"
	"math/bits"
	"slices"
	"sort"
)

// A cursor is a consumer's position among the messages of one priority. The consumer has seen all
// messages before next, except those in revisit.
type cursor struct {
	next    Seq
	revisit []visit // the passed messages that the consumer must see again, as a min-heap by seq
	groups  int     // the number of entries in revisit that stand for a range of a message group
}

// maxGroupVisits bounds how many message groups a consumer searches separately for messages that it
// has skipped and may now get. Each search covers the group's whole range, so with more groups a
// single pass over all messages is cheaper.
const maxGroupVisits = 128

// cursors holds a consumer's position in the queue, separately for each message priority.
type cursors [priorities]cursor

// A visit names messages that consumers have passed and must examine again, because they have
// become available since: the message seq or, with a group, that message group's messages from seq
// to last.
type visit struct {
	seq, last Seq
	group     uint64
}

// resetCursors gives c cursors that point at the start of the queue.
func (c *Consumer) resetCursors() {
	if c.queue.returnLog == nil {
		c.queue.returnLog = &returnLog{}
	}
	if c.cursors == nil && !c.Browse {
		c.queue.returnLog.readers++
	}
	c.cursors = &cursors{}
	c.returnsRead = c.queue.returnLog.end()
}

// SkipTo lets a new browser continue where an earlier one stopped: it moves c past the messages of
// one priority up to last. It does not pass those that have arrived after the given time, because a
// restart may have reused their numbers.
func (c *Consumer) SkipTo(priority uint8, last Seq, arrived int64) {
	q := c.queue
	first := sort.Search(int(min(last, q.Last()))+1, func(from int) bool {
		s, ok := q.index.next(int(priority%priorities), Seq(from))
		m, _ := q.Get(s)
		return !ok || s > last || m.Arrived > arrived
	})
	c.cursors[priority%priorities].next = Seq(first)
}

// candidate returns the first available message, in delivery order, that the cursors have not seen.
// It moves them past the messages whose cached message group or selector signature shows that c
// cannot have them. at may be nil.
func (c *Consumer) candidate(at *cursors) (s Seq, priority int, result searchResult) {
	root := c.queue.index.root
	if root == nil {
		return 0, 0, notFound
	}
	for p := priorities - 1; p >= 0; p-- {
		if root.has[p] == 0 {
			continue
		}
		if result == found && c.queue.level(p) != c.queue.level(priority) {
			break
		}
		switch first, r := c.firstUnseen(at, p); {
		case r == paused:
			return 0, 0, paused
		case r == found && (result != found || first < s):
			s, priority, result = first, p, found
		}
	}
	return s, priority, result
}

// firstUnseen returns the first available message of one priority that the cursors have not seen
// and that c may want. The priority must have an available message.
func (c *Consumer) firstUnseen(at *cursors, priority int) (s Seq, result searchResult) {
	q := c.queue
	if at == nil {
		s, _ = q.index.next(priority, 0)
		return s, found
	}
	k := &at[priority]
	if s, result = k.firstRevisit(q, priority); result != notFound {
		return s, result
	}
	var refusing *group // the group that withheld the previous message from c, or nil
	s, result = q.search(priority, k.next, math.MaxUint64, func(b *block, i int, s Seq) bool {
		if !c.isRuledOut(b, i) {
			if id := b.knownGroup(i); refusing == nil || refusing.id != id {
				refusing = c.refusingGroup(id)
			}
			if refusing == nil || c.watches {
				return true
			}
			refusing.noteSkipped(s, s)
		}
		if b.loaded > 0 {
			q.maybeEvict(b, i)
		}
		k.next = s + 1
		return false
	})
	return s, result
}

// firstRevisit returns the first available message of that priority that k has already passed and
// must examine again, because the message was requeued or its message group has become available.
func (k *cursor) firstRevisit(q *Queue, priority int) (Seq, searchResult) {
	for len(k.revisit) > 0 {
		v := k.revisit[0]
		inGroup := func(b *block, i int, _ Seq) bool { return b.knownGroup(i) == v.group }
		if b, i := q.index.find(v.seq); b != nil && b.entries[i].available() && b.entries[i].priority() == priority && (v.group == 0 || inGroup(b, i, 0)) {
			return v.seq, found
		}
		k.pop()
		if v.group == 0 {
			continue
		}
		s, result := q.search(priority, v.seq, v.last, inGroup)
		if result != notFound && s <= v.last {
			k.push(visit{s, v.last, v.group})
		}
		if result == paused {
			return 0, paused
		}
	}
	return 0, notFound
}

// markSeen moves the cursor past s, which firstUnseen has returned. refusing is the message group
// that keeps the message from the consumer, or nil. That group remembers what the consumer has
// skipped, so that it is examined again when the group becomes available.
func (k *cursor) markSeen(s Seq, refusing *group) {
	if refusing != nil {
		refusing.noteSkipped(s, s)
	}
	if len(k.revisit) == 0 {
		k.next = s + 1
		return
	}
	var rest visit // visits to one group merge where they meet
	for len(k.revisit) > 0 && k.revisit[0].seq == s {
		v := k.revisit[0]
		k.pop()
		switch {
		case v.last <= s:
		case refusing != nil && refusing.id == v.group:
			refusing.noteSkipped(s, v.last)
		case rest.group == 0 || rest.group == v.group:
			rest = visit{s + 1, max(rest.last, v.last), v.group}
		default:
			k.push(visit{s + 1, v.last, v.group})
		}
	}
	if rest.group != 0 {
		k.push(rest)
	}
}

// A returnLog lists the messages that became available again, for the consumers whose cursors have
// passed them.
type returnLog struct {
	readers int       // the number of consumers that read the log, including watcher
	watcher *Consumer // the consumer of the queue's Watcher; nil = none
	from    uint64    // position of visits[0] in the log
	visits  []visit
}

func (r *returnLog) end() uint64 { return r.from + uint64(len(r.visits)) }

// add records that messages are available again. The log is trimmed to about twice the queue's
// depth; a consumer that falls further behind restarts from the head of the queue.
func (r *returnLog) add(q *Queue, v visit) {
	if r == nil || r.readers == 0 {
		return
	}
	if len(r.visits) == cap(r.visits) && len(r.visits) >= max(64, len(q.consumers)) {
		known := r.end()
		for _, c := range q.consumers {
			if c.cursors != nil && !c.Browse {
				known = min(known, c.returnsRead)
			}
		}
		if r.watcher != nil {
			known = min(known, r.watcher.returnsRead)
		}
		if most := max(1024, 2*int(q.count)); r.end()-known > uint64(most) {
			known = r.end() - uint64(most)/2
		}
		if known > r.from {
			n := copy(r.visits, r.visits[known-r.from:])
			r.from, r.visits = known, slices.Grow(r.visits[:n], n) // spare capacity keeps the next add from trimming again
		}
	}
	r.visits = append(r.visits, v)
}

// catchUp makes c examine again the messages that it has already passed and that have become
// available since the last call, such as released ones. If c is too far behind to know which those
// are, it restarts from the head of the queue.
func (c *Consumer) catchUp() {
	q, r := c.queue, c.queue.returnLog
	if c.cursors == nil || c.Browse || c.returnsRead == r.end() {
		return
	}
	if c.returnsRead < r.from {
		c.resetCursors()
		return
	}
	for _, v := range r.visits[c.returnsRead-r.from:] {
		for set := q.prioritiesOf(v); set != 0; set &= set - 1 {
			k := &c.cursors[bits.TrailingZeros16(set)]
			if v.seq >= k.next {
				continue
			}
			k.push(visit{v.seq, min(v.last, k.next-1), v.group})
			if k.groups > maxGroupVisits || len(k.revisit) > 2*int(q.count)+64 {
				*k = cursor{next: k.revisit[0].seq}
			}
		}
	}
	c.returnsRead = r.end()
}

// prioritiesOf returns a bitmap of the priorities that the messages in a range to be revisited may
// have.
func (q *Queue) prioritiesOf(v visit) (set uint16) {
	if v.group == 0 {
		if b, i := q.index.find(v.seq); b != nil {
			return 1 << b.entries[i].priority()
		}
		return 0
	}
	for p := range priorities {
		if q.index.root != nil && q.index.root.has[p] != 0 {
			set |= 1 << p
		}
	}
	return set
}

func (k *cursor) push(v visit) {
	if v.group != 0 {
		k.groups++
	}
	a := append(k.revisit, v)
	i := len(a) - 1
	for ; i > 0 && a[(i-1)/2].seq > v.seq; i = (i - 1) / 2 {
		a[i] = a[(i-1)/2]
	}
	a[i] = v
	k.revisit = a
}

func (k *cursor) pop() {
	a := k.revisit
	if a[0].group != 0 {
		k.groups--
	}
	v := a[len(a)-1]
	a = a[:len(a)-1]
	for i := 0; len(a) > 0; {
		child := 2*i + 1
		if child+1 < len(a) && a[child+1].seq < a[child].seq {
			child++
		}
		if child >= len(a) || a[child].seq >= v.seq {
			a[i] = v
			break
		}
		a[i] = a[child]
		i = child
	}
	k.revisit = a
}
