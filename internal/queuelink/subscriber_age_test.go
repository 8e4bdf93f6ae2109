package queuelink

import (
	"testing"
	"time"
)

// QUEUE 7.12: a client attached five seconds before its router's statement, which arrives a second later.
func TestAgeOfAnAttachDoesNotDependOnAWrongClock(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	for ahead, want := range map[time.Duration]time.Duration{0: 6 * time.Second, 2 * time.Hour: 5 * time.Second, -400 * 24 * time.Hour: 5 * time.Second} {
		stated := now.Add(ahead - time.Second)
		s := ParseSubscriber(Subscriber{Since: stated.Add(-5 * time.Second).UnixNano(), Now: stated.UnixNano()}.AddTo(nil))
		if got := s.AgeAt(now); got != want {
			t.Errorf("with a clock that is ahead by %v, the age is %v, want %v", ahead, got, want)
		}
	}
	if got := (Subscriber{Since: now.Add(-time.Hour).UnixNano()}).AgeAt(now); got != time.Hour {
		t.Errorf("without the router's time, the age is %v", got)
	}
}
