package router

import (
	"fmt"
	"testing"

	"qdrouter/address"
)

func TestOnlyTheEndsOfAWaypointCountClients(t *testing.T) {
	waypoint := &AddressConfig{IngressPhase: 0, EgressPhase: 1}
	for _, c := range []struct {
		key  address.Key
		cfg  *AddressConfig
		want clientEnds
	}{
		{"M0a", nil, clientEnds{send: true, receive: true}},
		{"M0a", &AddressConfig{}, clientEnds{send: true, receive: true}},
		{"M1a", nil, clientEnds{receive: true}},
		{"M0a", waypoint, clientEnds{send: true}},
		{"M1a", waypoint, clientEnds{receive: true}},
		{"M0$management", nil, clientEnds{}},
		{"Ltemp.1", nil, clientEnds{}},
	} {
		if got := clientEndsOf(c.key, c.cfg); got != c.want {
			t.Errorf("%s with %+v: %+v, want %+v", c.key, c.cfg, got, c.want)
		}
	}
}

func TestOnlyTheLatestUnusedAddressesKeepTheirCounts(t *testing.T) {
	var u unusedAddresses
	entry := func(i int) *addressEntry { return newEntry(address.MobileKey('0', fmt.Sprint("a", i)), Balanced) }
	for i := range maxUnusedAddresses + 1 {
		a := entry(i)
		a.FromClients.Store(7)
		u.keep(a)
	}
	u.keep(entry(-1)) // without counts, it evicts nothing
	for i, want := range []uint64{0, 7} {
		a := entry(i)
		u.restore(a)
		if got := a.FromClients.Load(); got != want {
			t.Errorf("address %d returns with the count %d, want %d", i, got, want)
		}
	}
	if got := len(u.rows()); got != maxUnusedAddresses-1 {
		t.Errorf("%d addresses are left, want %d", got, maxUnusedAddresses-1)
	}
}
