package server

import (
	"slices"
	"sync"
	"time"

	"qdrouter/internal/queuelink"
	"qdrouter/router"
)

// A reconnectWatch tells a broker that has just opened which routers may still be without a path to it (QUEUE 9.6).
type reconnectWatch struct {
	nodes func() []router.NodeInfo

	mu        sync.Mutex
	awaitsAll bool            // the broker's router has restarted, or paths may lead through a member that has fallen silent
	silent    []string        // the routers of such members
	met       map[string]bool // the routers that a member knew at its election

	processes  map[string]uint64 // of the routers that have been reachable
	grownAt    time.Time         // when processes last got a router, or the member was created
	refreshing bool
}

// watchAfterElection returns the watch for a member that has just become the leader.
func (s *Server) watchAfterElection(m *embeddedBroker, created time.Time) *reconnectWatch {
	w := &reconnectWatch{nodes: s.router.Nodes, met: map[string]bool{}}
	nodes := w.nodes()
	for _, n := range nodes {
		w.met[n.ID] = true
	}
	w.note(nodes)
	w.grownAt = created
	s.mu.Lock()
	member := m.cluster
	s.mu.Unlock()
	go func() { // it ends within a second, or with the member
		silent := member.UnresponsiveRouters()
		w.mu.Lock()
		defer w.mu.Unlock()
		w.silent, w.awaitsAll = silent, len(silent) > 0
	}()
	return w
}

// isReconnecting implements [broker.Options.Reconnecting]. It must not wait for the router, so it judges by the previous call's refresh.
func (w *reconnectWatch) isReconnecting(id string, process uint64, waited time.Duration) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.refreshing {
		w.refreshing = true
		go func() { w.note(w.nodes()) }()
	}
	switch {
	case waited >= queuelink.MaxReconnectGrace, w.processes[id] > process, slices.Contains(w.silent, id):
		return false
	case w.awaitsAll && waited < queuelink.ReconnectGrace:
		return true
	}
	return !w.met[id] && time.Since(w.grownAt) < queuelink.ReconnectGrace
}

// note records the routers that are reachable.
func (w *reconnectWatch) note(nodes []router.NodeInfo) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.refreshing = false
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
		w.processes[n.ID] = n.Process
	}
}
