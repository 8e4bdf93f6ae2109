package web

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"golang.org/x/sync/singleflight"

	"qdrouter/router"
)

// coreLimit is how long the core may take to answer (WEB 2.1).
const coreLimit = 5 * time.Second

// A Monitor tells of one router whether it lives, whether it is ready, and what it has done.
type Monitor struct {
	Samples func() []Sample // what else there is to tell; nil = nothing. It is set before the first request.
	// Stalled says which other part of the router is stuck, nil if none is. It may be nil, and is set before the first request.
	Stalled func() error

	router    *router.Router
	missing   func() []string
	metrics   http.Handler
	scrapes   scrapes
	limit     time.Duration // coreLimit but in tests
	turn      chan struct{} // holds a token while a connection's octets are parsed
	addresses addressBook
	asked     singleflight.Group // however many ask, the core has one question at a time, of each kind
}

// NewMonitor makes a monitor. missing says what the router still lacks to be of use to clients, a line each.
func NewMonitor(r *router.Router, missing func() []string) *Monitor {
	m := &Monitor{router: r, missing: missing, limit: coreLimit, turn: make(chan struct{}, 1)}
	m.metrics = m.newMetrics(true)
	return m
}

var errCore = errors.New("the router's core is not responding")

// ask waits until the core has answered, and then f.
func ask[T any](m *Monitor, question string, f func() T) (answer T, err error) {
	answered := m.asked.DoChan(question, func() (any, error) {
		m.router.InCore(func(*router.Core) {})
		return f(), nil
	})
	limit := time.NewTimer(m.limit)
	defer limit.Stop()
	select {
	case a := <-answered:
		return a.Val.(T), nil
	case <-limit.C:
		return answer, errCore
	}
}

// alive returns why the core, or another part of the router, is stuck.
func (m *Monitor) alive() error {
	type verdict struct{ stalled error }
	v, err := ask(m, "alive", func() (v verdict) {
		if m.Stalled != nil {
			v.stalled = m.Stalled()
		}
		return v
	})
	return cmp.Or(err, v.stalled)
}

// healthz says whether the router works, and nothing of its neighbours: who does not get an OK will start it anew.
func (m *Monitor) healthz(w http.ResponseWriter, _ *http.Request) {
	if err := m.alive(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	sayOK(w)
}

// readyz says whether clients should be sent here.
func (m *Monitor) readyz(w http.ResponseWriter, _ *http.Request) {
	missing := m.missing()
	if err := m.alive(); err != nil {
		missing = append(missing, err.Error())
	}
	if len(missing) > 0 {
		http.Error(w, "not ready\n"+strings.Join(missing, "\n"), http.StatusServiceUnavailable)
		return
	}
	sayOK(w)
}

func sayOK(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "text/plain")
	fmt.Fprintln(w, "OK")
}
