package web

import (
	"fmt"
	"testing"

	"qdrouter/router"
)

// However many addresses there are, a thousand have series of their own, the same ones from scrape to scrape, and the
// rest are counted together.
func TestAddressMetricsAreBounded(t *testing.T) {
	table := func(from, to int) (list []router.AddressInfo) {
		for i := from; i < to; i++ {
			a := router.AddressInfo{Key: fmt.Sprintf("M0a%04d", i), Subscribers: 1, AddressCounts: &router.AddressCounts{}}
			a.Ingress.Store(2)
			list = append(list, a)
		}
		return append(list, router.AddressInfo{Key: "M0$management", AddressCounts: &router.AddressCounts{}}, router.AddressInfo{Key: "Ltemp.x", AddressCounts: &router.AddressCounts{}})
	}
	var b addressBook
	links := []router.LinkInfo{
		{OwningAddr: "M0a1499", LinkCounts: router.LinkCounts{Undelivered: 3, Unsettled: 4}},
		{OwningAddr: "M0a1499", Incoming: true, ZeroCreditSeconds: 5},
		{OwningAddr: "M0a1499", Incoming: true, CreditAvailable: 1},
	}
	unused := router.AddressInfo{Key: "M0a", Unused: true, AddressCounts: &router.AddressCounts{}} // it must take no address's place
	b.samples(append(table(500, 1500), unused), links)
	got := map[string]float64{}
	for _, s := range b.samples(append(table(0, 1500), unused), links) {
		key := s.Name + " " + s.Labels[0][1]
		if len(s.Labels) > 1 {
			key += " " + s.Labels[1][1]
		}
		got[key] = s.Value
	}
	if want := 12 * 1001; len(got) != want {
		t.Errorf("%d series, want %d", len(got), want)
	}
	for key, want := range map[string]float64{
		"qdr_address_deliveries_total a1499 in": 2, "qdr_address_undelivered a1499": 3, "qdr_address_unsettled a1499": 4, "qdr_address_blocked_senders a1499": 1,
		"qdr_address_deliveries_total other in": 1000, "qdr_address_consumers other": 500,
	} {
		if value, ok := got[key]; value != want || !ok {
			t.Errorf("%s = %v (%v), want %v", key, value, ok, want)
		}
	}
}
