package server

import (
	"errors"
	"time"
)

// stallLimit is how long the management agent or a broker may make no progress before /healthz fails.
const stallLimit = 30 * time.Second

// stallGrace is the delay before a stall is confirmed by a second check. After the process was suspended, or a broker has loaded
// its store, the last progress is old although the component works.
const stallGrace = time.Second

// checkStalled returns an error if the management agent or a broker is stuck.
func (s *Server) checkStalled() error {
	if s.stalledFor(stallLimit) == nil {
		return nil
	}
	time.Sleep(stallGrace)
	return s.stalledFor(stallLimit)
}

func (s *Server) stalledFor(limit time.Duration) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	errs := []error{s.agent.Stalled(limit)}
	for _, m := range s.brokers {
		errs = append(errs, m.Stalled(limit))
	}
	return errors.Join(errs...)
}
