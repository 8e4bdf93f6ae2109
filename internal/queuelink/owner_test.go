package queuelink

import (
	"strings"
	"testing"
)

// QUEUE 7.10.
func TestWhoMayUseASubscription(t *testing.T) {
	type client struct{ user, site string }
	at := func(c client, login, groupDigest string) client {
		user := Sponsored(UserProperties(c.user), "acme/news", groupDigest, func(string) bool { return true })
		return client{ParseUser(user), ParseSite(WithSite(user, login))}
	}
	named := func(name, scope string) client { return client{user: User(name, scope, "10.0.0.1")} }
	atE := func(c client) client { return at(c, "E", "11111111") }
	atF := func(c client) client { return at(c, "F", "22222222") }
	alice, bob, anonymous, long := named("alice", ""), named("bob", ""), named("anonymous", ""), named(strings.Repeat("n", 200), "")
	none, listed, siteListed := Subscriber{}, Subscriber{Listed: true}, Subscriber{SponsorListed: true}
	const admitted, otherUser, otherSite = "", "another user", "a site with another login"
	for _, c := range []struct {
		name            string
		creator, client client
		stated          Subscriber
		want            string
	}{
		{"the creator, from another host and vhost", alice, client{user: User("alice", "vhost", "10.0.0.2")}, none, admitted},
		{"another user", alice, bob, none, otherUser},
		{"another user whose group lists the id", alice, bob, listed, admitted},
		{"a client without a login", alice, anonymous, none, otherUser},
		{"a user after a client without a login", anonymous, bob, none, admitted},
		{"two clients without a login", anonymous, client{user: User("", "", "10.0.0.2")}, none, admitted},
		{"a long name", long, long, none, admitted},
		{"another long name", long, named(strings.Repeat("n", 201), ""), none, otherUser},

		{"the creator at its site", atE(alice), atE(alice), none, admitted},
		{"the same in a tenant", atE(named("alice", "acme/")), atE(named("alice", "acme/")), none, admitted},
		{"the site in another group or vhost", atE(alice), at(alice, "E", "33333333"), none, admitted},
		{"the same with a long name", atE(long), at(long, "E", "33333333"), none, admitted},
		{"the same without a login", atE(anonymous), at(anonymous, "E", "33333333"), none, admitted},
		{"the site at a hub that states no login", atE(alice), at(alice, "", "33333333"), none, admitted},
		{"created through such a hub", at(alice, "", "33333333"), atE(alice), none, admitted},
		{"another user of that site", atE(alice), atE(bob), siteListed, otherUser},
		{"the same, listed by the site", atE(alice), atE(bob), listed, admitted},
		{"the creator at the hub", atE(alice), alice, none, admitted},
		{"another user at the hub", atE(alice), bob, none, otherUser},
		{"an owner without a site, at a site", alice, atE(alice), none, admitted},
		{"another user at that site", alice, atE(bob), none, otherUser},
		{"a site with another login", atE(alice), atF(alice), none, otherSite},
		{"the same, listed by the site", atE(alice), atF(alice), listed, otherSite},
		{"the same, listed by the hub", atE(alice), atF(alice), siteListed, admitted},
		{"another site without logins", atE(anonymous), atF(anonymous), none, otherSite},
		{"a user after a site's client without a login", atE(anonymous), atE(bob), none, admitted},
		{"the same at the hub", atE(anonymous), bob, none, otherUser},
		{"the same at another site", atE(anonymous), atF(bob), none, otherSite},
		{"a name that imitates a site", atE(alice), named("alice at site E", ""), none, otherUser},
	} {
		owner := OwnerOf(c.creator.user, c.creator.site)
		err := owner.Check(OwnerOf(c.client.user, c.client.site), c.stated, "till", "prices")
		if (err == nil) != (c.want == admitted) || (err != nil && !(IsOtherOwner(err) && strings.Contains(err.Description, c.want))) {
			t.Errorf("%s: %v at the subscription of %s: %v, want %q", c.name, c.client, owner, err, c.want)
		}
		if parsed := ParseOwner(owner.String()); parsed != owner && !strings.Contains(c.name, "long") {
			t.Errorf("%s: the owner %s is read back as %q", c.name, owner, string(parsed))
		}
		for _, charged := range []client{named("carol", "acme/"), atF(named("carol", "acme/"))} {
			copied := owner.QuotaUser(charged.user)
			if owner != "" && !strings.Contains(c.name, "long") && (OwnerOf(copied, owner.Site()) != owner || TenantOf(copied) != `"acme/"`) {
				t.Errorf("%s: the quota name %s does not have the owner %s and the tenant acme", c.name, copied, owner)
			}
		}
	}
}
