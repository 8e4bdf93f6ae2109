package server

import (
	"fmt"
	"testing"
)

func TestTenantCannotTakeTheNameOfAnothersWaypoint(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL+loopback("acme", "multiTenant: yes", "policyVhost: acme")+section("queue", "name: beta/q"))
	tenant := guardedNetwork{"A": r}.connect(t, "A", "acme")
	for i, tt := range []struct {
		name   string
		status int
	}{{"queue/beta/q", 403}, {"queue/later", 403}, {"queue/acme/q", 201}, {"queues/beta/q", 201}, {"queue/", 201}} {
		got := tenant.ask(addressed, "_local/$management", request("CREATE", "router.config.address", "name", tt.name), map[string]any{"prefix": fmt.Sprint("acme/", i)})
		if got.status != tt.status {
			t.Errorf("%s: %+v, want %d", tt.name, got, tt.status)
		}
	}
}
