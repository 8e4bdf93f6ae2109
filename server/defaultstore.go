package server

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"qdrouter/broker/store"
	"qdrouter/config"
	"qdrouter/internal/base/safetext"
	"qdrouter/logging"
)

// This file gives a broker without a dataDir its default store, in the router's home (CFG A32).

// errNoPlace explains why a durable queue is refused, with the remedies.
func errNoPlace(why error) error {
	return fmt.Errorf("there is no place to store it: %w. Give its broker a dataDir on a disk or volume that lasts, or set durable: no to keep it in memory", why)
}

// checkPlace returns why a broker could not get a default store, as far as that shows without an attempt.
func (h *home) checkPlace(broker string) error {
	if h.transient != nil {
		return errNoPlace(h.transient)
	}
	if why := dataDirFault(h.storeOf(broker)); why != "" {
		return errNoPlace(errors.New(why))
	}
	return nil
}

// CheckDefaultStores returns a problem for each broker whose sections need a default store that a
// server with these options could not give it.
func CheckDefaultStores(cfg *config.Config, o Options) []*config.Problem {
	return findHome(cfg, o).checkDefaultStores(cfg)
}

func (h *home) checkDefaultStores(cfg *config.Config) (problems []*config.Problem) {
	if h.inMemory {
		return nil
	}
	for _, b := range cfg.Of("broker") {
		if e := cfg.FirstStored(b.Str("name")); e != nil && !b.Has("dataDir") && !h.hasStore(b.Str("name")) {
			if err := h.checkPlace(b.Str("name")); err != nil {
				problems = append(problems, e.Problem("durable", "CError", "it is durable, and "+err.Error()))
			}
		}
	}
	return problems
}

// dirOfBroker returns the directory of the store with which a broker opens: its dataDir, or else the
// default store that it already has, or "". A new dataDir must not leave queues behind in that store.
func (s *Server) dirOfBroker(e *config.Entity) (string, error) {
	name, configured := e.Str("name"), e.Str("dataDir")
	if !s.home.hasStore(name) {
		return configured, nil
	}
	dir := s.home.storeOf(name)
	if configured == "" {
		return dir, s.home.hold()
	}
	if isSameFile(configured, dir) {
		return configured, nil
	}
	switch left, _, err := store.Inspect(dir); {
	case err == nil && left.Queues == 0:
	case !store.Exists(configured):
		return "", fmt.Errorf("the broker has queues in its default store %s, which it would no longer open: move the files of that folder into %s, or delete it", dir, configured)
	case err != nil || left.Messages > 0: // moving the files would overwrite the other store
		return "", fmt.Errorf("%s has a store, and the broker also has messages in its default store %s: start it without the dataDir and consume them, or delete that folder", configured, dir)
	default:
		s.logf(logging.Container, logging.Warning, "Broker %s: its default store %s has %d empty queues or topics, and is not opened, because the broker has a dataDir", name, dir, left.Queues)
	}
	return configured, nil
}

func isSameFile(x, y string) bool {
	a, errA := os.Stat(x)
	b, errB := os.Stat(y)
	return errA == nil && errB == nil && os.SameFile(a, b)
}

// DefaultStore returns the directory of a running broker's default store, or "" if it has none.
func (s *Server) DefaultStore(broker string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if m := s.brokers[broker]; m != nil {
		return m.defaultStore
	}
	return ""
}

// BrokersWithDefaultStores returns the names of the brokers that have a default store, running or not.
func (s *Server) BrokersWithDefaultStores() []string { return s.home.brokers() }

// CreateDefaultStore gives a running broker, which has no store, its default store. A router for
// development keeps its queues in memory instead.
func (s *Server) CreateDefaultStore(name string) error {
	if s.home.inMemory {
		return nil
	}
	if err := s.home.checkPlace(name); err != nil {
		return err
	}
	dir := s.home.storeOf(name)
	err := s.home.hold()
	if err == nil {
		err = s.Broker(name).CreateStore(dir)
	}
	if err != nil {
		return errNoPlace(err)
	}
	s.mu.Lock()
	m := s.brokers[name]
	m.onDisk, m.defaultStore = true, dir
	s.storesOnDisk.Add(1)
	s.mu.Unlock()
	s.logf(logging.Server, logging.Notice, "Broker %s: its queues are kept in a new store, %s", name, safetext.Escape(dir))
	if others := slices.DeleteFunc(s.home.allStores(), func(other string) bool { return other == dir }); len(others) > 0 {
		s.logf(logging.Server, logging.Notice, "Broker %s: the state directory has other stores too: %s. If one was this router's under another id or file name, make it the broker's dataDir",
			name, safetext.Escape(joinTruncated(others, ", ")))
	}
	return nil
}
