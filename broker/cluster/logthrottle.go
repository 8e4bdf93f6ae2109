package cluster

import (
	"fmt"
	"sync"
	"time"
)

// maxTopics limits the lines that a logThrottle lets through in a minute, because unauthenticated
// callers can choose topics.
const maxTopics = 64

// A logThrottle lets one log line a minute through for each topic.
type logThrottle struct {
	mu     sync.Mutex
	since  time.Time
	logged map[string]bool
}

// allow reports whether a line on topic may be logged now. If so, it blocks the topic for the rest
// of the current minute.
func (t *logThrottle) allow(topic string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now := time.Now(); now.Sub(t.since) > time.Minute {
		t.since, t.logged = now, map[string]bool{}
	}
	if t.logged[topic] || len(t.logged) == maxTopics {
		return false
	}
	t.logged[topic] = true
	return true
}

// logThrottled logs a line, unless topic was logged in the current minute or the member is closing.
// It is for failures that repeat at every retry.
func (m *Member) logThrottled(topic, format string, args ...any) {
	if m.ctx.Err() == nil && m.logThrottle.allow(topic) {
		m.opt.Logf("member %s: %s", m.opt.Member, fmt.Sprintf(format, args...))
	}
}
