package server

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"qdrouter/broker/cluster"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/directory"
	"qdrouter/internal/timing"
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

// startJoin makes new clients wait while the router learns the queues and topics of its network. It
// must precede keepState.
func (s *Server) startJoin(connectors []*connector, hasBroker bool) {
	wait := time.Duration(s.cfg.Router().Int(attrJoinWait)) * time.Second
	for _, c := range s.cfg.Of("brokerCluster") {
		s.learnClusterNames(c.Str("broker"), cmp.Or(wait, timing.JoinLimit))
	}
	s.holdLinks()
	if s.mode() == router.Standalone {
		return
	}
	toRouters := routerAddresses(connectors)
	if len(toRouters) > 0 && (hasBroker || s.cfg.SharedConfiguration() != nil) {
		s.state.keepsEmpty = true
		s.router.AwaitNetwork(toRouters)
	}
	s.router.StartJoin(toRouters, hasBroker, wait)
	if slices.ContainsFunc(s.cfg.Of("listener"), func(l *config.Entity) bool { return l.Str("role") == "inter-router" || l.Str("role") == "edge" }) {
		s.router.ExpectNeighbours()
		if s.cfg.Router().Has(attrStateDir) {
			s.router.ExpectQueues()
		}
	}
}

// routerAddresses returns the host and port of each connector to another router.
func routerAddresses(connectors []*connector) (addresses []string) {
	for _, c := range connectors {
		if c.toRouter {
			addresses = append(addresses, c.hostPort)
		}
	}
	return addresses
}

// reviewJoin tells a new router, after a reload, for which connectors it waits.
func (s *Server) reviewJoin() {
	s.mu.Lock()
	toRouters := routerAddresses(slices.Collect(s.connectors.All()))
	s.mu.Unlock()
	s.router.SetRouterConnectors(toRouters)
}

// learnClusterNames gives the router the names in a member's store. If that is empty, receivers wait for up to limit. What its neighbours
// lack proves nothing, because they may have empty disks too (QUEUE 2.11).
func (s *Server) learnClusterNames(broker string, limit time.Duration) {
	switch m := s.Cluster(broker); {
	case m == nil:
	case m.HasRole(func(queue.Role) bool { return true }): // the store has any queue
		s.agent.FollowStore(broker)
	default:
		release := s.router.HoldReceivers()
		s.connecting.Go(func() { s.awaitClusterNames(m, broker, limit, release) })
	}
}

// awaitClusterNames calls release when the router has the leader's list, the member has caught up, or limit has passed.
func (s *Server) awaitClusterNames(m *cluster.Member, broker string, limit time.Duration, release func(known bool)) {
	for end := time.Now().Add(limit); time.Now().Before(end); {
		self := m.Status()
		_, listed := s.router.FindBroker(directory.ClusterID(self.Cluster))
		if self.State == cluster.Ready || (self.Cluster != "" && listed) {
			s.agent.FollowStore(broker)
			release(true)
			return
		}
		select {
		case <-s.quit:
			return
		case <-time.After(100 * time.Millisecond):
		}
	}
	release(false)
}
