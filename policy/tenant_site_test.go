package policy

import "testing"

// CFG U2a: without a policy, a tenant's site may use its own space, and nothing else.
func TestRightsOfATenantsSite(t *testing.T) {
	r, err := tenantRights(nil, "acme")
	if err != nil || !r.DynamicLinkRoutes {
		t.Fatalf("rights %+v and error %v, want link routes", r, err)
	}
	for name, want := range map[string]bool{"acme/orders": true, "acme.eu/orders": false, "orders": false, "$subscription": false, "_topo/0/H/$configuration": false} {
		if r.Sources.Has(name, "") != want || r.Targets.Has(name, "") != want {
			t.Errorf("the site may use %s: %t", name, !want)
		}
	}
	if _, err := tenantRights(nil, ""); err == nil {
		t.Error("a site without a tenant is admitted")
	}
}
