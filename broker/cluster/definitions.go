package cluster

import (
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

// Definition returns the durable queue of that name in this member's store.
func (m *Member) Definition(name string) (d queue.Definition, ok bool) {
	if opened := m.fsm.store.Load(); opened != nil {
		return opened.Definition(name)
	}
	return d, false
}

// HasRole reports whether a queue in this member's store has a role that f accepts.
func (m *Member) HasRole(f func(queue.Role) bool) bool {
	opened := m.fsm.store.Load()
	return opened != nil && opened.HasRole(f)
}

// A ChangeCursor is a reader's position among the changes to a member's definitions. The zero value
// has read nothing.
type ChangeCursor struct {
	store    *store.Store
	declared uint64
}

// ReadChanges returns the names whose definitions have changed since the last call with c. If
// complete is false, any definition may have changed: c is new, has fallen behind, or a snapshot
// has replaced the store.
func (m *Member) ReadChanges(c *ChangeCursor) (names []string, complete bool) {
	opened := m.fsm.store.Load()
	if opened == nil {
		return nil, false
	}
	if opened != c.store {
		*c = ChangeCursor{opened, opened.Declared()}
		return nil, false
	}
	names, c.declared, complete = opened.ChangedSince(c.declared)
	return names, complete
}
