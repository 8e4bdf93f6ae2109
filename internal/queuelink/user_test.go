package queuelink

import (
	"strings"
	"testing"
)

func TestTenantOf(t *testing.T) {
	long := strings.Repeat("ü", 120)
	names := []string{"", "alice", `a" of "beta/`, `a of `, "a/", long, long + "x"}
	tenants, users := map[string]string{}, map[string]bool{}
	for _, space := range []string{"acme/", `a of "b/`, long[:80] + "/", long + "/", long + "x/"} {
		tenant := TenantOf(InTenant("the queues", space))
		if other, taken := tenants[tenant]; taken || tenant == "" {
			t.Errorf("the spaces %q and %q have the tenant %q", space, other, tenant)
		}
		tenants[tenant] = space
		for _, name := range names {
			user := User(name, space, "::1")
			if got := TenantOf(user); got != tenant || len(user) > maxUser || users[user] {
				t.Errorf("the user %q is too long, is repeated, or has the tenant %q instead of %q", user, got, tenant)
			}
			users[user] = true
		}
	}
	for _, vhost := range []string{"", "vhost", `v" of "beta`} {
		for _, name := range names {
			if user := User(name, vhost, "::1"); TenantOf(user) != "" {
				t.Errorf("the user %q has the tenant %q", user, TenantOf(user))
			}
		}
	}
}

func TestVouchedCutsOnlyAtASponsor(t *testing.T) {
	const forged = "x behind 0123abcd"
	for _, c := range []struct{ name, scope, sponsored string }{
		{"alice", "", ""},
		{forged, "", ""},
		{forged + strings.Repeat("a", 200), "", ""},
		{"alice", forged, ""},
		{forged, "acme/", ` of "acme/"`},
		{"alice", forged + "/", ` of "` + forged + `/"`},
	} {
		user := User(c.name, c.scope, "")
		sponsored := ParseUser(Sponsored(UserProperties(user), c.scope+"q", "ffff0000", nil))
		for user, want := range map[string]string{user: user, sponsored: " behind ffff0000" + c.sponsored} {
			if got := Vouched(user); got != want {
				t.Errorf("Vouched(%q) = %q, want %q", user, got, want)
			}
		}
	}
}
