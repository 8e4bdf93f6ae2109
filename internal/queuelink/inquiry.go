package queuelink

import (
	"encoding/binary"
	"math"
	"slices"

	"qdrouter/amqp"
)

// The router numbers the unsettled messages of a sender's broker link from 1, in their delivery
// tags. After the link's loss it asks the broker which of the numbers it has enqueued (QUEUE 9.3).

// numberTagSize is the size of a delivery tag with a number and no stamp. Other tags of a router
// have 8 bytes.
const numberTagSize = 7

const resentFlag = 1 << (8*numberTagSize - 1)

// AppendNumber appends the delivery tag of a numbered message. resent says that a broker may have
// had it in memory before. The stamp has only a nonce, and must be zero unless [Store.TakesStamps].
func AppendNumber(b []byte, m Stamped, resent bool) []byte {
	if resent {
		m.Number |= resentFlag
	}
	return m.Stamp.Append(binary.LittleEndian.AppendUint64(b, m.Number)[:len(b)+numberTagSize])
}

// ParseNumber reads a message's number and stamp, and whether it is resent, from its delivery tag.
// The number is 0 if the tag has none.
func ParseNumber(tag []byte) (m Stamped, resent bool) {
	if len(tag) != numberTagSize && len(tag) != numberTagSize+nonceSize {
		return Stamped{}, false
	}
	number := uint64(binary.LittleEndian.Uint32(tag)) | uint64(binary.LittleEndian.Uint32(tag[3:]))<<24
	return Stamped{number &^ resentFlag, parseStamp(tag[numberTagSize:])}, number&resentFlag != 0
}

// Numbers is a set of the sequence numbers of a link's messages, by which a broker reports which of
// them it has enqueued after the link is lost. It keeps a bounded number of ranges, and says which
// lower numbers it no longer knows about.
type Numbers struct {
	known  uint64 // the set says nothing about this number and lower ones
	ranges []numberRange

	// Window is how many of the latest numbers the set retains even if that needs more than
	// maxRanges ranges.
	Window uint32
}

type numberRange struct{ first, last uint64 }

// maxRanges bounds the ranges of a Numbers. It exceeds the number of gaps that the messages in a
// link's default window can have.
const maxRanges = 256

// Size returns the bytes of memory that the ranges use.
func (s *Numbers) Size() int { return 16 * cap(s.ranges) }

// UnknownNumbers is the set that says nothing about any number.
var UnknownNumbers = Numbers{known: math.MaxUint64}

// Add adds a number, which is usually the highest.
func (s *Numbers) Add(n uint64) {
	if last := len(s.ranges) - 1; last >= 0 && s.ranges[last].last+1 == n {
		s.ranges[last].last = n
		return
	}
	i, found := s.search(n)
	if found || n <= s.known {
		return
	}
	added, from, to := numberRange{n, n}, i, i
	if i > 0 && s.ranges[i-1].last+1 == n {
		added.first, from = s.ranges[i-1].first, i-1
	}
	if i < len(s.ranges) && s.ranges[i].first-1 == n {
		added.last, to = s.ranges[i].last, i+1
	}
	s.ranges = slices.Replace(s.ranges, from, to, added)
	for len(s.ranges) > maxRanges && s.ranges[len(s.ranges)-1].last-s.ranges[0].last >= uint64(s.Window) {
		s.known = s.ranges[0].last
		s.ranges = slices.Delete(s.ranges, 0, 1)
	}
}

func (s *Numbers) search(n uint64) (int, bool) {
	return slices.BinarySearchFunc(s.ranges, n, func(r numberRange, n uint64) int {
		switch {
		case r.last < n:
			return -1
		case r.first > n:
			return 1
		}
		return 0
	})
}

// Has reports whether the set has a number, and whether that answer is reliable.
func (s *Numbers) Has(n uint64) (has, known bool) {
	_, has = s.search(n)
	return has, n > s.known
}

// Ranges yields the first and the last number of each range, in order.
func (s *Numbers) Ranges(yield func(first, last uint64) bool) {
	for _, r := range s.ranges {
		if !yield(r.first, r.last) {
			return
		}
	}
}

// SpareRanges returns how many more ranges the set takes before it may forget numbers.
func (s *Numbers) SpareRanges() int { return maxRanges - len(s.ranges) }

// IsComplete reports whether the set has forgotten no number.
func (s *Numbers) IsComplete() bool { return s.known == 0 }

// IsEmpty reports whether no number was ever added.
func (s *Numbers) IsEmpty() bool { return s.known == 0 && len(s.ranges) == 0 }

// Clone returns a copy that shares no memory with s.
func (s *Numbers) Clone() Numbers { return Numbers{s.known, slices.Clone(s.ranges), s.Window} }

// Append appends the encoding of the set: the distances between its bounds, as varints.
func (s *Numbers) Append(b []byte) []byte {
	b = binary.AppendUvarint(b, s.known)
	previous := s.known
	for _, r := range s.ranges {
		b = binary.AppendUvarint(binary.AppendUvarint(b, r.first-previous), r.last-r.first)
		previous = r.last
	}
	return b
}

// ParseNumbers reads the result of [Numbers.Append]. A malformed set gives [UnknownNumbers].
func ParseNumbers(b []byte) (s Numbers) {
	var bounds []uint64
	for sum := uint64(0); len(b) > 0; {
		distance, n := binary.Uvarint(b)
		if n <= 0 || sum+distance < sum {
			return UnknownNumbers
		}
		sum += distance
		bounds, b = append(bounds, sum), b[n:]
	}
	if len(bounds)%2 == 0 {
		return UnknownNumbers
	}
	s.known = bounds[0]
	for r := range slices.Chunk(bounds[1:], 2) {
		s.ranges = append(s.ranges, numberRange{r[0], r[1]})
	}
	return s
}

// An Inquiry is the link property that asks a broker which messages of a lost link it has enqueued.
// The broker answers in its attach, and the inquiry's link carries no messages.
type Inquiry struct {
	LinkID
	Store string // the [Store.ID] that the lost link was given
}

const (
	propertyInquiry  amqp.Symbol = "qd.inquiry"
	propertyEnqueued amqp.Symbol = "qd.enqueued"
	propertyLast     amqp.Symbol = "qd.last"
)

// AddTo returns link properties with the inquiry added.
func (q Inquiry) AddTo(properties amqp.Raw) amqp.Raw {
	return withProperty(properties, propertyInquiry, amqp.List{q.Binding, q.Serial, q.Store})
}

// ParseInquiry reads from link properties a router's question which messages of a lost link were
// enqueued. ok is false if the link is no inquiry.
func ParseInquiry(properties amqp.Raw) (q Inquiry, ok bool) {
	f := propertyFields(properties, propertyInquiry)
	return Inquiry{LinkID{field[string](f, 0), field[uint64](f, 1)}, field[string](f, 2)}, f != nil
}

// AddTo returns the link properties by which a broker reports which messages of a lost link it has
// enqueued.
func (a *Answer) AddTo(properties amqp.Raw) amqp.Raw {
	if a.Last.Number != 0 {
		properties = withProperty(properties, propertyLast, a.Last.Append(nil))
	}
	return withProperty(properties, propertyEnqueued, a.Enqueued.Append(nil))
}

// ParseAnswer reads from link properties which messages of a lost link the broker has enqueued.
// ok is false if the peer has not answered the inquiry.
func ParseAnswer(properties amqp.Raw) (a Answer, ok bool) {
	encoded, ok := property(properties, propertyEnqueued).([]byte)
	last, _ := property(properties, propertyLast).([]byte)
	return Answer{ParseNumbers(encoded), ParseStamped(last)}, ok
}
