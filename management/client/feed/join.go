package feed

import (
	"slices"
	"time"

	"qdrouter/internal/tap"
)

// A message that crosses routers has two halves: the line of its sender's router, and that of its
// consumer's router. Only the message's fingerprint relates them, because a tap changes no message.

// Limits of a joiner.
const (
	maxPending = 20_000 // lines that wait to be released
	maxSenders = 20_000 // fingerprints in each of the two generations of senders
)

// A joiner holds lines for a moment, so that the other half of each can arrive. The zero value is
// empty.
type joiner struct {
	pending  []heldLine // in order of arrival
	overflow uint64     // lines that were discarded because too many were pending
	// senders has the sender of each recent fingerprint, in the current and the previous generation.
	// The value is nil if several senders have sent the same message.
	senders [2]map[uint32]*tap.Client
}

type heldLine struct {
	tap.Line
	arrived  time.Time
	isJoined bool // the line is a sender's half, which a consumer's half has replaced
}

// A halfKey has what the two halves of one delivery have in common.
type halfKey struct {
	fingerprint      uint32
	address, outcome string
	fromQueue        bool
}

func (l *heldLine) key() halfKey { return halfKey{l.Fingerprint, l.Address, l.Outcome, l.FromQueue} }

// isSendersHalf reports whether all the line's consumers are at another router.
func (l *heldLine) isSendersHalf() bool {
	return l.Sender != nil && len(l.Consumers) == 0 && len(l.Onward) > 0
}

// add holds lines that have arrived at the time now.
func (j *joiner) add(lines []tap.Line, now time.Time) {
	for _, l := range lines {
		if l.Sender != nil && !l.FromQueue {
			j.noteSender(l.Fingerprint, l.Sender)
		}
		if len(j.pending) == maxPending {
			j.overflow++
			continue
		}
		j.pending = append(j.pending, heldLine{Line: l, arrived: now})
	}
}

func (j *joiner) noteSender(fingerprint uint32, sender *tap.Client) {
	if other, isKnown := j.senderOf(fingerprint); isKnown && (other == nil || *other != *sender) {
		sender = nil
	}
	if j.senders[0] == nil || len(j.senders[0]) == maxSenders {
		j.senders = [2]map[uint32]*tap.Client{{}, j.senders[0]}
	}
	j.senders[0][fingerprint] = sender
}

// senderOf returns the sender of the messages with a fingerprint, or nil if there are several.
// isKnown reports whether any such message has been seen.
func (j *joiner) senderOf(fingerprint uint32) (sender *tap.Client, isKnown bool) {
	if sender, isKnown = j.senders[0][fingerprint]; !isKnown {
		sender, isKnown = j.senders[1][fingerprint]
	}
	return sender, isKnown
}

// join gives each pending consumer's half the sender, time and duration of its sender's half, which
// it replaces. It leaves both alone if the sender is in doubt.
func (j *joiner) join() {
	waiting := map[halfKey][]*heldLine{}
	for i := range j.pending {
		if l := &j.pending[i]; l.Sender == nil && l.Forwarder == "" {
			waiting[l.key()] = append(waiting[l.key()], l)
		}
	}
	for i := range j.pending {
		sent := &j.pending[i]
		halves := waiting[sent.key()]
		if sender, isKnown := j.senderOf(sent.Fingerprint); !sent.isSendersHalf() || len(halves) == 0 || (isKnown && sender == nil) {
			continue
		}
		received := halves[0]
		received.Sender, received.Time, received.Took = sent.Sender, sent.Time, max(sent.Took, received.Took)
		waiting[sent.key()], sent.isJoined = halves[1:], true
	}
	j.pending = slices.DeleteFunc(j.pending, func(l heldLine) bool { return l.isJoined })
}

// release returns the lines that have arrived before a time, in the order in which their messages
// have ended. A line without a sender gets the only sender that is known for its message.
func (j *joiner) release(before time.Time) (lines []tap.Line) {
	j.join()
	for len(j.pending) > 0 && j.pending[0].arrived.Before(before) {
		l := j.pending[0].Line
		if l.Sender == nil {
			l.Sender, _ = j.senderOf(l.Fingerprint)
		}
		lines, j.pending = append(lines, l), j.pending[1:]
	}
	slices.SortStableFunc(lines, func(a, b tap.Line) int { return a.Time.Add(a.Took).Compare(b.Time.Add(b.Took)) })
	return lines
}

// takeOverflow returns the number of lines that were discarded since the previous call.
func (j *joiner) takeOverflow() (n uint64) {
	n, j.overflow = j.overflow, 0
	return n
}
