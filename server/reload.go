package server

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/internal/base/sysmem"
	"qdrouter/internal/problem"
	"qdrouter/logging"
	"qdrouter/management"
	"qdrouter/router"
	"qdrouter/security"
)

// maxListedChanges is the most changes that one log line names.
const maxListedChanges = 50

// Reload applies the differences between the current configuration and cfg (CFG A27). Settings that need a restart keep their
// values and are listed in one warning. If Reload returns an error, which may join several, nothing has changed. Changes that fail
// while they are applied are logged and listed as problems, not returned.
func (s *Server) Reload(cfg *config.Config) error {
	_, err := s.ReloadFrom(func() (*config.Config, error) { return cfg, nil })
	return err
}

// A ReloadResult is what a reload has done.
type ReloadResult struct {
	management.Reload
	Warnings  []string // likely mistakes in the configuration
	Elsewhere []string // what a new shared text changes at the other routers that a source knows
}

// ReloadFrom is like Reload for the configuration that load returns, and also returns the result. An error of load refuses the reload.
func (s *Server) ReloadFrom(load func() (*config.Config, error)) (r ReloadResult, err error) {
	defer s.lockReload()()
	own, cfg, err := s.loadForReload(load)
	var elsewhere, warnings []string
	if err == nil {
		elsewhere, warnings, err = s.planForFollowers(cfg)
	}
	if err == nil {
		s.logSharedWarnings(own, cfg)
		r, err = s.apply(cfg)
	}
	if s.noteRefusedFile(own, err); err != nil {
		reason := strings.ReplaceAll(err.Error(), "\n", "; ")
		s.problems.Hold("reload", problem.ReloadFailed.New(problem.Warning, "configuration", "The last reload was refused: %s", reason))
		s.router.NoteEvent(router.Failure{What: router.ConfigurationRead, Reason: "refused: " + reason})
		return r, err
	}
	r.Elsewhere, r.Warnings = elsewhere, append(r.Warnings, warnings...)
	s.problems.Hold("reload")
	s.afterOwnReload()
	s.closeDistrusted()
	if fault := s.shared.describeOverriddenFile(); fault != "" {
		r.Warnings = append(r.Warnings, "the router "+fault)
	}
	return r, nil
}

// PlanReload returns what [Server.ReloadFrom] would do, and changes nothing. A change may still fail
// when it is applied.
func (s *Server) PlanReload(load func() (*config.Config, error)) (r ReloadResult, err error) {
	defer s.lockReload()()
	_, cfg, err := s.loadForReload(load)
	if err == nil {
		r.Elsewhere, r.Warnings, err = s.planForFollowers(cfg)
	}
	if err == nil {
		r.Reload, err = s.agent.PlanReload(cfg)
	}
	if err != nil {
		return ReloadResult{}, err
	}
	if refused := s.home.checkDefaultStores(cfg); len(refused) > 0 {
		return ReloadResult{}, refused[0]
	}
	r.Done = append(r.Done, s.serialChange(cfg)...)
	if size := cfg.Router().Str("messageMemory"); size != s.current.Router().Str("messageMemory") {
		r.Done = append(r.Done, "router messageMemory changed to "+formatKiB(uint64(messageMemory(cfg))>>10))
	}
	warnings, skipped := s.findMistakes(cfg, func(string, *config.Problem) {})
	r.Warnings, r.Failed = append(warnings, r.Warnings...), append(r.Failed, skipped...)
	if len(r.Left) > 0 {
		r.Failed = append(r.Failed, startFaults(cfg)...)
	}
	return r, nil
}

// lockReload takes s.reloading. That is a channel, because its holder waits for Raft commits.
func (s *Server) lockReload() (unlock func()) {
	s.reloading <- struct{}{}
	return func() { <-s.reloading }
}

// loadForReload returns the valid result of load, alone and merged with the router's shared text.
func (s *Server) loadForReload(load func() (*config.Config, error)) (own, cfg *config.Config, err error) {
	if own, err = load(); err == nil {
		err = validateConfig(own)
	}
	if err == nil {
		cfg, err = s.withSharedForReload(own)
	}
	if err == nil && cfg.Shared != nil {
		cfg, err = s.keepingStoredTexts(cfg, s.storedTexts(cfg, storedText{}))
	}
	return own, cfg, err
}

// apply puts a valid configuration into force. If it returns an error, nothing has changed. The caller
// holds s.reloading.
func (s *Server) apply(cfg *config.Config) (r ReloadResult, err error) {
	// A new listener must not admit anonymous clients while the file's users wait for a restart.
	rt := cfg.Router()
	next, _, _ := security.LoadSASL(rt.Str("saslConfigDir"), rt.Str("saslConfigName"), rt.Str("usersFile")) // holdRestart reports its error
	former := s.nextSASL.Swap(next)
	if r.Reload, err = s.agent.Reload(cfg); err != nil {
		s.nextSASL.Store(former)
		return r, err
	}
	r.Done = append(r.Done, s.serialChange(cfg)...)
	s.current = cfg
	s.configureShared(cfg)
	s.reviewJoin()
	if !slices.Equal(cfg.Unimplemented, s.unimplemented) {
		s.warnUnimplemented(cfg.Unimplemented)
	}
	s.limiter.setLimit(connectionLimit(cfg))
	s.brokerLimit.Store(defaultBrokerLimit(cfg, sysmem.Available()))
	if size := messageMemory(cfg); s.router.SetMessageMemory(size) {
		r.Done = append(r.Done, "router messageMemory changed to "+formatKiB(uint64(size)>>10))
	}
	warnings, skipped := s.reportMistakes(cfg)
	r.Warnings, r.Failed = warnings, slices.Concat(r.Failed, skipped, s.listenerFaults(cfg), s.holdRestart(cfg, r.Left))
	s.logReload(r.Reload)
	return r, nil
}

// holdRestart lists the changes that need a restart. It also lists and returns why that would fail, because nothing has tried them yet.
func (s *Server) holdRestart(cfg *config.Config, changes []string) (faults []string) {
	if len(changes) == 0 {
		s.problems.Hold("restart")
		return nil
	}
	held := []problem.Problem{problem.RestartNeeded.New(problem.Warning, "configuration", "These changes need a restart: %s", joinTruncated(changes, ", "))}
	faults = startFaults(cfg)
	for _, text := range faults {
		held = append(held, problem.ReloadFailed.New(problem.Warning, strings.TrimPrefix(text, startWouldFail), "%s", problem.Capitalize(text)))
	}
	s.problems.Hold("restart", held...)
	return faults
}

const startWouldFail = "the next start would fail: "

// startFaults returns why the settings that only a start applies would fail.
func startFaults(cfg *config.Config) (faults []string) {
	fail := func(err error) { faults = append(faults, startWouldFail+err.Error()) }
	if _, _, err := loadSASL(cfg); err != nil {
		fail(err)
	}
	for _, e := range cfg.Of("broker") {
		if why := dataDirFault(e.Str("dataDir")); why != "" {
			fail(e.Problem("dataDir", "", why))
		}
	}
	return faults
}

// listenerFaults returns why listeners of cfg do not work. For the agent, such a listener is created (CFG L7).
func (s *Server) listenerFaults(cfg *config.Config) (faults []string) {
	for _, e := range cfg.Of("listener") {
		identity, _ := config.Identity(e, nil)
		s.mu.Lock()
		l, ok := s.listeners.Named(identity)
		s.mu.Unlock()
		if !ok {
			continue
		}
		if why := l.fault(); why != "" {
			faults = append(faults, e.Problem("", "", hostPort(e)+": "+why).Error())
		}
	}
	return faults
}

// logReload writes a result to the log and the events.
func (s *Server) logReload(r management.Reload) {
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
	if len(r.Pending) > 0 {
		s.logf(logging.Server, logging.Notice, "In progress: %s", joinTruncated(r.Pending, "; "))
	}
	if len(r.Left) > 0 {
		s.logf(logging.Server, logging.Warning, "Not changed before a restart: %s", strings.Join(r.Left, ", "))
		done += "; needs a restart: " + joinTruncated(r.Left, ", ")
	}
	if len(r.Failed) > 0 {
		s.logf(logging.Server, logging.Error, "Not applied: %s", joinTruncated(r.Failed, "; "))
	}
	s.router.NoteEvent(router.Failure{What: router.ConfigurationRead, Reason: done})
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

// reportMistakes logs, lists and returns the results of findMistakes. The caller of the parser logs its warnings.
func (s *Server) reportMistakes(cfg *config.Config) (texts, skipped []string) {
	texts, skipped = s.findMistakes(cfg, func(module string, p *config.Problem) { s.logf(module, logging.Warning, "%v", p) })
	var held []problem.Problem
	for _, text := range skipped {
		held = append(held, problem.ReloadFailed.New(problem.Warning, text, "A section is not applied: %s", text))
	}
	for _, text := range texts {
		held = append(held, mistake(text))
	}
	s.problems.Hold("configuration", held...)
	return texts, skipped
}

// findMistakes returns the likely mistakes in a valid configuration, and calls log for those that the parser has not found. A section
// that the parser has skipped (CFG D1) fails a reload, unless the router has started with it.
func (s *Server) findMistakes(cfg *config.Config, log func(module string, p *config.Problem)) (texts, skipped []string) {
	for _, w := range cfg.Warnings {
		if w.Kind == config.SkippedSection && !slices.ContainsFunc(s.cfg.Warnings, func(old config.Warning) bool { return old.Text == w.Text }) {
			skipped = append(skipped, w.String())
		} else if w.Kind != config.Deprecation {
			texts = append(texts, w.String())
		}
	}
	for _, name := range cfg.Unimplemented {
		texts = append(texts, cfg.Path+": "+name+" has no effect in this version")
	}
	warn := func(module string, found ...[]*config.Problem) {
		for _, p := range slices.Concat(found...) {
			log(module, p)
			texts = append(texts, p.Error())
		}
	}
	warn(logging.RouterCore, cfg.Unreached())
	warn(logging.Container, queueWarnings(cfg), clusterNetworkWarnings(cfg))
	if s.opts.Network == nil { // a simulated network has its own host names
		warn(logging.ConnMgr, loopbackWarnings(cfg, bindAddrs))
	}
	warn(logging.Policy, cfg.Unadmitted(), sharedLoginWarnings(cfg))
	warn(logging.ConnMgr, consoleWarnings(cfg))
	return texts, skipped
}

// mistake returns the problem for a setting that is probably wrong.
func mistake(text string) problem.Problem {
	return problem.Configuration.New(problem.Info, text, "%s", strings.TrimSuffix(text, "."))
}
