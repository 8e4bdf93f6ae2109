package server

import (
	"container/list"
	"sync"

	"qdrouter/config"
)

// maxHandshakes is the most incoming connections that may be waiting for their open (CFG 11.2). Beyond it the oldest is aborted: a
// real client finishes in milliseconds, so the oldest is the one most likely to be idle or hostile.
const maxUnfinished = 2000

// A connLimiter counts and limits the incoming connections of all listeners (CFG P3, P25).
type gate struct {
	mu                         sync.Mutex
	limit                      int // the maximum of current
	current, processed, denied int64
	unfinished                 list.List // the *connSlot of each connection in its handshake, oldest first
	most                       int       // the maximum length of handshaking; tests lower it
}

// A connSlot represents one admitted connection.
type pass struct {
	gate *gate
	cut  func()
	el   *list.Element // the entry in connLimiter.handshaking; nil after the handshake
}

func newGate(limit int) *gate { return &gate{limit: limit, most: maxUnfinished} }

// setLimit changes the connection limit. Existing connections stay open.
func (g *gate) setLimit(n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.limit = n
}

// connectionLimit returns the maxConnections of the policy section.
func connectionLimit(cfg *config.Config) int { return int(clamp(cfg.Policy().Int("maxConnections"))) }

// acquire admits a connection, or returns nil at the limit. n is the number of connections before this one. abort is called if the
// connection is evicted during its handshake, and must not block.
func (g *gate) enter(abort func()) (p *pass, n int64) {
	p, n, oldest := g.admit(abort)
	if oldest != nil {
		oldest.cut()
	}
	return p, n
}

// admit is the part of acquire that needs the lock. It returns the connection to evict, if any.
func (g *gate) admit(abort func()) (p *pass, n int64, oldest *pass) {
	g.mu.Lock()
	defer g.mu.Unlock()
	n = g.current
	g.processed++
	if n >= int64(g.limit) {
		g.denied++
		return nil, n, nil
	}
	g.current++
	p = &pass{gate: g, cut: abort}
	p.el = g.unfinished.PushBack(p)
	if g.unfinished.Len() > g.most {
		oldest = g.unfinished.Front().Value.(*pass)
		oldest.finish()
	}
	return p, n, oldest
}

// endHandshakeLocked removes p from the list of handshaking connections.
func (p *pass) finish() {
	if p.el != nil {
		p.gate.unfinished.Remove(p.el)
		p.el = nil
	}
}

// opened marks the connection's handshake as complete.
func (p *pass) opened() {
	p.gate.mu.Lock()
	defer p.gate.mu.Unlock()
	p.finish()
}

// release frees the slot. Call it exactly once.
func (p *pass) leave() {
	p.gate.mu.Lock()
	defer p.gate.mu.Unlock()
	p.finish()
	p.gate.current--
}

// abortHandshakes ends all connections that are still in their handshake.
func (g *gate) cutUnfinished() {
	g.mu.Lock()
	var slots []*pass
	for el := g.unfinished.Front(); el != nil; el = el.Next() {
		slots = append(slots, el.Value.(*pass))
	}
	g.mu.Unlock()
	for _, p := range slots {
		p.cut()
	}
}

// counts returns the socket-level counters of the policy entity (CFG P25).
func (g *gate) counts() (processed, denied, current int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.processed, g.denied, g.current
}
