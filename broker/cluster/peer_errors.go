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
)

// ErrTLS matches failures of TLS between members. Options.Dial wraps it when its own TLS settings
// are unusable.
var ErrTLS = errors.New("TLS failure")

// asTLSError marks an error of a handshake or of the first read as a TLS failure, unless the
// network caused it. In TLS 1.3 a client learns only at its first read that its certificate was
// rejected.
func asTLSError(err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		return fmt.Errorf("%w: the peer rejected this member's certificate or TLS settings: %w", ErrTLS, op.Err)
	}
	if _, network := errors.AsType[net.Error](err); network || isDisconnect(err) || errors.Is(err, context.Canceled) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrTLS, err)
}

// peerErrors holds, by member id, why this member cannot talk to members that are running: a
// refusal or a TLS failure.
type peerErrors struct {
	mu       sync.Mutex
	byMember map[string]error
}

// recordPeerErrors replaces m.peerErrors with the refusals and TLS failures of one round of status
// requests, and logs them. It keeps failures, which is keyed by member id, and deletes the other
// errors from it.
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

// isUnlisted reports whether a member of a working cluster has refused this one as unknown.
func (p *peerErrors) isUnlisted() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, err := range p.byMember {
		if refused, ok := errors.AsType[refusal](err); ok && refused.unlisted {
			return true
		}
	}
	return false
}

// findRemoval looks among the recorded refusals for evidence that this member was removed from the
// cluster. Only a voter's refusal has a commit index, and counts.
func (p *peerErrors) findRemoval() (r removal, found bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, err := range p.byMember {
		if refused, ok := errors.AsType[refusal](err); ok && refused.committed > r.committed {
			r = removal{refused.why, refused.committed}
		}
	}
	return r, r.committed > 0
}

// addToStatus appends the errors to s.Why, for a member that has no leader. If s is Stalled and a
// peer does not list this member, it sets s to Removed instead, with that peer's reason.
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
