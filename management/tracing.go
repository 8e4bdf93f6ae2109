package management

// setTracing applies the entity's configuration to the server's tracing.
func setTracing(a *Agent, e *entity) error { return a.server.SetTracing(e.config) }

func stopTracing(a *Agent, _ *entity) error { return a.server.SetTracing(nil) }

// refreshTracing adds to attrs the exporter's counters, its last error and its effective endpoint, which may come from the
// environment.
func refreshTracing(a *Agent, _ *entity, attrs map[string]any) {
	s := a.server.Tracing()
	attrs["endpoint"], attrs["spans"], attrs["droppedSpans"], attrs["lastError"] = s.Endpoint, s.Spans, s.Dropped, orNull(s.LastError)
}
