package gate

import (
	"testing"

	"qdrouter/address"
)

// QUEUE 3.19.
func TestTapOfADeadLetterQueueNeedsItsSource(t *testing.T) {
	for _, c := range []struct {
		item, name string
		want       bool
	}{
		{"orders.*", "orders.dead", false},
		{"orders*", "orders.dead", true},
		{"orders.dead", "orders.dead", true},
		{"${user}", "orders.dead", false},
		{"news*", "news.$dead/billing", false},
		{"news*", "news.$dead/app/d", true},
		{"news.%*", "news.%23.$dead/app/d", false},
	} {
		who := Principal{User: "orders.dead", Rights: &Rights{Sources: address.NewList([]string{c.item})}}
		if got := who.MayWatch(c.name); got != c.want {
			t.Errorf("sources %q, tap of %q: got %t, want %t", c.item, c.name, got, c.want)
		}
	}
}
