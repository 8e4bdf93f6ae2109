package transport

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"qdrouter/amqp"
)

// A Quiet rate-limits a repeated log line. The zero value is ready to use; it is not safe for concurrent use.
type Quiet struct {
	next    time.Time
	skipped int
}

// Speak reports whether the line may be logged now, given a minimum interval of every. If so, it starts a new interval; otherwise
// it counts the line as suppressed. more is a suffix for the line with the number suppressed since the last one, or "" if there
// were none.
func (q *Quiet) Speak(now time.Time, every time.Duration) (more string, ok bool) {
	if now.Before(q.next) {
		q.skipped++
		return "", false
	}
	if q.skipped > 0 {
		more = fmt.Sprintf(" (and %d more since the last such line)", q.skipped)
	}
	*q = Quiet{next: now.Add(every)}
	return more, true
}

// handshakeLogInterval is the minimum interval between log lines about one kind of failed handshake. Any host that can reach the
// port can cause these failures at any rate.
const handshakeLogInterval = time.Minute

// maxFailureKinds bounds the kinds of failure that are limited separately. In practice there are fewer.
const maxFailureKinds = 64

// A failureLogLimiter rate-limits the log lines for each kind of failure.
type failureLogLimiter struct {
	mu    sync.Mutex
	kinds map[string]*Quiet
}

// allow is [Quiet.Speak] for the kind of err, with handshakeLogInterval. Once there are maxFailureKinds kinds, all errors share one
// limit.
func (s *failureLogLimiter) allow(err error, now time.Time) (more string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	kind := failureKind(err)
	if len(s.kinds) >= maxFailureKinds {
		kind = ""
	}
	q := s.kinds[kind]
	if q == nil {
		if s.kinds == nil {
			s.kinds = map[string]*Quiet{}
		}
		q = new(Quiet)
		s.kinds[kind] = q
	}
	return q.Speak(now, handshakeLogInterval)
}

// failureKind returns the condition of err, if it has one, and the first two words of its text. The peer cannot choose those words,
// so the number of kinds is small.
func failureKind(err error) string {
	condition, text := "", err.Error()
	if e, ok := errors.AsType[*amqp.Error](err); ok {
		condition, text = string(e.Condition)+" ", strings.TrimPrefix(e.Description, sslFailure)
	}
	words := strings.SplitN(text, " ", 3)
	return condition + strings.Join(words[:min(len(words), 2)], " ")
}
