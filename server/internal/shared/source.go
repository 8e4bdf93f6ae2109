package shared

import (
	"maps"
	"slices"
	"time"
)

const (
	// MaxFollowers bounds the followers that a source remembers. A forgotten follower learns of a new
	// text only at its next request.
	MaxFollowers = 50_000
	// forgetAfter is how long a source remembers a follower's request.
	forgetAfter      = 3 * askInterval
	announceInterval = 5 * time.Second
	// textRate bounds the bytes of texts that a source sends in a second, so that a large fleet does
	// not fill its message memory.
	textRate = 4 << 20
)

// A Source decides what a router sends to the followers of its shared file. Path is the caller's
// means to reach one follower.
type Source[Path any] struct {
	version   Version
	sizeFor   func(Path) int // the size of a follower's message with the text
	followers map[string]*followerState[Path]
	waiting   []*followerState[Path] // for the text, oldest first
	paidUntil time.Time              // the time by which textRate allows the texts that were sent
	sweepAt   time.Time              // when followers is next searched for those to forget or to notify
}

// A followerState is what a source knows of one follower.
type followerState[Path any] struct {
	path     Path
	askedAt  time.Time
	answered Version // in the answer to its last request
	sent     Version // the last text that it was sent, at sentAt
	sentAt   time.Time
	waits    bool // it is in Source.waiting
}

// An Answer is a message that is due.
type Answer[Path any] struct {
	To                     Path
	WithText, Announcement bool
}

// Publish sets the text that the source offers.
func (s *Source[Path]) Publish(v Version, sizeFor func(Path) int) {
	if s.sizeFor = sizeFor; v != s.version {
		s.version, s.sweepAt = v, time.Time{}
	}
}

// Asked records a follower's request, and returns the answer, which has no text. A requested text
// follows in a result of [Source.Due].
func (s *Source[Path]) Asked(follower string, path Path, wantsText bool, now time.Time) Answer[Path] {
	f := s.followers[follower]
	if f == nil {
		f = &followerState[Path]{}
		s.remember(follower, f)
	}
	f.path, f.askedAt, f.answered = path, now, s.version
	isRepeated := f.sent == s.version && now.Sub(f.sentAt) < refetch.First/2
	if wantsText && !isRepeated && !f.waits && len(s.waiting) < MaxFollowers {
		f.waits, s.waiting = true, append(s.waiting, f)
	}
	return Answer[Path]{To: path}
}

// Followers returns the keys of the followers that have asked recently.
func (s *Source[Path]) Followers() []string { return slices.Collect(maps.Keys(s.followers)) }

func (s *Source[Path]) remember(follower string, f *followerState[Path]) {
	if s.followers == nil {
		s.followers = map[string]*followerState[Path]{}
	}
	for other := range s.followers {
		if len(s.followers) < MaxFollowers {
			break
		}
		delete(s.followers, other)
	}
	s.followers[follower] = f
}

// Due returns the texts and announcements to send now.
func (s *Source[Path]) Due(now time.Time) (due []Answer[Path]) {
	if s.paidUntil.Before(now) {
		s.paidUntil = now
	}
	for len(s.waiting) > 0 && s.paidUntil.Before(now.Add(time.Second)) {
		f := s.waiting[0]
		f.waits, f.sent, f.sentAt, s.waiting = false, s.version, now, s.waiting[1:]
		s.paidUntil = s.paidUntil.Add(time.Duration(s.sizeFor(f.path)) * time.Second / textRate)
		due = append(due, Answer[Path]{To: f.path, WithText: true})
	}
	if now.Before(s.sweepAt) {
		return due
	}
	s.sweepAt = now.Add(announceInterval)
	for follower, f := range s.followers {
		if now.Sub(f.askedAt) > forgetAfter {
			delete(s.followers, follower)
		} else if f.answered != s.version {
			due = append(due, Answer[Path]{To: f.path, Announcement: true})
		}
	}
	return due
}
