package queuelink

import (
	"strings"
	"testing"
)

// QUEUE 7.10.
func TestWhoMayUseASubscription(t *testing.T) {
	behind := func(user, site string) string {
		return ParseUser(Sponsored(UserProperties(user), "acme/news", site, func(string) bool { return true }))
	}
	alice, bob, anonymous := User("alice", "", "10.0.0.1"), User("bob", "", "10.0.0.1"), User("anonymous", "", "10.0.0.1")
	long := strings.Repeat("n", 200)
	listed, siteListed := Subscriber{Listed: true}, Subscriber{SponsorListed: true}
	for _, c := range []struct {
		name, creator, client string
		stated                Subscriber
		want                  bool
	}{
		{"the creator, from another host and vhost", alice, User("alice", "vhost", "10.0.0.2"), Subscriber{}, true},
		{"another user", alice, bob, Subscriber{}, false},
		{"another user whose group lists the id", alice, bob, listed, true},
		{"a client without a login", alice, anonymous, Subscriber{}, false},
		{"a user after a client without a login", anonymous, bob, Subscriber{}, true},
		{"two clients without a login", anonymous, User("", "", "10.0.0.2"), Subscriber{}, true},
		{"a long name", User(long, "", ""), User(long, "", ""), Subscriber{}, true},
		{"another long name", User(long, "", ""), User(long+"x", "", ""), Subscriber{}, false},

		{"the creator at its site", behind(alice, "11111111"), behind(alice, "11111111"), Subscriber{}, true},
		{"the same in a tenant", behind(User("alice", "acme/", ""), "11111111"), behind(User("alice", "acme/", ""), "11111111"), Subscriber{}, true},
		{"another user of that site", behind(alice, "11111111"), behind(bob, "11111111"), siteListed, false},
		{"the same, listed by the site", behind(alice, "11111111"), behind(bob, "11111111"), listed, true},
		{"the creator at the hub", behind(alice, "11111111"), alice, Subscriber{}, true},
		{"a site that states the creator's name", alice, behind(alice, "11111111"), listed, false},
		{"the same, listed by the hub", alice, behind(alice, "11111111"), siteListed, true},
		{"another site without logins", behind(anonymous, "11111111"), behind(anonymous, "22222222"), Subscriber{}, false},
		{"a name that imitates a site", behind(alice, "11111111"), User("alice behind 11111111", "", ""), Subscriber{}, false},
	} {
		owner := OwnerOf(c.creator)
		if got := owner.Admits(OwnerOf(c.client), c.stated); got != c.want {
			t.Errorf("%s: %s at the subscription of %s: %v, want %v", c.name, c.client, c.creator, got, c.want)
		}
		if copied := owner.QuotaUser(User("carol", "acme/", "")); owner != "" && !strings.Contains(c.name, "long") && OwnerOf(copied) != owner {
			t.Errorf("%s: the quota name %s does not have the owner %s", c.name, copied, owner)
		}
	}
}
