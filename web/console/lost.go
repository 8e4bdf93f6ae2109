package console

import (
	"maps"
	"net/http"
	"slices"
	"time"

	"qdrouter/internal/access"
)

const (
	maxLost     = 100 // lost routers that are remembered; the oldest are forgotten first
	lostTimeout = 24 * time.Hour

	// discoveryRounds is the number of polling rounds that an observer needs to find an edge router from another one.
	discoveryRounds = 4
)

// A lastSeen is what an observer remembers of a router, so that it can show the router after it has left the network.
type lastSeen struct {
	mode       string
	neighbours []string
	at         time.Time
	lost       bool
	storage
}

// A routerMemory holds the routers that an observer has seen, by ID. It outlives pauses in polling.
type routerMemory map[string]*lastSeen

// update records the routers that are present, and returns the lost ones. While discovery is incomplete, a missing router may only
// not have been found yet, so it does not become lost.
func (m routerMemory) update(present map[string]*polledRouter, complete bool, now time.Time) map[string]*lastSeen {
	for id, r := range present {
		switch {
		case !r.polledAt.IsZero():
			neighbours := r.neighbours
			if r.uplink != "" {
				neighbours = []string{r.uplink}
			}
			m[id] = &lastSeen{mode: r.state.Mode, neighbours: neighbours, at: r.polledAt, storage: r.storage}
		case m[id] != nil:
			m[id].lost = false
		}
	}
	lost := map[string]*lastSeen{}
	for id, r := range m {
		if present[id] == nil && (r.lost || complete) {
			r.lost, lost[id] = true, r
		}
	}
	newestFirst := slices.SortedFunc(maps.Keys(lost), func(a, b string) int { return lost[b].at.Compare(lost[a].at) })
	for i, id := range newestFirst {
		if i >= maxLost || now.Sub(lost[id].at) > lostTimeout {
			delete(lost, id)
			delete(m, id)
		}
	}
	return lost
}

// discovered reports whether the observer has had the chance to find every router. The caller holds o.mu.
func (o *observer) discovered() bool {
	for _, r := range o.routers {
		pending := o.scope.Scope == access.Network && slices.ContainsFunc(r.edges, func(edge string) bool { return o.routers[edge] == nil })
		if pending || (r.polls == 0 && r.pollError == "" && !r.unreachable) {
			return false
		}
	}
	return o.rounds >= discoveryRounds
}

func (n *network) addLost(lost map[string]*lastSeen, now time.Time) {
	for _, id := range sortedKeys(lost) {
		r := lost[id]
		n.Lost = append(n.Lost, lostRow{ID: id, Mode: r.mode, Neighbours: r.neighbours, Age: int64(now.Sub(r.at).Seconds())})
	}
}

// forget stops showing a lost router, to all viewers with the same scope.
func (c *Console) forget(w http.ResponseWriter, r *http.Request, one *session) {
	var q struct{ Router string }
	if !readJSON(w, r, &q) {
		return
	}
	if !one.may.Change {
		writeError(w, http.StatusForbidden, readOnlyRefusal)
		return
	}
	if !one.observer.forget(q.Router) {
		writeError(w, http.StatusNotFound, "router "+q.Router+" is not lost")
		return
	}
	writeJSON(w, struct{}{})
}

func (o *observer) forget(id string) (wasLost bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if r := o.seen[id]; r == nil || !r.lost {
		return false
	}
	delete(o.seen, id)
	o.changed = true
	return true
}
