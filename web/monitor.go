package web

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/sync/singleflight"

	"qdrouter/router"
)

// coreTimeout is how long the core may take to respond (WEB 2.1).
const coreTimeout = 5 * time.Second

// A Monitor reports the liveness, readiness and metrics of one router.
type Monitor struct {
	Samples func() []Sample // returns additional metrics; optional, and set before the first request
	// Stalled returns an error if a part of the router other than the core is stuck. It is optional, and set before the first
	// request.
	Stalled func() error
	// Fleet is set before the first request.
	Fleet Fleet

	router    *router.Router
	missing   func() []string
	named     prometheus.Gatherer // the metrics with names
	metrics   http.Handler        // serves /metrics with names
	totals    http.Handler        // serves it without
	scrapes   scrapeLimiter
	timeout   time.Duration // coreTimeout, except in tests
	parseSlot chan struct{} // semaphore, held while one connection's request header is parsed
	addresses addressBook
	queries   singleflight.Group // merges concurrent queries of the same kind to the core
}

// NewMonitor returns a monitor. missing lists the reasons why the router is not ready for clients, one per line.
func NewMonitor(r *router.Router, missing func() []string) *Monitor {
	m := &Monitor{router: r, missing: missing, timeout: coreTimeout, parseSlot: make(chan struct{}, 1)}
	m.named = m.newGatherer(true)
	m.metrics = m.scrapes.wrap(promhttp.HandlerFor(m.named, promhttp.HandlerOpts{}))
	m.totals = m.scrapes.wrap(promhttp.HandlerFor(m.newGatherer(false), promhttp.HandlerOpts{}))
	return m
}

var errCoreTimeout = errors.New("the router's core is not responding")

// queryCore waits for a round trip through the core and then returns the result of f. Concurrent calls with the same question share
// one result.
func queryCore[T any](m *Monitor, question string, f func() T) (answer T, err error) {
	answered := m.queries.DoChan(question, func() (any, error) {
		m.router.InCore(func(*router.Core) {})
		return f(), nil
	})
	limit := time.NewTimer(m.timeout)
	defer limit.Stop()
	select {
	case a := <-answered:
		return a.Val.(T), nil
	case <-limit.C:
		return answer, errCoreTimeout
	}
}

// checkAlive returns an error if the core, or another part of the router, is stuck.
func (m *Monitor) checkAlive() error {
	type verdict struct{ stalled error }
	v, err := queryCore(m, "alive", func() (v verdict) {
		if m.Stalled != nil {
			v.stalled = m.Stalled()
		}
		return v
	})
	return cmp.Or(err, v.stalled)
}

// healthz is the liveness check. It ignores neighbouring routers, because a supervisor restarts a router that fails it.
func (m *Monitor) healthz(w http.ResponseWriter, _ *http.Request) {
	if err := m.checkAlive(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	writeOK(w)
}

// readyz is the readiness check: it reports whether clients should be sent to this router.
func (m *Monitor) readyz(w http.ResponseWriter, _ *http.Request) {
	missing := m.missing()
	if err := m.checkAlive(); err != nil {
		missing = append(missing, err.Error())
	}
	if len(missing) > 0 {
		http.Error(w, "not ready\n"+strings.Join(missing, "\n"), http.StatusServiceUnavailable)
		return
	}
	writeOK(w)
}

func writeOK(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "text/plain")
	fmt.Fprintln(w, "OK")
}
