package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"qdrouter/config"
	"qdrouter/internal/directory"
	"qdrouter/internal/files/diskio"
	"qdrouter/internal/files/format"
	"qdrouter/internal/files/safefile"
	"qdrouter/logging"
	"qdrouter/router"
)

// A stateFile keeps the queue directory across a restart (QUEUE 2.11). It is a cache: no problem with it stops the router.
type stateFile struct {
	path       string        // "" = the router has no place for it
	former     string        // where it was found, if the configuration has since gained a better place
	wanted     bool          // the router's mode and id call for one
	keepsEmpty bool          // an empty file tells the next start that the network has no queues
	changed    chan struct{} // holds a token while the file is behind
	stop       chan struct{}
	writer     sync.WaitGroup

	mu      sync.Mutex
	problem string // why the file is not up to date; "" = it is
	foreign bool   // it was written by a later release, and must not be replaced
}

const (
	attrStateDir = "stateDir"
	stateSuffix  = ".directory"

	// A change is written at once. After a burst of writes they are stateWriteInterval apart, and after a failure stateRetryInterval.
	stateWriteBurst    = 20
	stateWriteInterval = time.Second
	stateRetryInterval = 30 * time.Second
	maxStateFile       = 1 << 30
)

// statePaths returns the places for a router's state file, best first. Routers share the default directory, so the name there also depends
// on the configuration file.
func statePaths(cfg *config.Config, defaultDir string) (paths []string) {
	id := cfg.Router().Str("id")
	add := func(dir, key string) {
		if dir != "" {
			paths = append(paths, filepath.Join(dir, stateName(id, key, stateSuffix)))
		}
	}
	add(cfg.Router().Str(attrStateDir), id)
	for _, b := range cfg.Of("broker") {
		add(b.Str("dataDir"), id)
	}
	file, _ := filepath.Abs(cfg.Path)
	add(defaultDir, id+"\n"+file)
	return paths
}

// directoryChanged implements router.Options.DirectoryChanged.
func (f *stateFile) directoryChanged() {
	select {
	case f.changed <- struct{}{}:
	default:
	}
}

// loadState gives the router the directory that it had before its restart. A router that does not keep
// its id could not find that file again.
func (s *Server) loadState(keepsID bool) {
	f := &s.state
	if f.wanted = s.mode() != router.Standalone && keepsID; !f.wanted {
		return
	}
	paths := statePaths(s.cfg, s.opts.StateDir)
	if len(paths) == 0 {
		return
	}
	f.path = paths[0]
	i := slices.IndexFunc(paths, exists)
	if i < 0 {
		return
	}
	content, err := readStateFile(paths[i])
	if err == nil {
		err = s.router.LoadDirectory(content)
	}
	if err != nil {
		f.foreign = i == 0 && errors.Is(err, format.ErrNewer)
		s.logf(logging.Router, logging.Warning, "The state file %s is ignored: %v. This router learns the network's queues and topics from its neighbours",
			paths[i], err)
	} else if i > 0 {
		f.former = paths[i]
	}
}

// readStateFile returns the content of a state file. Of any other file it reads only the first bytes.
func readStateFile(path string) ([]byte, error) {
	start, err := safefile.ReadStart(path, directory.MinFileSize)
	if err == nil {
		err = directory.CheckFileStart(start)
	}
	if err != nil {
		return nil, err
	}
	return safefile.Read(path, maxStateFile)
}

// keepState writes the state file after each change, until closeState.
func (s *Server) keepState() {
	f := &s.state
	if !f.wanted {
		return
	}
	f.stop, f.keepsEmpty = make(chan struct{}), f.keepsEmpty || s.cfg.Router().Has(attrStateDir)
	if f.keepsEmpty {
		f.directoryChanged()
	}
	f.writer.Go(func() {
		var paidUntil time.Time // each write takes stateWriteInterval from a budget that the clock refills
		for f.awaitChange(paidUntil.Add(-stateWriteBurst * stateWriteInterval)) {
			if now := time.Now(); paidUntil.Before(now) {
				paidUntil = now
			}
			paidUntil = paidUntil.Add(stateWriteInterval)
			if !s.saveState() {
				paidUntil = time.Now().Add(stateRetryInterval + stateWriteBurst*stateWriteInterval)
				f.directoryChanged()
			}
		}
		if len(f.changed) > 0 {
			s.saveState()
		}
	})
}

// awaitChange waits until a time, and then for a change. It returns false if the router stops first.
func (f *stateFile) awaitChange(notBefore time.Time) bool {
	select {
	case <-time.After(time.Until(notBefore)):
	case <-f.stop:
		return false
	}
	select {
	case <-f.changed:
		return true
	case <-f.stop:
		return false
	}
}

// closeState writes the last changes and ends keepState. It waits no longer than a healthy disk takes.
func (s *Server) closeState() {
	f := &s.state
	if f.stop == nil {
		return
	}
	close(f.stop)
	done := make(chan struct{})
	go func() { f.writer.Wait(); close(done) }()
	select {
	case <-done:
	case <-time.After(5 * time.Second):
		s.logf(logging.Router, logging.Warning, "The state file %s may be out of date: its disk does not answer", f.path)
	}
}

// saveState brings the file up to date, and reports whether it could. It logs each new problem.
func (s *Server) saveState() bool {
	f := &s.state
	snapshot, isDue := s.router.SaveDirectory()
	var err error
	switch {
	case !isDue:
	case snapshot == nil:
		if f.path != "" && !f.foreign {
			_ = os.Remove(f.path) // what it has is then forgotten again after a restart
			if f.keepsEmpty {
				_ = writeState(f.path, snapshot.Bytes()) // without it, clients of unknown names wait after the next start
			}
		}
	case f.path == "":
		err = errors.New("it has no directory for a state file")
	case f.foreign:
		err = fmt.Errorf("the state file %s was %w", f.path, format.ErrNewer)
	default:
		if err = writeState(f.path, snapshot.Bytes()); err != nil {
			err = fmt.Errorf("the state file %s cannot be written: %s", f.path, systemErrorText(err))
		} else if f.former != "" {
			_ = os.Remove(f.former) // it is not read while f.path exists
			f.former = ""
		}
	}
	problem := ""
	if err != nil {
		problem = err.Error()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if problem != "" && problem != f.problem {
		s.logf(logging.Router, logging.Warning, "This router will not remember the network's queues and topics after a restart: %s. "+
			"Set %s in the router section to a writable directory", problem, attrStateDir)
	}
	f.problem = problem
	return err == nil
}

// writeState gives a file new content atomically, and creates its directory if necessary.
func writeState(path string, content []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return diskio.Replace(path, content, diskio.ReplaceOptions{Durable: true})
}

// StateFile returns the path of the router's state file, or "" if it keeps none, and why that file is not up to date, or "".
func (s *Server) StateFile() (path, problem string) {
	f := &s.state
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.path, f.problem
}
