// Package edgeproto holds the decisions of an edge router that need no socket, clock or goroutine
// (IR 6).
package edgeproto

import (
	"time"

	"qdrouter/internal/timing"
)

// A Reconciler keeps one object at the interior router, a link or a link route, in the state that
// the edge router wants: present or absent. Each method takes an event and returns the action to
// perform. Only one operation is in flight at a time, so an object that is wanted only briefly
// leaves nothing behind (EDGE 3.8, 4.2). The zero value is absent and not wanted.
type Reconciler struct {
	wanted   bool
	state    state
	refusals int // consecutive refusals
}

type state uint8

const (
	absent   state = iota
	creating       // creation requested, no reply yet
	present
	removing   // removal requested, no reply yet
	backingOff // refused or removed by the interior router; waiting to retry
)

// An Action is the step that the owner of a Reconciler must perform next.
type Action uint8

// The actions.
const (
	None   Action = iota
	Create        // create the object, then call Created or Refused
	Remove        // remove the object, then call Removed
	Wait          // call Retry after Backoff
)

// Want sets whether the object should exist.
func (m *Reconciler) Want(on bool) Action {
	m.wanted = on
	switch {
	case on && m.state == absent:
		m.state = creating
		return Create
	case !on && m.state == present:
		m.state = removing
		return Remove
	case !on && m.state == backingOff:
		m.state, m.refusals = absent, 0
	}
	return None
}

// Created records that the object now exists.
func (m *Reconciler) Created() Action {
	if m.state != creating {
		return None
	}
	m.state = present
	if m.wanted {
		return None
	}
	return m.Want(false)
}

// Removed records that the requested removal is complete.
func (m *Reconciler) Removed() Action {
	m.state, m.refusals = absent, 0
	return m.Want(m.wanted)
}

// Refused records that the interior router has refused to create the object, or has removed it
// unasked.
func (m *Reconciler) Refused() Action {
	if !m.wanted {
		m.state, m.refusals = absent, 0
		return None
	}
	m.state = backingOff
	m.refusals++
	return Wait
}

// The delay after the first refusal, and the longest delay (EDGE 4.4, 5.3).
const (
	firstBackoff = 5 * time.Second
	maxBackoff   = 5 * time.Minute
)

// Backoff returns the delay before the next attempt. It doubles with each consecutive refusal, up
// to maxBackoff. Call it only for a Wait action: it panics if no refusal is recorded.
func (m *Reconciler) Backoff() time.Duration {
	return timing.Backoff{First: firstBackoff, Max: maxBackoff}.After(m.refusals)
}

// Retry records that the backoff delay has passed. A call from a stale timer is harmless.
func (m *Reconciler) Retry() Action {
	if m.state != backingOff {
		return None
	}
	m.state = creating
	return Create
}

// Idle reports whether the object is absent and not wanted, so that the Reconciler can be
// discarded.
func (m *Reconciler) Idle() bool { return !m.wanted && m.state == absent }

// Wanted returns the value that was last passed to Want.
func (m *Reconciler) Wanted() bool { return m.wanted }

// Present reports whether the object exists and is not being removed.
func (m *Reconciler) Present() bool { return m.state == present }
