package server

import (
	"container/list"
	"sync"

	"qdrouter/config"
)

// maxHandshakes is the most incoming connections that may be waiting for their open (CFG 11.2). Beyond it the oldest is aborted: a
// real client finishes in milliseconds, so the oldest is the one most likely to be idle or hostile.
const maxHandshakes = 2000

// A connLimiter counts and limits the incoming connections of all listeners (CFG P3, P25).
type connLimiter struct {
	mu                         sync.Mutex
	limit                      int // the maximum of current
	current, processed, denied int64
	handshaking                list.List // the *connSlot of each connection in its handshake, oldest first
	handshakeLimit             int       // the maximum length of handshaking; tests lower it
}

// A connSlot represents one admitted connection.
type connSlot struct {
	limiter *connLimiter
	abort   func()
	el      *list.Element // the entry in connLimiter.handshaking; nil after the handshake
}

func newConnLimiter(limit int) *connLimiter {
	return &connLimiter{limit: limit, handshakeLimit: maxHandshakes}
}

// setLimit changes the connection limit. Existing connections stay open.
func (g *connLimiter) setLimit(n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.limit = n
}

// connectionLimit returns the maxConnections of the policy section.
func connectionLimit(cfg *config.Config) int {
	return int(clampUint32(cfg.Policy().Int("maxConnections")))
}

// acquire admits a connection, or returns nil at the limit. n is the number of connections before this one. If too many are in
// their handshake, it evicts the oldest. abort is called if this connection is evicted, and must not block.
func (g *connLimiter) acquire(abort func()) (p *connSlot, n int64) {
	p, n, oldest := g.admit(abort)
	if oldest != nil {
		oldest.abort()
	}
	return p, n
}

// admit is the part of acquire that needs the lock. It returns the connection to evict, if any.
func (g *connLimiter) admit(abort func()) (p *connSlot, n int64, oldest *connSlot) {
	g.mu.Lock()
	defer g.mu.Unlock()
	n = g.current
	g.processed++
	if n >= int64(g.limit) {
		g.denied++
		return nil, n, nil
	}
	g.current++
	p = &connSlot{limiter: g, abort: abort}
	p.el = g.handshaking.PushBack(p)
	if g.handshaking.Len() > g.handshakeLimit {
		oldest = g.handshaking.Front().Value.(*connSlot)
		oldest.endHandshakeLocked()
	}
	return p, n, oldest
}

// endHandshakeLocked removes p from the list of handshaking connections.
func (p *connSlot) endHandshakeLocked() {
	if p.el != nil {
		p.limiter.handshaking.Remove(p.el)
		p.el = nil
	}
}

// opened marks the connection's handshake as complete.
func (p *connSlot) opened() {
	p.limiter.mu.Lock()
	defer p.limiter.mu.Unlock()
	p.endHandshakeLocked()
}

// release frees the slot. Call it exactly once.
func (p *connSlot) release() {
	p.limiter.mu.Lock()
	defer p.limiter.mu.Unlock()
	p.endHandshakeLocked()
	p.limiter.current--
}

// abortHandshakes ends all connections that are still in their handshake.
func (g *connLimiter) abortHandshakes() {
	g.mu.Lock()
	var slots []*connSlot
	for el := g.handshaking.Front(); el != nil; el = el.Next() {
		slots = append(slots, el.Value.(*connSlot))
	}
	g.mu.Unlock()
	for _, p := range slots {
		p.abort()
	}
}

// counts returns the socket-level counters of the policy entity (CFG P25).
func (g *connLimiter) counts() (processed, denied, current int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.processed, g.denied, g.current
}
