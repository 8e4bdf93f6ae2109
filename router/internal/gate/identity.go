package gate

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// An edge router states who its clients are, in the properties of its links. Its interior router
// checks all of that here (QUEUE 2.10).

// ErrForeignIdentity refuses an attach for which [Principal.Vouch] reports false.
var ErrForeignIdentity = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess,
	Description: "link disallowed by local policy: the edge router may not act for that router or tenant"}

// A statement is an edge router's attach, while the identities that it states for its client, such
// as the user, tenant and router, are checked against policy.
type statement struct {
	Principal
	attach  *amqp.Attach
	address address.Name
	now     time.Time
	mark    string // a hexadecimal hash of a restricted edge router's user and group
}

func (who Principal) statementOf(a *amqp.Attach, name address.Name, now time.Time) statement {
	s := statement{Principal: who, attach: a, address: name, now: now}
	if who.Trust.IsConfined() {
		s.mark = fmt.Sprintf("%x", sha256.Sum256([]byte(who.Trust.confinement)))
	}
	return s
}

// Vouch reports whether an edge router may state the identities in an attach. It rewrites those of
// a restricted one, which cannot be verified, so that they belong to no other peer.
func (who Principal) Vouch(a *amqp.Attach, name address.Name, now time.Time) bool {
	s := who.statementOf(a, name, now)
	switch _, isBrokerLink := queuelink.ParseAddress(TerminusOf(a).Address); {
	case isBrokerLink:
		s.confineSubscriber()
		return s.checkRouter() && s.checkUser()
	case who.Trust.IsConfined():
		s.confineRoutedLink()
	}
	return true
}

// VouchForClaim reports whether an edge router may reserve the client id that an attach names. Like
// [Principal.Vouch], it rewrites the identities that a restricted edge router states.
func (who Principal) VouchForClaim(a *amqp.Attach, now time.Time) bool {
	s := who.statementOf(a, address.Name{}, now)
	return s.checkClaim()
}

// actsFor reports whether a restricted edge router may act for a tenant: it belongs to that tenant
// or, if it has none, its sources or targets include addresses of the tenant.
func (s *statement) actsFor(tenant string) bool {
	space := address.Space(tenant)
	if s.Tenant != "" {
		return space == s.Tenant
	}
	return s.Rights.Sources.Enters(space, s.User) || s.Rights.Targets.Enters(space, s.User)
}

// checkRouter refuses a link to a queue whose properties name another router as the client's
// router, because a broker would displace that router's consumers. A restricted edge router can
// choose its own id freely, so the id gets a suffix derived from its user and group.
func (s *statement) checkRouter() bool {
	named, ok := queuelink.ParseBinding(s.attach.Properties)
	if ok && named.Router != s.Container {
		return false
	}
	if ok && s.Trust.IsConfined() {
		named.Router = queuelink.Identifier(named.Router + " " + s.mark[:16])
		s.attach.Properties = named.AddTo(s.attach.Properties)
	}
	return true
}

// checkUser keeps a restricted edge router from the quotas of other users and tenants, and from the
// subscriptions of other tenants.
func (s *statement) checkUser() bool {
	if !s.Trust.IsConfined() {
		return true
	}
	s.attach.Properties = queuelink.Sponsored(s.attach.Properties, s.address.String(), s.mark[:8], s.actsFor)
	tenant := queuelink.ParseTopicClient(s.attach.Properties).Tenant
	return tenant == "" || queuelink.IsTemporary(s.address.String()) || s.actsFor(tenant)
}

// confineSubscriber narrows the wildcard grant in an attach to the edge router's own sources. It
// also keeps a restricted edge router from taking over the subscriptions of other users, and from
// stating an attach time in the future. It adds that router's login, which a subscription's owner includes.
func (s *statement) confineSubscriber() {
	stated := queuelink.ParseSubscriber(s.attach.Properties)
	who := stated
	if s.attach.Role == amqp.RoleReceiver && s.Rights != nil && who.Grant >= 0 {
		if own := s.Grant(s.address.String()); own < 0 || own > who.Grant {
			who.Grant = own
		}
	}
	if s.Trust.IsConfined() && who.Since != 0 {
		who.Now, who.Sponsor = s.now.UnixNano(), s.mark[:32]
		who.Since = who.Now - int64(min(max(stated.AgeAt(s.now), 0), time.Duration(who.Now-1)))
	}
	if id := queuelink.ParseTopicClient(s.attach.Properties).Container; s.Trust.IsConfined() && s.attach.Role == amqp.RoleReceiver && id != "" {
		who.SponsorListed = s.Rights.ClientIDs != nil && s.MayHoldClientID(id)
		s.attach.Properties = queuelink.WithSite(s.attach.Properties, cmp.Or(s.User, "anonymous"))
	}
	if who != stated {
		s.attach.Properties = who.AddTo(s.attach.Properties)
	}
}

// checkClaim applies policy to the claim for a client id. It rewrites the user and time in a
// restricted edge router's claim, so that the router can neither act for another user nor make its
// client's connection appear older.
func (s *statement) checkClaim() bool {
	claim, host, ok := queuelink.ParseIDClaim(s.attach.Properties)
	if ok && s.Trust.IsConfined() {
		if claim.Tenant != "" && !s.Rights.Sources.HasAllAfter(claim.Tenant, s.User) {
			return false
		}
		claim.User = fmt.Sprintf("\x00%x", sha256.Sum256([]byte(s.Trust.confinement+"\x00"+claim.User)))
		claim.Since = s.now.UnixMilli()
		s.attach.Properties = claim.Properties(host)
	}
	return s.MayHoldClientID(claim.ID)
}

// confineRoutedLink keeps a restricted edge router from other tenants' coordinators, and from
// posing as another's replication bridge.
func (s *statement) confineRoutedLink() {
	if tenant := queuelink.ParseTenant(s.attach.Properties); tenant != "" && !s.actsFor(tenant) {
		s.attach.Properties = queuelink.WithTenant(s.attach.Properties, "")
	}
	origin, rest := queuelink.CutOrigin(s.attach.Properties)
	s.attach.Properties = rest
	if origin.Router == s.Container && s.Rights.Sources.Has(s.Container, s.User) {
		if origin.User != "" {
			origin.User = s.User
		}
		origin.Manages = false
		s.attach.Properties = origin.AddTo(rest)
	}
}
