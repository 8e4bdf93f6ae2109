package server

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"qdrouter/internal/timing"
	"qdrouter/router"
)

// A reconnectWatch tells a broker that has just opened which routers may still be without a path to it (QUEUE 9.6).
type reconnectWatch struct {
	nodes    func() []router.NodeInfo
	draining func() bool // edge routers cannot connect then
	created  time.Time   // of a cluster's member

	mu        sync.Mutex
	awaitsAll bool            // the broker's router has restarted, or paths may lead through a member that has fallen silent
	silent    []string        // the routers of such members
	ended     []string        // the routers of members whose processes are gone
	met       map[string]bool // the routers that a member knew at its election
	members   []string        // the routers of the other members

	reachable   map[string]bool
	processes   map[string]uint64 // of the routers that have been reachable
	grownAt     time.Time         // when processes last got a router, or the member was created
	refreshing  bool
	refreshedAt time.Time
}

// watchAfterElection returns the watch for a member that has just become the leader.
func (s *Server) watchAfterElection(m *embeddedBroker, created time.Time) *reconnectWatch {
	w := &reconnectWatch{nodes: s.router.Nodes, draining: s.drain.started.Load, created: created, met: map[string]bool{}}
	nodes := w.nodes()
	for _, n := range nodes {
		w.met[n.ID] = true
	}
	w.note(nodes)
	w.grownAt = created
	s.mu.Lock()
	member := m.cluster
	s.mu.Unlock()
	brief, cancel := context.WithTimeout(context.Background(), refusalWait)
	defer cancel()
	for _, other := range member.Others() {
		w.members = append(w.members, other.Router)
		reachable := w.reachable[other.Router]
		done := make(chan struct{})
		go func() {
			defer close(done)
			w.noteProbe(other.Router, reachable, member.Probe(other.Address))
		}()
		if !reachable {
			select {
			case <-done:
			case <-brief.Done():
			}
		}
	}
	return w
}

// refusalWait is how long a new leader delays its broker to learn that an unreachable member has ended. It then need not wait for that
// router's consumers at all.
const refusalWait = 50 * time.Millisecond

// noteProbe records the result of a call to the member at a router.
func (w *reconnectWatch) noteProbe(id string, reachable bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if failure, ok := errors.AsType[net.Error](err); ok && failure.Timeout() {
		w.silent, w.awaitsAll = append(w.silent, id), true
	} else if errors.Is(err, syscall.ECONNREFUSED) && !reachable {
		w.ended = append(w.ended, id)
	}
}

// minRefreshInterval keeps a broker that asks about many consumers in a row from having the routers listed for each.
const minRefreshInterval = 20 * time.Millisecond

// isReconnecting implements [broker.Options.Reconnecting]. It must not wait for the router, so it judges by the previous call's refresh.
func (w *reconnectWatch) isReconnecting(id string, process uint64, waited time.Duration) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.refreshing && time.Since(w.refreshedAt) >= minRefreshInterval {
		w.refreshing, w.refreshedAt = true, time.Now()
		go func() { w.note(w.nodes()) }()
	}
	switch {
	case w.processes[id] > process, slices.Contains(w.ended, id):
		return false
	case waited < timing.ConsumerGrace:
		return true
	case waited >= timing.MaxReconnectGrace, slices.Contains(w.silent, id):
		return false
	case waited < timing.ReconnectGrace && (w.awaitsAll || w.mayHavePath(id)):
		return true
	case time.Since(w.created) < timing.ReconnectGrace: // it may have been known only through the former leader's router
		return true
	}
	return !w.met[id] && (time.Since(w.grownAt) < timing.ReconnectGrace || w.draining())
}

// mayHavePath reports whether nothing shows a router to be cut off, so that it may only be late in noticing a silent path. Routing does not
// show edge routers, whose only uplink may have ended with a member's router.
func (w *reconnectWatch) mayHavePath(id string) bool {
	if w.met[id] {
		return w.reachable[id]
	}
	return !slices.ContainsFunc(w.members, func(member string) bool { return !w.reachable[member] })
}

// note records the routers that are reachable.
func (w *reconnectWatch) note(nodes []router.NodeInfo) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.refreshing, w.reachable = false, map[string]bool{}
	if w.processes == nil {
		w.processes = map[string]uint64{}
	}
	for _, n := range nodes {
		if n.Cost < 0 {
			continue
		}
		if _, known := w.processes[n.ID]; !known {
			w.grownAt = time.Now()
		}
		w.processes[n.ID], w.reachable[n.ID] = n.Process, true
	}
}
