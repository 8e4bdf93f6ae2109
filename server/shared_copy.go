package server

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"qdrouter/config"
	"qdrouter/internal/files/format"
	"qdrouter/internal/files/safefile"
	"qdrouter/logging"
	"qdrouter/server/internal/shared"
)

// This file finds the shared text with which a router starts, and keeps a follower's copy.

// A sharedCopy is the file in which a follower keeps its text across a restart.
type sharedCopy struct {
	paths   []string       // where it may be, the best place first
	version shared.Version // of the text at paths[0]
	written bool           // by this process
	foreign bool           // that file was written by a later release, and must not be replaced
}

const sharedSuffix = ".shared"

// sharedCopyPaths returns the places for a follower's copy, best first. The copy lies in a dataDir if possible, so
// that it is lost or restored together with the queues that it defines.
func sharedCopyPaths(cfg *config.Config, defaultDir string) []string {
	paths := statePaths(cfg, defaultDir)
	if cfg.Router().Str(attrStateDir) != "" {
		stores := len(slices.DeleteFunc(cfg.Of("broker"), func(b *config.Entity) bool { return b.Str("dataDir") == "" }))
		paths = slices.Concat(paths[1:1+stores], paths[:1], paths[1+stores:])
	}
	for i, path := range paths {
		paths[i] = strings.TrimSuffix(path, stateSuffix) + sharedSuffix
	}
	return paths
}

// findSharedCopy returns a follower's copy, and the text with the highest serial in it. The text is
// nil if there is none, and the error then says why an existing file is unusable.
func findSharedCopy(cfg *config.Config, defaultDir string) (c sharedCopy, text *config.SharedText, err error) {
	for i, path := range sharedCopyPaths(cfg, defaultDir) {
		c.paths = append(c.paths, path)
		var found *config.SharedText
		content, fault := safefile.Read(path, shared.MaxCopySize)
		if fault == nil {
			found, fault = shared.DecodeCopy(content)
		}
		if i == 0 {
			c.version, c.foreign = shared.VersionOf(found), errors.Is(fault, format.ErrNewer)
		}
		if fault != nil && !errors.Is(fault, fs.ErrNotExist) && err == nil {
			err = fmt.Errorf("the copy of the shared file in %s is unusable: %s", path, summarizeErrors(fault))
		}
		if shared.VersionOf(found).Serial > shared.VersionOf(text).Serial {
			text = found
		}
	}
	if text != nil {
		err = nil
	}
	return c, text, err
}

// withSharedFile validates all of the shared file at path, and merges it with a router's own. The
// warnings include those about the sections for other routers.
func withSharedFile(own *config.Config, path string) (*config.Config, error) {
	return withSharedRead(own, path, config.ReadShared)
}

func withSharedRead(own *config.Config, path string, read func(string) (*config.SharedText, error)) (*config.Config, error) {
	text, err := read(path)
	if err != nil {
		return own, err
	}
	warnings, err := text.Check()
	if err != nil {
		return own, err
	}
	cfg, err := own.WithShared(text)
	for _, w := range warnings {
		if !slices.Contains(cfg.Warnings, w) {
			cfg.Warnings = append(cfg.Warnings, w)
		}
	}
	return cfg, err
}

// withStartingText merges a router's own configuration with the text with which it starts: a source's file, or a
// follower's copy. A follower without a usable copy gets own, and unusable then says why an existing file was not used.
func withStartingText(own *config.Config, stateDir string) (cfg *config.Config, c sharedCopy, unusable, err error) {
	switch section := own.SharedConfiguration(); {
	case section == nil:
		return own, c, nil, nil
	case section.Str("file") != "":
		cfg, err = withSharedFile(own, section.Str("file"))
		return cfg, c, nil, err
	}
	c, text, unusable := findSharedCopy(own, stateDir)
	if text == nil {
		return own, c, unusable, nil
	}
	cfg, err = own.WithShared(text)
	return cfg, c, nil, err
}

// WithShared returns a router's own configuration merged with the shared file at path, for [Check].
// If path is "", it uses the text with which the router would start: a source's file, or a follower's
// copy, which may be in stateDir (see [Options]). note says that a follower has no usable copy. The
// results are otherwise like those of [config.Load].
func WithShared(own *config.Config, path, stateDir string) (cfg *config.Config, note string, err error) {
	if path != "" && own.Roster() != nil && own.SharedConfiguration().IsOfRoster() {
		cfg, err = withSharedRead(own, path, config.ReadSharedForCheck)
		return cfg, "", err
	}
	if path != "" {
		cfg, err = withSharedFile(own, path)
		return cfg, "", err
	}
	cfg, _, unusable, err := withStartingText(own, stateDir)
	if own.Follows() && cfg == own {
		note = cmp.Or(unusable, errors.New("the router has no copy of the shared file")).Error() +
			", so clients would wait until it is fetched; to check a shared file, use --shared"
	}
	return cfg, note, err
}

// loadShared merges s.cfg with the router's shared text. A follower without a usable copy starts
// without the text, and holds its clients.
func (s *Server) loadShared() error {
	x := &s.shared
	if err := s.uplinks.load(s.cfg, s.opts.StateDir); err != nil {
		s.logf(logging.Server, logging.Warning, "%v", err)
	}
	own, err := s.uplinks.withProvenHubs(s.cfg)
	if err != nil {
		return err
	}
	s.cfg = own
	cfg, stored, unusable, err := withStartingText(s.cfg, s.opts.StateDir)
	x.stored = stored
	switch follows := s.cfg.Follows(); {
	case err != nil && !follows:
		return err
	case err != nil:
		x.copyFault = fmt.Sprintf("its copy of serial %d of the shared file is refused: %s", cfg.Shared.Serial, summarizeErrors(err))
		x.copyRemedy = "give a source a corrected shared file with a higher serial, or correct the router's own file and reload it"
	case !follows || cfg != s.cfg:
		s.cfg = cfg
		return nil
	case unusable != nil:
		x.copyFault, x.copyRemedy = unusable.Error(), "let the router fetch a valid shared file from a source"
	}
	x.hold.start(s.cfg)
	s.cfg = x.hold.withoutHeldSections(s.cfg)
	return nil
}

// updateSharedCopy makes the copy hold the text of cfg, or removes it if the router no longer follows. A
// failure is a problem, but does not keep the text from being applied. The caller holds s.reloading.
func (s *Server) updateSharedCopy(cfg *config.Config) {
	x, text := &s.shared, cfg.Shared
	switch follows := cfg.Follows(); {
	case follows && text == nil && !x.stored.written: // an unusable copy may become usable again
		return
	case !follows:
		text = nil
	case x.stored.paths == nil:
		x.stored, _, _ = findSharedCopy(s.cfg, s.opts.StateDir)
	}
	x.mu.Lock()
	if held := x.version(); text != nil && held.Digest == text.Digest && held.Serial > text.Serial && !text.HasVersion() {
		text = text.Renumbered(held.Serial, text.Retired) // or else a site would take a text between the two after a restart
	}
	x.copiedSerial = shared.VersionOf(text).Serial
	x.mu.Unlock()
	fault := ""
	if err := x.stored.write(text); err != nil {
		fault = fmt.Sprintf("its copy of the shared file lacks serial %d, which it may have to fetch again after a restart: %v", text.Serial, err)
	}
	x.mu.Lock()
	isNew := fault != "" && fault != x.copyFault
	x.copyFault, x.copyRemedy = fault, "give the router a writable dataDir or stateDir with free space"
	x.copyFailedAt = time.Time{}
	if fault != "" {
		x.copyFailedAt = time.Now()
	}
	x.mu.Unlock()
	if isNew {
		s.logf(logging.Server, logging.Warning, "Router %s: %s", s.cfg.Router().Str("id"), fault)
	}
}

// renewSharedCopy writes the copy again after a failure, as often as the state file is retried, and when a site's
// unchanged excerpt has a higher serial.
func (s *Server) renewSharedCopy() {
	x := &s.shared
	x.mu.Lock()
	isDue := !x.copyFailedAt.IsZero() && time.Since(x.copyFailedAt) >= stateRetryInterval
	isDue = isDue || (x.follower != nil && x.follower.Role == shared.Site && x.follower.Held().Serial > x.copiedSerial)
	x.mu.Unlock()
	if isDue {
		defer s.lockReload()()
		s.updateSharedCopy(s.current)
	}
}

// write replaces the copy, and removes those in other places. If text is nil, it removes all.
func (c *sharedCopy) write(text *config.SharedText) error {
	obsolete := c.paths
	switch v := shared.VersionOf(text); {
	case v == c.version:
		return nil
	case text == nil:
	case len(c.paths) == 0:
		return errors.New("it has no directory for the copy")
	case c.foreign:
		return fmt.Errorf("%s was %w", c.paths[0], format.ErrNewer)
	default:
		if err := writeState(c.paths[0], shared.EncodeCopy(text)); err != nil {
			return fmt.Errorf("%s cannot be written: %s", c.paths[0], systemErrorText(err))
		}
		obsolete, c.written = c.paths[1:], true
	}
	for _, path := range obsolete {
		if text == nil || path != c.paths[0] { // stateDir may be the dataDir
			_ = os.Remove(path) // a copy that remains has a lower serial
		}
	}
	c.version = shared.VersionOf(text)
	return nil
}
