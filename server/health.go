package server

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// stallLimit is how long the management agent or a broker may make no progress before /healthz fails.
const stallLimit = 30 * time.Second

// stallGrace is the delay before a stall is confirmed by a second check. After the process was suspended, or a broker has loaded
// its store, the last progress is old although the component works.
const stallGrace = time.Second

// checkStalled returns an error if the management agent or a broker has made no progress for stallLimit. Before it does, it sleeps
// for stallGrace and checks again.
func (s *Server) checkStalled() error {
	if s.stalledFor(stallLimit) == nil {
		return nil
	}
	time.Sleep(stallGrace)
	return s.stalledFor(stallLimit)
}

// stalledFor returns the joined errors of the management agent and the brokers that have made no progress for longer than limit, or
// nil.
func (s *Server) stalledFor(limit time.Duration) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	errs := []error{s.agent.Stalled(limit)}
	for _, m := range s.brokers {
		errs = append(errs, m.Stalled(limit))
	}
	return errors.Join(errs...)
}

// notReadyReasons lists why the router is not ready for clients: it is starting, joining or draining, a required connector or a broker is
// not connected, or it is an edge router without a working uplink.
func (s *Server) notReadyReasons() (missing []string) {
	select {
	case <-s.ready:
	default:
		missing = append(missing, "the router is starting")
	}
	if s.shared.hold.active() {
		missing = append(missing, errNoSharedText.Error())
	}
	if s.router.AwaitsDirectory() {
		missing = append(missing, "the router is waiting for other routers to report their queues and topics")
	}
	if s.drain.started.Load() {
		missing = append(missing, errDraining.Error())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	uplinks, up := 0, 0
	for c := range s.connectors.All() {
		if c.uplink {
			uplinks++
			if c.connected() {
				up++
			}
		}
		if c.required && !c.established() {
			missing = append(missing, fmt.Sprintf("connector %s is not connected", c.name))
		}
	}
	for _, m := range s.brokers {
		if why := m.notReady(); why != "" {
			missing = append(missing, why)
		}
	}
	if uplinks > 0 && up == 0 {
		missing = append(missing, cmp.Or(s.router.RefusedAsDuplicate(), "no connector of role edge is connected"))
	} else if why := s.router.CutOff(); uplinks > 0 && why != "" {
		missing = append(missing, why)
	}
	return missing
}
