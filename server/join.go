package server

import (
	"fmt"
	"slices"
	"time"

	"qdrouter/config"
	"qdrouter/router"
)

const (
	attrJoinWait       = "joinWaitSeconds"
	maxJoinWaitSeconds = 3600
)

// joinProblems returns the errors in the setting joinWaitSeconds.
func joinProblems(cfg *config.Config) []*config.Problem {
	rt := cfg.Router()
	var text string
	switch seconds := rt.Int(attrJoinWait); {
	case !rt.Has(attrJoinWait):
		return nil
	case seconds < 1 || seconds > maxJoinWaitSeconds:
		text = fmt.Sprintf("%s must be 1 to %d, not %d", attrJoinWait, maxJoinWaitSeconds, seconds)
	case router.Mode(rt.Str("mode")) == router.Standalone:
		text = attrJoinWait + " needs mode interior or edge: a standalone router has no network to join"
	default:
		return nil
	}
	return []*config.Problem{rt.Problem(attrJoinWait, "ValidationError", text)}
}

// startJoin makes new clients wait while the router learns the queues and topics of its network.
func (s *Server) startJoin(connectors []*connector, hasBroker bool) {
	if s.mode() == router.Standalone {
		return
	}
	var toRouters []string
	for _, c := range connectors {
		if c.toRouter {
			toRouters = append(toRouters, c.hostPort)
		}
	}
	s.router.StartJoin(toRouters, hasBroker, time.Duration(s.cfg.Router().Int(attrJoinWait))*time.Second)
	if slices.ContainsFunc(s.cfg.Of("listener"), func(l *config.Entity) bool { return l.Str("role") == "inter-router" || l.Str("role") == "edge" }) {
		s.router.ExpectNeighbours()
		if s.cfg.Router().Has(attrStateDir) {
			s.router.ExpectQueues()
		}
	}
}
