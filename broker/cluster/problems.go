package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"
)

// ErrTLS matches failures of TLS between members. Options.Dial wraps it when its own TLS settings are unusable.
var ErrTLS = errors.New("TLS failure")

// asTLSError marks an error of a handshake or of the first read as a TLS failure, unless the network caused it. In TLS 1.3 a client
// learns only at its first read that its certificate was rejected.
func asTLSError(err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		return fmt.Errorf("%w: the peer rejected this member's certificate or TLS settings: %w", ErrTLS, op.Err)
	}
	if _, network := errors.AsType[net.Error](err); network || isDisconnect(err) || errors.Is(err, context.Canceled) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrTLS, err)
}

// problems holds, by member id, why this member cannot talk to members that are running: a refusal or a TLS failure.
type problems struct {
	mu sync.Mutex
	of map[string]error
}

// noteProblems replaces the problems with those among the errors of one round of status requests, and logs them.
func (m *Member) noteProblems(failures map[string]error) {
	maps.DeleteFunc(failures, func(_ string, err error) bool {
		return !errors.As(err, new(refusal)) && !errors.Is(err, ErrTLS)
	})
	for id, err := range failures {
		m.logRarely("peer "+id+": "+err.Error(), "cannot connect to member %s: %v", id, err)
	}
	m.problems.mu.Lock()
	defer m.problems.mu.Unlock()
	m.problems.of = failures
}

// with returns the problem with a member, or "".
func (p *problems) with(id string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.of[id]; err != nil {
		return err.Error()
	}
	return ""
}

// explain adds the problems to the status of a member that has no leader.
func (p *problems) explain(s *Status) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var reasons []string
	for _, id := range slices.Sorted(maps.Keys(p.of)) {
		if r, ok := errors.AsType[refusal](p.of[id]); ok && r.unlisted && s.State == Stalled {
			s.State, s.Why = Removed, r.why
			return
		}
		reasons = append(reasons, fmt.Sprintf("cannot connect to member %s: %v", id, p.of[id]))
	}
	s.Why = strings.Join(append([]string{s.Why}, reasons...), "; ")
}

// maxTopics limits the lines that a throttle lets through in a minute, because strangers can choose topics.
const maxTopics = 64

// A throttle lets one log line a minute through for each topic.
type throttle struct {
	mu    sync.Mutex
	since time.Time
	said  map[string]bool
}

func (t *throttle) allow(topic string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now := time.Now(); now.Sub(t.since) > time.Minute {
		t.since, t.said = now, map[string]bool{}
	}
	if t.said[topic] || len(t.said) == maxTopics {
		return false
	}
	t.said[topic] = true
	return true
}

// logRarely logs a failure that repeats at every retry.
func (m *Member) logRarely(topic, format string, args ...any) {
	if m.ctx.Err() == nil && m.repeats.allow(topic) {
		m.opt.Logf("member %s: %s", m.opt.Member, fmt.Sprintf(format, args...))
	}
}
