package console

import (
	"context"
	"errors"
	"fmt"
	"sync"
)

// maxSessionTaps limits the taps of one session. Each holds an HTTP connection, as does each tab's
// request for the next view, and a browser opens only six connections to a host.
const maxSessionTaps = 2

// tapSlots bounds the taps of a session, and ends them with it. The zero value has no taps.
type tapSlots struct {
	mu      sync.Mutex
	cancels map[context.Context]context.CancelFunc // of the running taps
	closed  bool
	running sync.WaitGroup
}

// begin takes a slot, which end releases. ctx ends with the request or the session.
func (s *tapSlots) begin(request context.Context) (ctx context.Context, end func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return nil, nil, errors.New("the session has ended")
	case len(s.cancels) == maxSessionTaps:
		return nil, nil, fmt.Errorf("a session may have %d taps at a time; stop one in another tab", maxSessionTaps)
	case s.cancels == nil:
		s.cancels = map[context.Context]context.CancelFunc{}
	}
	ctx, cancel := context.WithCancel(request)
	s.cancels[ctx] = cancel
	s.running.Add(1)
	return ctx, func() {
		cancel()
		s.mu.Lock()
		delete(s.cancels, ctx)
		s.mu.Unlock()
		s.running.Done()
	}, nil
}

// close ends the taps and waits for them.
func (s *tapSlots) close() {
	s.mu.Lock()
	s.closed = true
	for _, cancel := range s.cancels {
		cancel()
	}
	s.mu.Unlock()
	s.running.Wait()
}
