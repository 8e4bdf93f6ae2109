package server

import (
	"crypto/tls"
	"os"
	"sync"

	"qdrouter/config"
	"qdrouter/logging"
	"qdrouter/management"
	"qdrouter/router"
	"qdrouter/tracing"
)

// A tracer exports the router's spans. The zero value exports none.
type tracer struct {
	mu            sync.Mutex
	exporter      *tracing.Exporter // nil if tracing is off
	routerTracing *router.Tracing   // the router's side, which counts the spans that it could not record
	retiring      sync.WaitGroup    // counts the replaced exporters that are still flushing
}

// SetTracing starts exporting spans as e specifies, or stops if e is nil.
func (s *Server) SetTracing(e *config.Entity) error {
	s.tracer.mu.Lock()
	defer s.tracer.mu.Unlock()
	var exporter *tracing.Exporter
	var t *router.Tracing
	if e != nil {
		o := tracing.Options{
			Endpoint: e.Str("endpoint"), Router: s.cfg.Router().Str("id"), Version: s.opts.Version, Environ: os.Getenv,
			Previous: s.tracer.exporter,
			Note: func(err error) {
				if err != nil {
					s.logf(logging.Router, logging.Warning, "Cannot export spans to the collector: %v", err)
				} else {
					s.logf(logging.Router, logging.Info, "Span export to the collector has recovered")
				}
			},
		}
		if profile := s.profiles.resolver(e.Str("sslProfile")); profile != nil {
			o.TLS = func(host string) (*tls.Config, error) { return profile().Client(host, true) }
		}
		var err error
		if exporter, err = tracing.New(o); err != nil {
			return err
		}
		t = &router.Tracing{Share: float64(e.Int("share")) / 100, Done: exporter.Take}
		s.logf(logging.Router, logging.Info, "Exporting the spans of traced messages to %s", exporter.Status().Endpoint)
	}
	s.router.SetTracing(t)
	s.tracer.retireExporter()
	s.tracer.exporter, s.tracer.routerTracing = exporter, t
	return nil
}

// Tracing returns the counters of the span exporter, or the zero value if tracing is off.
func (s *Server) Tracing() management.TracingStatus {
	s.tracer.mu.Lock()
	defer s.tracer.mu.Unlock()
	if s.tracer.exporter == nil {
		return management.TracingStatus{}
	}
	is := s.tracer.exporter.Status()
	return management.TracingStatus{Endpoint: is.Endpoint, Spans: is.Sent, Dropped: is.Dropped + s.tracer.routerTracing.Missed.Load(), LastError: is.LastError}
}

// retireExporter flushes and closes the current exporter in the background.
func (t *tracer) retireExporter() {
	if t.exporter != nil {
		t.retiring.Go(t.exporter.Close)
	}
}

// close stops exporting, and waits until all exporters have flushed their spans.
func (t *tracer) close() {
	t.mu.Lock()
	t.retireExporter()
	t.exporter = nil
	t.mu.Unlock()
	t.retiring.Wait()
}
