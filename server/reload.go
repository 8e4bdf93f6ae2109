package server

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/logging"
	"qdrouter/router"
)

// maxListedChanges is the most changes that one log line names.
const maxListedChanges = 50

// Reload applies the differences between the current configuration and cfg (CFG A27). Settings that need a restart keep their
// values and are listed in one warning. If Reload returns an error, which may join several, nothing has changed. Changes that fail
// while they are applied are logged, not returned.
func (s *Server) Reload(cfg *config.Config) error {
	s.reloadMu.Lock()
	defer s.reloadMu.Unlock()
	if err := validateConfig(cfg); err != nil {
		return err
	}
	r, err := s.agent.Reload(cfg)
	if err != nil {
		return err
	}
	if !slices.Equal(cfg.Unimplemented, s.unimplemented) {
		s.warnUnimplemented(cfg.Unimplemented)
	}
	s.limiter.setLimit(connectionLimit(cfg))
	s.brokerLimit.Store(defaultBrokerLimit(cfg, availableMemory()))
	if size := messageMemory(cfg); s.router.SetMessageMemory(size) {
		r.Done = append(r.Done, "router messageMemory changed to "+formatKiB(uint64(size)>>10))
	}
	s.logConfigWarnings(cfg)
	done := "nothing to change"
	if len(r.Done) > 0 {
		done = joinTruncated(r.Done, ", ")
	} else if len(r.Left)+len(r.Pending)+len(r.Failed) > 0 {
		done = "no changes applied"
	}
	if len(r.Failed) > 0 {
		done += fmt.Sprintf("; %d failed", len(r.Failed))
	}
	s.logf(logging.Server, logging.Notice, "Configuration read again: %s", done)
	s.router.NoteEvent(router.Failure{What: router.ConfigurationRead, Reason: done})
	if len(r.Pending) > 0 {
		s.logf(logging.Server, logging.Notice, "In progress: %s", joinTruncated(r.Pending, "; "))
	}
	if len(r.Left) > 0 {
		s.logf(logging.Server, logging.Warning, "Not changed before a restart: %s", strings.Join(r.Left, ", "))
	}
	if len(r.Failed) > 0 {
		s.logf(logging.Server, logging.Error, "Not applied: %s", joinTruncated(r.Failed, "; "))
	}
	return nil
}

// joinTruncated joins the first maxListedChanges items and counts the rest.
func joinTruncated(items []string, separator string) string {
	if n := len(items) - maxListedChanges; n > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(items[:maxListedChanges], separator), n)
	}
	return strings.Join(items, separator)
}

// warnUnimplemented logs the configured settings that this version ignores, and remembers them so that Reload does not repeat the
// warning.
func (s *Server) warnUnimplemented(settings []string) {
	s.unimplemented = settings
	if len(settings) > 0 {
		s.logf(logging.Server, logging.Warning, "Accepted but without effect in this version: %s", strings.Join(settings, ", "))
	}
}

// logConfigWarnings logs the likely mistakes in a valid configuration's addresses, queues and policy.
func (s *Server) logConfigWarnings(cfg *config.Config) {
	for _, p := range cfg.Unreached() {
		s.logf(logging.RouterCore, logging.Warning, "%v", p)
	}
	for _, p := range slices.Concat(queueWarnings(cfg), clusterNetworkWarnings(cfg)) {
		s.logf(logging.Container, logging.Warning, "%v", p)
	}
	if s.opts.Network == nil { // a simulated network has its own host names
		for _, p := range loopbackWarnings(cfg, bindAddrs) {
			s.logf(logging.ConnMgr, logging.Warning, "%v", p)
		}
	}
	for _, p := range cfg.Unadmitted() {
		s.logf(logging.Policy, logging.Warning, "%v", p)
	}
}
