package router

import "time"

// A Reconciler keeps one object at the interior router, a link or a link route, in the state that the edge router wants: present or
// absent. Each method takes an event and returns the action to perform. Only one operation is in flight at a time, so an object
// that is wanted only briefly leaves nothing behind (EDGE 3.8, 4.2). The zero value is absent and not wanted.
type mirror struct {
	wanted bool
	state  mirrorState
	failed int // consecutive refusals
}

type mirrorState uint8

const (
	mirrorAbsent mirrorState = iota
	mirrorMaking             // creation requested, no reply yet
	mirrorPresent
	mirrorRemoving // removal requested, no reply yet
	mirrorResting  // refused or removed by the interior router; waiting to retry
)

// An Action is the step that the owner of a Reconciler must perform next.
type mirrorStep uint8

// The actions.
const (
	mirrorNothing mirrorStep = iota
	mirrorMake               // create the object, then call Created or Refused
	mirrorRemove             // remove the object, then call Removed
	mirrorRest               // call Retry after Backoff
)

// Want sets whether the object should exist.
func (m *mirror) want(on bool) mirrorStep {
	m.wanted = on
	switch {
	case on && m.state == mirrorAbsent:
		m.state = mirrorMaking
		return mirrorMake
	case !on && m.state == mirrorPresent:
		m.state = mirrorRemoving
		return mirrorRemove
	case !on && m.state == mirrorResting:
		m.state, m.failed = mirrorAbsent, 0
	}
	return mirrorNothing
}

// Created records that the object now exists.
func (m *mirror) made() mirrorStep {
	if m.state != mirrorMaking {
		return mirrorNothing
	}
	m.state = mirrorPresent
	if m.wanted {
		return mirrorNothing
	}
	return m.want(false)
}

// Removed records that the requested removal is complete.
func (m *mirror) removed() mirrorStep {
	m.state, m.failed = mirrorAbsent, 0
	return m.want(m.wanted)
}

// Refused records that the interior router has refused to create the object, or has removed it unasked.
func (m *mirror) refused() mirrorStep {
	if !m.wanted {
		m.state, m.failed = mirrorAbsent, 0
		return mirrorNothing
	}
	m.state = mirrorResting
	m.failed++
	return mirrorRest
}

// The delay after the first refusal, and the longest delay (EDGE 4.4, 5.3).
const (
	mirrorPause   = 5 * time.Second
	mirrorLongest = 5 * time.Minute
)

// Backoff returns the delay before the next attempt. It doubles with each consecutive refusal.
func (m *mirror) pause() time.Duration {
	return min(mirrorPause<<min(m.failed-1, 10), mirrorLongest)
}

// Retry records that the backoff delay has passed. A call from a stale timer is harmless.
func (m *mirror) due() mirrorStep {
	if m.state != mirrorResting {
		return mirrorNothing
	}
	m.state = mirrorMaking
	return mirrorMake
}

// Idle reports whether the object is absent and not wanted, so that the Reconciler can be discarded.
func (m *mirror) idle() bool { return !m.wanted && m.state == mirrorAbsent }
