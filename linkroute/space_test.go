package linkroute

import (
	"slices"
	"testing"

	"qdrouter/router"
)

// RT L14: delExternalPrefix is removed first, then addExternalPrefix is added. Replies are translated in reverse.
func TestExternalPrefix(t *testing.T) {
	for _, tt := range []struct{ add, del, client, container string }{
		{"bar.", "", "foo.x", "bar.foo.x"},
		{"", "qdr-a.", "qdr-a.x", "x"},
		{"b/", "a/", "a/x", "b/x"},
		{"", "qdr-a.", "qdr-a.", "qdr-a."}, // nothing would be left of it
		{"", "qdr-a.", "other", "other"},
		{"", "", "x", "x"},
	} {
		s := &routeTarget{addPrefix: tt.add, delPrefix: tt.del}
		if got := s.toExternal(tt.client); got != tt.container {
			t.Errorf("%+v: the container is asked for %q", tt, got)
		}
		if got := s.fromExternal(tt.container, tt.client); got != tt.client {
			t.Errorf("%+v: the client gets %q", tt, got)
		}
	}
}

// RT L16 to L18: local connections are used first, in turn, then routers in index order whatever their cost. The rotation restarts
// when costs change.
func TestChoose(t *testing.T) {
	a, b := new(router.Conn), new(router.Conn)
	s := &routeTarget{}
	everywhere := func(string) bool { return true }
	if c, id := s.choose(everywhere); c != nil || id != "" {
		t.Fatalf("chose %v %q, want no destination", c, id)
	}
	s.setRemote("C", 3, true)
	s.setRemote("A", 1, true)
	s.setRemote("B", 2, true)
	s.setRemote("B", 2, true)
	want := func(reachable func(string) bool, want ...string) {
		t.Helper()
		var got []string
		for range want {
			_, id := s.choose(reachable)
			got = append(got, id)
		}
		if !slices.Equal(got, want) {
			t.Errorf("chose %q, want %q", got, want)
		}
	}
	want(everywhere, "A", "B", "C", "A")
	s.lastRemote = 0 // costs have changed
	want(everywhere, "A", "B")
	want(func(id string) bool { return id != "C" }, "A", "B", "A")
	want(func(string) bool { return false }, "", "")
	s.setRemote("B", 2, false)
	want(everywhere, "C", "A", "C")
	s.addConn(a)
	s.addConn(b)
	s.addConn(b)
	for i, c := range []*router.Conn{a, b, a, b} {
		if got, id := s.choose(everywhere); got != c || id != "" {
			t.Errorf("choice %d: %p %q", i, got, id)
		}
	}
	s.removeConn(b) // one of its two link routes
	if len(s.conns) != 2 {
		t.Errorf("%d connections", len(s.conns))
	}
	s.removeConn(b)
	s.removeConn(a)
	s.removeConn(a)
	want(everywhere, "A")
}
