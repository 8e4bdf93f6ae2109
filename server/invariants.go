package server

import (
	"errors"
	"fmt"

	"qdrouter/broker"
)

// CheckInvariants returns the broken invariants of the router and its brokers, or nil. It is for tests: its cost grows with the
// number of links and messages.
func (s *Server) CheckInvariants() error {
	brokers := map[string]*broker.Broker{}
	s.mu.Lock()
	for name, m := range s.brokers {
		brokers[name] = m.Broker
	}
	s.mu.Unlock()
	errs := []error{s.router.CheckInvariants()}
	for name, b := range brokers {
		if err := b.CheckInvariants(); err != nil {
			errs = append(errs, fmt.Errorf("broker %s: %w", name, err))
		}
	}
	return errors.Join(errs...)
}
