package address

import (
	"strings"
	"testing"
)

// A tenant's addresses are private, except those that name a router or that a router generated (CFG U1, U3).
func TestSpace(t *testing.T) {
	acme, err := NewSpace("acme")
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ plain, full string }{
		{"q", "acme/q"}, {"$management", "acme/$management"}, {"_mine", "acme/_mine"}, {"$coordinator", "acme/$coordinator"},
		{"_local/$management", "_local/$management"}, {"_topo/0/A/temp.x", "_topo/0/A/temp.x"}, {"_edge/E/temp.x", "_edge/E/temp.x"},
		{"_$temp.x", "_$temp.x"},
	} {
		if got := acme.Full(tt.plain); got != tt.full {
			t.Errorf("%s is %s, want %s", tt.plain, got, tt.full)
		}
		if got := Space("").Full(tt.plain); got != tt.plain {
			t.Errorf("%s is %s outside of all spaces", tt.plain, got)
		}
	}
}

// For every accepted tenant name, all routers read the tenant's addresses in the same way (CFG U2).
func TestNameOfTenant(t *testing.T) {
	home := Home{ID: "A", Area: "0"}
	for _, tt := range []struct {
		name string
		ok   bool
	}{
		{"acme", true}, {"0.0.0.0", true}, {"localhost:5672", true}, {"[::1]:5672", true}, {"*.example.com/a", true}, {"$default", true},
		{"example.com.", true}, {"_mine", true}, {strings.Repeat("n", maxTenantName), true},
		{"_local", false}, {"_topo", false}, {"_topo/0/B", false}, {"_edge", false}, {"_$temp.x", false}, {"/acme", false},
		{"amqp:", false}, {"amqp://host", false}, {strings.Repeat("n", maxTenantName+1), false},
	} {
		s, err := NewSpace(tt.name)
		if (err == nil) != tt.ok {
			t.Errorf("%q: %v", tt.name, err)
		}
		if err != nil {
			continue
		}
		if key, ok := home.Key(s.Full("q"), '0'); !ok || key != MobileKey('0', tt.name+"/q") {
			t.Errorf("%q: q has the key %q", tt.name, key)
		}
	}
	if s, err := NewSpace(""); s != "" || err != nil {
		t.Errorf("without a name: %q, %v", s, err)
	}
}
