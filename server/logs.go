package server

import (
	"time"

	"qdrouter/config"
	"qdrouter/logging"
	"qdrouter/management"
	"qdrouter/router"
)

// routerLog adapts the log registry to router.Logger. Both packages number their levels identically.
type routerLog struct{ r *logging.Registry }

func (l routerLog) Enabled(module string, level router.Level) bool {
	return l.r.Enabled(module, logging.Level(level))
}

// Log logs an event, with the caller of the router's own log function as its source. The router logs frames only for connections
// that are being traced, so those lines are written at any level of the module (CFG G6).
func (l routerLog) Log(module string, level router.Level, text string) {
	m := l.r.Module(module)
	if module == logging.Protocol {
		m.Force(1, logging.Level(level), text) // the frame tracer calls Log directly
		return
	}
	m.Output(2, logging.Level(level), text)
}

// agentLog is the management agent's interface to the log.
type agentLog struct {
	routerLog
	router *router.Router
}

// Log logs an event of the agent. The source is found by skipping the agent's two log functions.
func (l agentLog) Log(module string, level router.Level, text string) {
	l.r.Module(module).Output(3, logging.Level(level), text)
}

// Audit logs the record of a change, which the rate limit never suppresses.
func (l agentLog) Audit(module string, level router.Level, text string) {
	l.r.Module(module).Audit(2, logging.Level(level), text)
}

// Configure changes a module's settings. Frame tracing follows the trace level of the PROTOCOL module (CFG G6).
func (l agentLog) Configure(module string, s management.LogSettings) error {
	if err := l.r.Configure(module, logging.Settings(s)); err != nil {
		return err
	}
	l.router.SetProtocolTrace(l.r.Enabled(logging.Protocol, logging.Trace))
	return nil
}

// Recent returns the newest limit entries, oldest first, or all retained entries if limit is not positive.
func (l agentLog) Recent(limit int) []management.LogEntry {
	var entries []management.LogEntry
	for _, e := range l.r.Recent(limit) {
		entries = append(entries, management.LogEntry{
			Module: e.Module, Level: e.Level.String(), Text: e.Text, File: e.File, Line: e.Line, Time: e.Time,
		})
	}
	return entries
}

// Flush waits until all queued lines are written, for at most the given time.
func (l agentLog) Flush(most time.Duration) { l.r.Flush(most) }

// Lost returns how many of the module's lines were dropped.
func (l agentLog) Lost(module string) uint64 { return l.r.Lost(module) }

// Counts returns the module's number of events at each level, logged or not. It returns nil if there is no such module.
func (l agentLog) Counts(module string) map[router.Level]uint64 {
	counts := l.r.Counts(module)
	if counts == nil {
		return nil
	}
	m := make(map[router.Level]uint64, len(counts))
	for level, n := range counts {
		m[router.Level(level)] = n
	}
	return m
}

// configureLogs sets the timestamp format and applies the log sections in file order, stopping at the first error (CFG A25, 9.1).
func (s *Server) configureLogs() error {
	rt := s.cfg.Router()
	s.logs.SetFormat(rt.Bool("timestampsInUTC"), rt.Str("timestampFormat"))
	for _, e := range s.cfg.Of("log") {
		err := s.logs.Configure(e.Str("module"), logging.Settings{
			Enable:           optionalAttr[string](e, "enable"),
			IncludeTimestamp: optionalAttr[bool](e, "includeTimestamp"),
			IncludeSource:    optionalAttr[bool](e, "includeSource"),
			OutputFile:       optionalAttr[string](e, "outputFile"),
		})
		if err != nil {
			return loadError(e.Problem("outputFile", "CError", err.Error()))
		}
	}
	return nil
}

// optionalAttr returns a pointer to the value of an attribute, or nil if it is not set.
func optionalAttr[T any](e *config.Entity, name string) *T {
	if v, ok := e.Attrs[name].(T); ok {
		return &v
	}
	return nil
}
