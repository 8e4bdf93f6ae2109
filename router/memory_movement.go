package router

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	"qdrouter/address"
)

// This file records when each address has last taken a message. Senders are slowed only for an
// address that is moving (RT F94a, F94b).

// A movement is about when an address has last taken a message, on the router's clock.
type movement struct{ atomic.Int64 }

// movementStep is the precision of a movement, in nanoseconds. All senders of an address share it, so
// they write it rarely.
const movementStep = int64(100 * time.Millisecond)

func (m *movement) note(now int64) {
	if now-m.Load() > movementStep {
		m.Store(now)
	}
}

// noteMoved records that the address is taking messages. a may be nil.
func (a *addressEntry) noteMoved(now int64) {
	if a != nil {
		a.movedAt.note(now)
	}
}

// movementOf returns the movement of the address to which the copy l goes.
func (cr *connReader) movementOf(l *leg) *movement {
	if l.a == l.m.in.beyond { // the uplink stands for many addresses
		return cr.r.distant.of(distantAddress{cr.remote.Load().tenant, l.m.toHash})
	}
	return &l.a.movedAt
}

// distantMovements has the movements of the addresses that an edge router reaches through its anonymous
// uplink, and for which it therefore has no addressEntry. An entry lasts while a sender refers to it.
type distantMovements struct {
	mu        sync.Mutex
	byAddress map[distantAddress]weak.Pointer[movement]
}

type distantAddress struct {
	tenant address.Space
	hash   uint32 // of the address as the client has written it
}

func newDistantMovements() *distantMovements {
	return &distantMovements{byAddress: map[distantAddress]weak.Pointer[movement]{}}
}

// of returns the movement of an address.
func (d *distantMovements) of(a distantAddress) *movement {
	d.mu.Lock()
	defer d.mu.Unlock()
	if m := d.byAddress[a].Value(); m != nil {
		return m
	}
	m := &movement{}
	d.byAddress[a] = weak.Make(m)
	runtime.AddCleanup(m, d.forgetUnused, a)
	return m
}

func (d *distantMovements) forgetUnused(a distantAddress) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byAddress[a].Value() == nil {
		delete(d.byAddress, a)
	}
}
