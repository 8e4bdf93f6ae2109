package store

import (
	"slices"

	"qdrouter/broker/queue"
)

// A definitionIndex lets a cluster's follower read single definitions, and learn which ones have
// changed. Store.journalMu guards it.
type definitionIndex struct {
	byName map[string]queue.ID // the id of each queue; nil without Options.Indexed
	roles  map[queue.Role]int  // the number of queues with each role
	recent []string            // the queue names of the latest definition changes (see Store.declared), oldest first
}

// minRecentChanges is how many changes a store without queues remembers. The limit grows with the
// number of queues, so that a reader who falls behind and reads all definitions still pays a
// constant amount for each change.
const minRecentChanges = 1024

func newDefinitionIndex(indexed bool) definitionIndex {
	x := definitionIndex{roles: map[queue.Role]int{}}
	if indexed {
		x.byName = map[string]queue.ID{}
	}
	return x
}

func (x *definitionIndex) add(id queue.ID, d *queue.Definition) {
	if x.byName != nil {
		x.byName[d.Name] = id
	}
	x.roles[d.Role]++
}

func (x *definitionIndex) remove(id queue.ID, d *queue.Definition) {
	if x.byName[d.Name] == id {
		delete(x.byName, d.Name)
	}
	x.roles[d.Role]--
}

// noteChange records that the definition of a name was added, changed or removed.
func (s *Store) noteChange(name string) {
	s.declared.Add(1)
	if !s.opt.Indexed {
		return
	}
	x := &s.definitions
	if keep := minRecentChanges + len(s.queues); len(x.recent) >= 2*keep {
		x.recent = slices.Clone(x.recent[len(x.recent)-keep:])
	}
	x.recent = append(x.recent, name)
}

// Definition returns the current definition of the durable queue with that name. It needs
// Options.Indexed.
func (s *Store) Definition(name string) (d queue.Definition, ok bool) {
	s.journalMu.RLock()
	defer s.journalMu.RUnlock()
	if id, ok := s.definitions.byName[name]; ok {
		return *s.queues[id].Definition, true
	}
	return d, false
}

// HasRole reports whether a durable queue has a role that f accepts.
func (s *Store) HasRole(f func(queue.Role) bool) bool {
	s.journalMu.RLock()
	defer s.journalMu.RUnlock()
	for role, count := range s.definitions.roles {
		if count > 0 && f(role) {
			return true
		}
	}
	return false
}

// ChangedSince returns the names whose definitions have changed since [Store.Declared] had the
// value since, and its value now. A name may be repeated. complete is false if the store does not
// remember that far back.
func (s *Store) ChangedSince(since uint64) (names []string, now uint64, complete bool) {
	s.journalMu.RLock()
	defer s.journalMu.RUnlock()
	recent, now := s.definitions.recent, s.declared.Load()
	if now-since > uint64(len(recent)) {
		return nil, now, false
	}
	return slices.Clone(recent[len(recent)-int(now-since):]), now, true
}
