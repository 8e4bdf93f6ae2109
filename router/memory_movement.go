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

// A movement records when an address has last taken a message. Small messages can pass streams that
// are stuck at one of its consumers, so they say nothing about those.
type movement struct {
	moment        // when the address last took a message of any size
	large  moment // when the address last took a large message, or a part of a streamed one
}

// noteLarge records that the address has taken a large message, or a part of one. m may be nil.
func (m *movement) noteLarge(now int64) {
	if m != nil {
		m.note(now)
		m.large.note(now)
	}
}

// A moment is an approximate time on the router's clock.
type moment struct{ atomic.Int64 }

// momentStep is the precision of a moment, in nanoseconds. All senders of an address share it, so
// they write it rarely.
const momentStep = int64(100 * time.Millisecond)

func (m *moment) note(now int64) {
	if now-m.Load() > momentStep {
		m.Store(now)
	}
}

// noteMoved records that the address is taking messages. a may be nil.
func (a *addressEntry) noteMoved(now int64) {
	if a != nil {
		a.movedAt.note(now)
	}
}

// movementOf returns the record of when the address of the copy l has last taken a message.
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
	hash   uint32 // the hash of the address as the client has written it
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
