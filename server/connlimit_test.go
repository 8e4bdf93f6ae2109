package server

import "testing"

// CFG P3, P25.
func TestConnLimiterCounts(t *testing.T) {
	g := newConnLimiter(2)
	nothing := func() {}
	a, _ := g.acquire(nothing)
	b, _ := g.acquire(nothing)
	if a == nil || b == nil {
		t.Fatal("a connection within the limit of two was refused")
	}
	if p, n := g.acquire(nothing); p != nil || n != 2 {
		t.Errorf("a third connection at a limit of two: got %v with %d connections, want nil with 2", p, n)
	}
	a.release()
	if p, _ := g.acquire(nothing); p == nil {
		t.Error("a released slot was not reused")
	}
	processed, denied, current := g.counts()
	if processed != 4 || denied != 1 || current != 2 {
		t.Errorf("processed %d, denied %d, current %d, want 4, 1, 2", processed, denied, current)
	}
	if p, _ := newConnLimiter(0).acquire(nothing); p != nil {
		t.Error("maxConnections 0 admitted a connection")
	}
}

// CFG 11.2: if too many connections are in their handshake, the oldest is aborted.
func TestOldestHandshakeIsEvicted(t *testing.T) {
	g := newConnLimiter(100)
	g.handshakeLimit = 2
	var cut []int
	enter := func(i int) *connSlot {
		p, _ := g.acquire(func() { cut = append(cut, i) })
		return p
	}
	enter(0)
	p1 := enter(1)
	p1.opened()
	enter(2)
	if len(cut) != 0 {
		t.Fatalf("the connections %v were aborted with only two handshakes in progress, want none", cut)
	}
	enter(3)
	p4 := enter(4)
	p4.release()
	enter(5)
	if len(cut) != 2 || cut[0] != 0 || cut[1] != 2 {
		t.Errorf("cut %v, want 0 and 2", cut)
	}
	p1.release()
	if _, _, current := g.counts(); current != 4 {
		t.Errorf("%d connections, want 4: aborted connections count until they end", current)
	}
}
