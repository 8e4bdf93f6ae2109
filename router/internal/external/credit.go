package external

import (
	"cmp"
	"slices"
	"time"
)

// An external broker counts each released message as a delivery attempt. The shards of a queue
// therefore get no more credit in total than their consumer has granted (QUEUE 12.6). Credit moves
// between shards only by a drain, because a revocation can cross a message in flight.

// A Share is the part of a consumer's credit that one shard of an external queue holds.
type Share struct {
	Unused   uint32 // the shard's credit; the caller lowers it as messages and drained credit arrive
	Draining bool
	Empty    bool // the shard has given credit back, and has sent no message since
	Yielding bool // another path replaces the link, which is drained and gets no more credit
	Overdue  bool // the shard has not answered its drain in time, so its credit does not count

	turn uint64 // orders the shares by when their credit last rose from zero
}

// Divide distributes a consumer's credit, room, among the shares. drain is the consumer's drain
// flag. poll is true if a shard is left without credit or a drain is outstanding. After a pause,
// the caller must then clear Empty for the shards without credit, and call Divide again.
func Divide(shares []*Share, room uint32, drain bool) (poll bool) {
	spare := room
	for _, s := range shares {
		if s.Overdue {
			s.Unused = min(s.Unused, max(room, 1))
		} else {
			s.Unused = min(s.Unused, spare) // the consumer itself may revoke credit
			spare -= s.Unused
		}
		if s.Unused == 0 {
			s.Draining, s.Overdue = false, false
		}
	}
	if slices.ContainsFunc(shares, func(s *Share) bool { return s.Yielding }) {
		for _, s := range shares { // new credit waits for the end of the move, or later messages could overtake those in flight
			s.Draining = s.Unused > 0 && (s.Draining || s.Yielding)
		}
		return true
	}
	grant(shares, spare, drain)
	for _, s := range shares {
		if s.Unused == 0 && room > 0 {
			drain, poll = drain || !s.Empty, true
		}
	}
	for _, s := range shares {
		s.Draining = s.Unused > 0 && (s.Draining || drain)
		poll = poll || (s.Draining && !s.Overdue)
	}
	return poll
}

// grant distributes spare credit. Each shard without credit first gets one credit, starting with
// the non-empty shards that have waited longest. The rest evens out the credit of the non-empty
// shards, or of all shards if all are empty.
func grant(shares []*Share, spare uint32, drain bool) {
	var latest uint64
	takers := make([]*Share, 0, 8)
	for _, s := range shares {
		latest = max(latest, s.turn)
		if !s.Draining && !(drain && s.Empty) {
			takers = append(takers, s)
		}
	}
	slices.SortStableFunc(takers, func(a, b *Share) int { return cmp.Compare(a.rank(), b.rank()) })
	for _, s := range takers {
		if s.Unused == 0 && spare > 0 {
			latest++
			s.Unused, s.turn, spare = 1, latest, spare-1
		}
	}
	if first := slices.IndexFunc(takers, func(s *Share) bool { return s.Empty }); first > 0 {
		takers = takers[:first]
	}
	total := spare
	for _, s := range takers {
		total += s.Unused
	}
	for _, s := range takers {
		even := (total + uint32(len(takers)) - 1) / uint32(len(takers))
		more := min(spare, max(even, s.Unused)-s.Unused)
		s.Unused, spare = s.Unused+more, spare-more
	}
}

func (s *Share) rank() uint64 {
	if s.Empty {
		return s.turn | 1<<63
	}
	return s.turn
}

// HasYielded reports whether a link that another path replaces can end: its credit is drained, or
// its drain is overdue, so no more messages are expected from it.
func (s *Share) HasYielded() bool { return s.Yielding && (s.Unused == 0 || s.Overdue) }

const (
	minPollPause = 50 * time.Millisecond
	maxPollPause = 3 * time.Second
)

// PollPause returns the time until a consumer tries its empty shards again. Each attempt can cost a
// broker a write to disk, so the pause grows while the consumer is idle, and with the number of the
// router's polling consumers.
func PollPause(idle time.Duration, consumers int) time.Duration {
	return max(minPollPause, min(idle/5, maxPollPause), min(time.Duration(consumers)*time.Millisecond, time.Second))
}
