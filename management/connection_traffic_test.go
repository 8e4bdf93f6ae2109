package management

import (
	"testing"

	"qdrouter/router"
)

func TestConnectionOfATenantNamesNoUsers(t *testing.T) {
	traffic := &router.ConnectionTraffic{Saturated: true, Shares: []router.TrafficShare{{Address: "other/a", User: "other"}}}
	for tenant, shown := range map[string]bool{"": true, "t/": false} {
		if got := connectionColumns["usedBy"](&router.ConnectionInfo{Tenant: tenant, Traffic: traffic}); (got != nil) != shown {
			t.Errorf("tenant %q: usedBy is %v, want shown = %v", tenant, got, shown)
		}
	}
}
