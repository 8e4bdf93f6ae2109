package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"qdrouter/broker"
	"qdrouter/config"
	"qdrouter/logging"
	"qdrouter/management"
	"qdrouter/router"
	"qdrouter/server/internal/shared"
)

// This file puts a shared text into force: one from a source, from a broker's store, or from the
// router's file at a reload (CFG 2.8).

// takeSharedText applies a source's text, or refuses it.
func (s *Server) takeSharedText(r *shared.Reply) {
	defer s.lockReload()()
	x, wanted := &s.shared, false
	x.withFollower(func(f *shared.Follower) { wanted = r.ID == x.requestID && f.Wants(r.Version) })
	if !wanted {
		return
	}
	origin, conflict := "router "+r.Source, false
	text, err := r.Text()
	if err == nil {
		conflict, err = s.applySharedText(text, origin, s.storedTexts(s.current, storedText{}))
	}
	if err != nil {
		reason := s.logRefusedText(origin, err)
		x.withFollower(func(f *shared.Follower) {
			f.Refused(r.Source, shared.Refusal{Version: r.Version, Conflict: conflict, Reason: reason})
		})
		return
	}
	s.adoptStoredText(storedText{}) // a store may have another text with that serial
}

// mergeSharedText returns the configuration that a newer text gives the router, and what applying that would do.
// conflict says that an error is about the router's running entities, and not about its own file. The caller holds s.reloading.
func (s *Server) mergeSharedText(text *config.SharedText, stores []storedText) (cfg *config.Config, forecast management.Reload, conflict bool, err error) {
	if cfg, err = s.current.WithShared(text); err != nil {
		return nil, forecast, false, err
	}
	if cfg, err = s.keepingStoredTexts(cfg, stores); err == nil {
		forecast, err = s.agent.PlanReload(cfg)
	}
	return cfg, forecast, true, err
}

// applySharedText checks, stores and applies a newer text, in that order. conflict is as for mergeSharedText.
// The caller holds s.reloading.
func (s *Server) applySharedText(text *config.SharedText, origin string, stores []storedText) (conflict bool, err error) {
	cfg, _, conflict, err := s.mergeSharedText(text, stores)
	if err != nil {
		return conflict, err
	}
	s.logf(logging.Server, logging.Notice, "Applying serial %d of the shared file, from %s", text.Serial, origin)
	s.logSharedWarnings(s.current, cfg)
	s.updateSharedCopy(cfg)
	if _, err = s.apply(cfg); err != nil {
		s.updateSharedCopy(s.current)
	}
	return true, err
}

// logRefusedText writes a refusal to the log and the events, and returns its reason in one line.
func (s *Server) logRefusedText(origin string, err error) string {
	reason := summarizeErrors(err)
	s.logf(logging.Server, logging.Error, "The shared file from %s is refused: %s", origin, reason)
	s.router.NoteEvent(router.Failure{What: router.ConfigurationRead, Reason: fmt.Sprintf("refused the shared file from %s: %s", origin, reason)})
	return reason
}

// summarizeErrors returns the first lines of an error, which has one for each fault.
func summarizeErrors(err error) string {
	const shown = 3
	lines := strings.Split(err.Error(), "\n")
	if len(lines) > shown {
		lines = append(lines[:shown], fmt.Sprintf("and %d more", len(lines)-shown))
	}
	return strings.Join(lines, "; ")
}

// A storedText is the shared text that was applied to a broker's store, or nil.
type storedText struct {
	broker string
	text   *config.SharedText
}

// storedTexts returns the texts in the stores of cfg's running brokers by rank: the highest serial first, then a
// cluster's, then in file order. opening is the text of a new leader's broker, which is not registered yet, or the zero value.
func (s *Server) storedTexts(cfg *config.Config, opening storedText) []storedText {
	var clustered, single []storedText
	for _, e := range cfg.Of("broker") {
		name := e.Str("name")
		b, m := s.Broker(name), s.Cluster(name)
		switch {
		case name == opening.broker:
			clustered = append(clustered, opening)
		case m != nil && b.Where() != nil:
			clustered = append(clustered, storedText{name, management.StoredSharedText(broker.AppliedSectionsIn(m.Definitions()))})
		case m != nil:
			clustered = append(clustered, storedText{name, management.StoredSharedText(b.AppliedSections())})
		case b != nil && b.Where() == nil:
			single = append(single, storedText{name, management.StoredSharedText(b.AppliedSections())})
		}
	}
	all := slices.DeleteFunc(append(clustered, single...), func(t storedText) bool { return t.text == nil })
	slices.SortStableFunc(all, func(a, b storedText) int { return cmp.Compare(b.text.Serial, a.text.Serial) })
	return all
}

// withStoredTexts is [config.Config.WithStoredTexts] for the running entities. Every configuration with a shared text passes
// through it before a reload. Only adoptStoredText logs the refusals, because it follows each reload.
func (s *Server) withStoredTexts(cfg *config.Config, stores []storedText) (_ *config.Config, refusals error) {
	texts := map[string]*config.SharedText{}
	for _, t := range stores {
		texts[t.broker] = t.text
	}
	return cfg.WithStoredTexts(texts, func(trial *config.Config) error {
		_, err := s.agent.PlanReload(trial)
		return err
	})
}

// keepingStoredTexts is withStoredTexts for a new own file or a new text. It returns an error if cfg would leave a
// broker without its store's text, unless the broker lacks that text already.
func (s *Server) keepingStoredTexts(cfg *config.Config, stores []storedText) (*config.Config, error) {
	cfg, refusals := s.withStoredTexts(cfg, stores)
	for _, t := range stores {
		if t.text.Supersedes(cfg.SharedTextOf(t.broker)) && !t.text.Supersedes(s.current.SharedTextOf(t.broker)) {
			return nil, errors.Join(fmt.Errorf("broker %s would lose its shared queues, topics and templates", t.broker), refusals)
		}
	}
	return cfg, nil
}

// adoptStoredText makes the highest-ranking stored text that the router can apply its own, if that supersedes the router's.
// The other brokers get the sections of their own stores' texts. opening is as for storedTexts. The caller holds s.reloading.
func (s *Server) adoptStoredText(opening storedText) {
	if s.current == nil || s.current.SharedConfiguration() == nil { // nil after a start that has failed
		return
	}
	x, stores := &s.shared, s.storedTexts(s.current, opening)
	for _, t := range stores {
		if !t.text.Supersedes(s.current.Shared) {
			break
		}
		origin, before := "the store of broker "+t.broker, x.adopted
		text, err := t.text.Reparsed()
		if err == nil {
			x.adopted = text
			_, err = s.applySharedText(text, origin, stores)
		}
		if err == nil {
			break
		}
		x.adopted = before
		s.logRefusedText(origin, err)
	}
	cfg, refusals := s.withStoredTexts(s.current, stores)
	if cfg != s.current {
		_, err := s.apply(cfg)
		refusals = errors.Join(refusals, err)
	}
	if refusals != nil {
		s.logRefusedText("a broker's store", refusals)
	}
}

// StoredTextChanged has the exchange's goroutine call adoptStoredText. It does not block.
func (s agentServer) StoredTextChanged() {
	s.shared.storeChanged.Store(true)
	s.shared.notify()
}

// adoptBeforeLeading is adoptStoredText for the broker of a cluster's new leader, before that serves
// clients. It does nothing if the leadership ends first.
func (s *Server) adoptBeforeLeading(term context.Context, name string, b *broker.Broker) {
	text := management.StoredSharedText(b.AppliedSections())
	if !text.Supersedes(s.shared.inForce.Load()) {
		return
	}
	select {
	case s.reloading <- struct{}{}:
		defer func() { <-s.reloading }()
		s.adoptStoredText(storedText{name, text})
	case <-term.Done():
	case <-s.shared.stop:
	}
}

// noteRefusedFile records that a reload has refused own's shared file, if err is about that. own may be
// nil, and so is err for a reload that was accepted.
func (s *Server) noteRefusedFile(own *config.Config, err error) {
	var file, refusal string
	if own != nil && own.SharedConfiguration() != nil {
		file = own.SharedConfiguration().Str("file")
	}
	if err != nil {
		if file == "" || !isLocatedIn(err, file) {
			return
		}
		refusal = fmt.Sprintf("has refused %s, and keeps its previous text: %s", file, summarizeErrors(err))
	}
	s.shared.mu.Lock()
	defer s.shared.mu.Unlock()
	s.shared.fileRefusal = refusal
}

// isLocatedIn reports whether err, or an error that it wraps, is about the file at path or one of its sections.
func isLocatedIn(err error, path string) bool {
	switch e := err.(type) {
	case *config.FileError:
		return e.Path == path
	case *config.Problem:
		return e.File == path
	case interface{ File() string }: // the agent's refusal of a section
		return e.File() == path
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), func(err error) bool { return isLocatedIn(err, path) })
	}
	return err != nil && isLocatedIn(errors.Unwrap(err), path)
}

// withSharedForReload returns a reloaded own file merged with its shared text: the file of a source,
// or a follower's text in force. The caller holds s.reloading.
func (s *Server) withSharedForReload(own *config.Config) (*config.Config, error) {
	own, err := s.uplinks.withProvenHubs(own)
	if err != nil {
		return nil, err
	}
	section, held := own.SharedConfiguration(), s.current.Shared
	switch {
	case section == nil:
		return own, nil
	case own.Router().Str("id") != s.cfg.Router().Str("id"):
		return nil, own.Router().Problem("id", "", "the shared file selects the router by its id, so restart the router to change that")
	case section.Str("file") != "":
		cfg, err := withSharedFile(own, section.Str("file"))
		if err != nil {
			return nil, err
		}
		if read := s.shared.fromFile; read != nil && read != held && read.Digest == cfg.Shared.Digest { // a store's text still wins
			return own.WithShared(held)
		}
		return cfg, cfg.Shared.CheckSucceeds(held)
	case held != nil:
		return own.WithShared(held)
	case s.shared.hold.active(): // an own section may conflict with the shared file, so it may be removed
		return s.shared.hold.withoutHeldSections(own), nil
	}
	refused := false
	s.shared.withFollower(func(f *shared.Follower) { refused = f.Refusal().Serial > 0 })
	if removed := s.current.RemovedBy(own); removed != nil && !refused {
		return nil, errors.New(removed.Problem("", "", "the router has no shared file yet that could take over this section").Error() +
			": keep the section until qdstat -g shows a shared serial")
	}
	return own, nil
}

// afterOwnReload does what a new own file may have made possible or necessary: it updates the copy, and
// tries the refused texts again. The caller holds s.reloading.
func (s *Server) afterOwnReload() {
	s.updateSharedCopy(s.current)
	s.adoptStoredText(storedText{})
	s.shared.withFollower((*shared.Follower).Reconsider)
}

// serialChange describes the new shared text that cfg brings, if any, for the result of a reload.
func (s *Server) serialChange(cfg *config.Config) []string {
	if cfg.Shared == nil || shared.VersionOf(cfg.Shared) == shared.VersionOf(s.current.Shared) {
		return nil
	}
	return []string{fmt.Sprintf("shared file changed to serial %d", cfg.Shared.Serial)}
}

// logSharedWarnings logs the warnings that the merge with a shared text has added to those of before.
func (s *Server) logSharedWarnings(before, merged *config.Config) {
	for _, w := range merged.Warnings {
		if before != merged && !slices.Contains(before.Warnings, w) {
			s.logf(w.Module, logging.Warning, "%s", w)
		}
	}
}
