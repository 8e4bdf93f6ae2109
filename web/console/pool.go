package console

import (
	"context"
	"net"
	"sync"

	"qdrouter/internal/access"
)

// An observerPool gives all sessions with the same management scope one observer, which polls only within that scope.
type observerPool struct {
	self    string
	connect func(context.Context) (net.Conn, error)

	mu      sync.Mutex
	byScope map[access.Permissions]*sharedObserver
}

type sharedObserver struct {
	*observer
	sessions int
}

// join returns the observer for a user. The observer stops when all its sessions have called leave.
func (s *observerPool) join(may access.Permissions) (o *observer, leave func()) {
	scope := access.Permissions{Scope: may.Scope}
	if may.Confined() {
		scope.Space = may.Space
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	shared := s.byScope[scope]
	if shared == nil {
		shared = &sharedObserver{observer: newObserver(s.self, scope, s.connect)}
		s.byScope[scope] = shared
	}
	shared.sessions++
	return shared.observer, func() {
		s.mu.Lock()
		shared.sessions--
		last := shared.sessions == 0
		if last {
			delete(s.byScope, scope)
		}
		s.mu.Unlock()
		if last {
			shared.close()
		}
	}
}
