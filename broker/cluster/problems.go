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

// peerErrors holds, by member id, why this member cannot talk to members that are running: a refusal or a TLS failure.
type peerErrors struct {
	mu       sync.Mutex
	byMember map[string]error
}

// recordPeerErrors keeps and logs the refusals and TLS failures among the errors of one round of status requests.
func (m *Member) recordPeerErrors(failures map[string]error) {
	maps.DeleteFunc(failures, func(_ string, err error) bool {
		return !errors.As(err, new(refusal)) && !errors.Is(err, ErrTLS)
	})
	for id, err := range failures {
		m.logThrottled("peer "+id+": "+err.Error(), "cannot connect to member %s: %v", id, err)
	}
	m.peerErrors.mu.Lock()
	defer m.peerErrors.mu.Unlock()
	m.peerErrors.byMember = failures
}

// reasonFor returns the error text for a member, or "".
func (p *peerErrors) reasonFor(id string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.byMember[id]; err != nil {
		return err.Error()
	}
	return ""
}

// addToStatus adds the errors to the status of a member that has no leader.
func (p *peerErrors) addToStatus(s *Status) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var reasons []string
	for _, id := range slices.Sorted(maps.Keys(p.byMember)) {
		if r, ok := errors.AsType[refusal](p.byMember[id]); ok && r.unlisted && s.State == Stalled {
			s.State, s.Why = Removed, r.why
			return
		}
		reasons = append(reasons, fmt.Sprintf("cannot connect to member %s: %v", id, p.byMember[id]))
	}
	s.Why = strings.Join(append([]string{s.Why}, reasons...), "; ")
}

// maxTopics limits the lines that a logThrottle lets through in a minute, because unauthenticated callers can choose topics.
const maxTopics = 64

// A logThrottle lets one log line a minute through for each topic.
type logThrottle struct {
	mu     sync.Mutex
	since  time.Time
	logged map[string]bool
}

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

// logThrottled logs a failure that repeats at every retry.
func (m *Member) logThrottled(topic, format string, args ...any) {
	if m.ctx.Err() == nil && m.logThrottle.allow(topic) {
		m.opt.Logf("member %s: %s", m.opt.Member, fmt.Sprintf(format, args...))
	}
}
