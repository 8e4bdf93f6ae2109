package transport

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"qdrouter/amqp"
)

// A Quiet keeps a repeated log line down to one in a while.
type Quiet struct {
	next    time.Time
	skipped int
}

// Speak says whether the line may be written now, and what to put behind it: how many were skipped since the
// last one.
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

// strangerSaid is the pause between log lines of one kind about connections that never opened: anybody who reaches
// the port can cause them, as fast as he likes.
const strangerSaid = time.Minute

// mostKinds is how many kinds are told apart. There are fewer.
const mostKinds = 64

// strangers has a Quiet for each kind of failure.
type strangers struct {
	mu    sync.Mutex
	kinds map[string]*Quiet
}

func (s *strangers) speak(err error, now time.Time) (more string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	kind := kindOf(err)
	if len(s.kinds) >= mostKinds {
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
	return q.Speak(now, strangerSaid)
}

// kindOf is a failure's condition, if it has one, and the two words that its text begins with. Those are ours, not the
// peer's, so there are few.
func kindOf(err error) string {
	condition, text := "", err.Error()
	var e *amqp.Error
	if errors.As(err, &e) {
		condition, text = string(e.Condition)+" ", strings.TrimPrefix(e.Description, sslFailure)
	}
	words := strings.SplitN(text, " ", 3)
	return condition + strings.Join(words[:min(len(words), 2)], " ")
}
