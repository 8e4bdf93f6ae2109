package server

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"qdrouter/broker/store"
	"qdrouter/config"
	"qdrouter/internal/files/diskio"
	"qdrouter/internal/files/safefile"
)

// A home is a router's own folder in the state directory (CFG A32). It has the generated id, the
// default stores of brokers without a dataDir, and the changes that requests have made. Its name comes
// from the configured id, or else from the path of the configuration file. One process at a time holds
// it, and it is created only when there is something to keep.
type home struct {
	dir       string   // "" = the router has no state directory
	stateDirs []string // where the homes of other routers may be
	earlier   []string // where the home was if the file has since gained its id or stateDir
	transient error    // why the folder would not outlast the router, or nil
	inMemory  bool     // the router is for development, and keeps queues in memory instead of refusing them

	mu    sync.Mutex
	lock  *os.File // nil until the folder is held
	taken error    // set if another process had the folder when this one started
}

const (
	homeSuffix  = ".router"
	storeSuffix = ".store"
	changesName = "changes"
	idName      = "id"
)

// stateName returns a file name that shows label, and differs for each key.
func stateName(label, key, suffix string) string {
	name, sum := url.QueryEscape(label), sha256.Sum256([]byte(key))
	return fmt.Sprintf("%s-%x%s", name[:min(len(name), 100)], sum[:4], suffix)
}

// findHome returns the home of the router that cfg describes. It touches no file.
func findHome(cfg *config.Config, o Options) *home {
	rt := cfg.Router()
	stateDir := cmp.Or(rt.Str(attrStateDir), o.StateDir)
	if stateDir == "" || o.Development {
		return &home{transient: errors.New("the router has no state directory"), inMemory: o.Development}
	}
	path := cfg.Path
	if exists(path) { // otherwise it only labels a text, in any working directory
		path, _ = filepath.Abs(path)
	}
	names := []string{stateName(filepath.Base(path), "file\n"+path, homeSuffix)}
	if id := rt.Str("id"); rt.IsGiven("id") {
		names = slices.Insert(names, 0, stateName(id, id, homeSuffix))
	}
	h := &home{dir: filepath.Join(stateDir, names[0]), stateDirs: slices.Compact([]string{stateDir, cmp.Or(o.StateDir, stateDir)})}
	for _, dir := range h.stateDirs {
		for _, name := range names {
			h.earlier = append(h.earlier, filepath.Join(dir, name))
		}
	}
	if o.CheckLasting != nil {
		h.transient = o.CheckLasting(stateDir)
	}
	return h
}

// hold creates the folder if necessary, and locks it until close.
func (h *home) hold() (err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lock != nil || h.taken != nil {
		return h.taken
	}
	if err = diskio.MakeDir(h.dir); err == nil {
		h.lock, err = store.LockDir(h.dir)
	}
	return err
}

func (h *home) close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lock != nil {
		_ = store.UnlockDir(h.lock) // the lock ends with the process in any case
		h.lock = nil
	}
}

// open holds the home if it has something stored, and gives a router without a configured id the one
// that it had before. It reports whether the router will have the same id after a restart.
func (h *home) open(rt *config.Entity) (keepsID bool, err error) {
	if h.dir == "" {
		return rt.IsGiven("id"), nil
	}
	if i := slices.IndexFunc(h.earlier, hasStoredData); i >= 0 && !exists(h.dir) {
		return false, fmt.Errorf("the router's queues and changes are in %s, from before its file had this id or %s: rename that folder to %s. "+
			"If they are another router's, create the new folder empty", h.earlier[i], attrStateDir, h.dir)
	}
	if hasStoredData(h.dir) {
		if err := h.hold(); err != nil {
			return false, fmt.Errorf("cannot open this router's stored queues and changes: %w. If this is a second router, give it its own id", err)
		}
	}
	if rt.IsGiven("id") {
		return true, nil
	}
	if err := h.hold(); err != nil {
		if errors.Is(err, store.ErrInUse) {
			h.taken = err // with another id, this process must not take over the folder later
		}
		return false, nil
	}
	path := filepath.Join(h.dir, idName)
	if kept, err := safefile.Read(path, safefile.Small); err == nil && config.IsGeneratedID(string(kept), rt.Str("mode")) {
		rt.Attrs["id"] = string(kept)
		return true, nil
	}
	return diskio.Replace(path, []byte(rt.Str("id")), diskio.ReplaceOptions{Durable: true}) == nil, nil
}

// hasStoredData reports whether a home has a store or a kept change.
func hasStoredData(dir string) bool {
	return slices.ContainsFunc(entriesOf(dir, storeSuffix), store.Exists) || len(entriesOf(filepath.Join(dir, changesName), "")) > 0
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// storeOf returns the directory for the default store of a broker.
func (h *home) storeOf(broker string) string {
	return filepath.Join(h.dir, url.QueryEscape(broker)+storeSuffix)
}

// hasStore reports whether a broker's default store exists.
func (h *home) hasStore(broker string) bool { return h.dir != "" && store.Exists(h.storeOf(broker)) }

// brokers returns the names of the brokers whose default stores exist.
func (h *home) brokers() (names []string) {
	for _, dir := range entriesOf(h.dir, storeSuffix) {
		if name, err := url.QueryUnescape(strings.TrimSuffix(filepath.Base(dir), storeSuffix)); err == nil && h.hasStore(name) {
			names = append(names, name)
		}
	}
	return names
}

// allStores returns the default stores of all routers that share a state directory with this one.
func (h *home) allStores() (dirs []string) {
	for _, stateDir := range h.stateDirs {
		for _, other := range entriesOf(stateDir, homeSuffix) {
			dirs = append(dirs, slices.DeleteFunc(entriesOf(other, storeSuffix), func(dir string) bool { return !store.Exists(dir) })...)
		}
	}
	return dirs
}

// entriesOf returns the paths in a directory that have a suffix. A directory that cannot be read has none.
func entriesOf(dir, suffix string) (paths []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), suffix) {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths
}

// ChangesDir returns the directory for the changes that requests have made, or "" if there is none yet.
// With create, it makes one, unless the router is for development and has no dataDir. A new directory is
// in the home if the router has a stateDir, and otherwise preferably in one of dataDirs, beside the queues.
func (s *Server) ChangesDir(dataDirs []string, create bool) (string, error) {
	var places []string
	for _, dir := range dataDirs {
		places = append(places, filepath.Join(dir, changesName))
	}
	inHome := filepath.Join(s.home.dir, changesName)
	switch {
	case s.home.dir == "":
	case s.cfg.Router().Has(attrStateDir):
		places = slices.Insert(places, 0, inHome)
	default:
		places = append(places, inHome)
	}
	i := slices.IndexFunc(places, exists)
	switch {
	case i < 0 && !create, len(places) == 0 && s.home.inMemory:
		return "", nil
	case len(places) == 0:
		return "", s.home.transient
	}
	dir := places[max(i, 0)]
	if dir == inHome {
		if i < 0 && s.home.transient != nil {
			return "", s.home.transient
		}
		if err := s.home.hold(); err != nil {
			return "", err
		}
	}
	return dir, diskio.MakeDir(dir)
}
