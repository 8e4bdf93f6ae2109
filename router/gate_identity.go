package router

import (
	"crypto/sha256"
	"fmt"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// An edge router states who its clients are, in the properties of its links. Its interior router checks all of that here (QUEUE 2.10).

var errForeignIdentity = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess,
	Description: "link disallowed by local policy: the edge router may not act for that router or tenant"}

// A statement is the attach of an edge router, while its identities are checked.
type statement struct {
	principal
	*amqp.Attach
	address     address.Name
	confinement string // see Conn.confinement
	mark        string // a hash of that, in hexadecimal
}

// vouchFor reports whether the peer may state the identities in an attach. It rewrites those of a restricted edge router, which cannot be
// verified, so that they belong to no other peer.
func (c *Conn) vouchFor(a *amqp.Attach, name address.Name) bool {
	if c.o.Role != RoleEdge || c.r.opts.Mode != Interior {
		return true
	}
	s := statement{principal: c.principal(), Attach: a, address: name, confinement: c.confinement()}
	if s.confinement != "" {
		s.mark = fmt.Sprintf("%x", sha256.Sum256([]byte(s.confinement)))
	}
	switch _, isBrokerLink := queuelink.ParseAddress(terminusOf(a).address); {
	case c.isIDLink(a):
		return s.checkClaim()
	case isBrokerLink:
		s.confineSubscriber()
		return s.checkRouter() && s.checkUser()
	case s.confinement != "":
		s.confineRoutedLink()
	}
	return true
}

// actsFor reports whether a restricted edge router has a part in a tenant.
func (s *statement) actsFor(tenant string) bool {
	space := address.Space(tenant)
	if s.tenant != "" {
		return space == s.tenant
	}
	return s.rights.Sources.Enters(space, s.user) || s.rights.Targets.Enters(space, s.user)
}

// checkRouter refuses the name of another router, whose consumers a broker would displace. A restricted edge router chooses its own id too.
func (s *statement) checkRouter() bool {
	named, ok := queuelink.ParseBinding(s.Properties)
	if ok && named.Router != s.container {
		return false
	}
	if ok && s.confinement != "" {
		named.Router = queuelink.Identifier(named.Router + " " + s.mark[:16])
		s.Properties = named.AddTo(s.Properties)
	}
	return true
}

// checkUser keeps a restricted edge router from the quotas of other users and tenants, and from the subscriptions of other tenants.
func (s *statement) checkUser() bool {
	if s.confinement == "" {
		return true
	}
	s.Properties = queuelink.Sponsored(s.Properties, s.address.String(), s.mark[:8], s.actsFor)
	tenant := queuelink.ParseTopicClient(s.Properties).Tenant
	return tenant == "" || isTemporaryNode(s.address.String()) || s.actsFor(tenant)
}

// confineSubscriber keeps a wildcard within the edge router's sources. A restricted one can neither take over from the network's users nor
// state a future time.
func (s *statement) confineSubscriber() {
	stated := queuelink.ParseSubscriber(s.Properties)
	who := stated
	if s.Role == amqp.RoleReceiver && s.rights != nil && who.Grant >= 0 {
		if own := s.grant(s.address.String()); own < 0 || own > who.Grant {
			who.Grant = own
		}
	}
	if s.confinement != "" && who.Since != 0 {
		who.Since, who.Sponsor = min(who.Since, time.Now().UnixNano()), s.mark[:32]
	}
	if who != stated {
		s.Properties = who.AddTo(s.Properties)
	}
}

// checkClaim applies policy to the claim for a client id. A restricted edge router can neither act for another user nor make its client the
// older one.
func (s *statement) checkClaim() bool {
	claim, host, ok := queuelink.ParseIDClaim(s.Properties)
	if ok && s.confinement != "" {
		if claim.Tenant != "" && !hasAllAfter(s.rights.Sources, claim.Tenant, s.user) {
			return false
		}
		claim.User = fmt.Sprintf("\x00%x", sha256.Sum256([]byte(s.confinement+"\x00"+claim.User)))
		claim.Since = time.Now().UnixMilli()
		s.Properties = claim.Properties(host)
	}
	return s.rights.permitsClientID(claim.ID, s.user)
}

// confineRoutedLink keeps a restricted edge router from other tenants' coordinators, and from posing as another's replication bridge.
func (s *statement) confineRoutedLink() {
	if tenant := queuelink.ParseTenant(s.Properties); tenant != "" && !s.actsFor(tenant) {
		s.Properties = queuelink.WithTenant(s.Properties, "")
	}
	origin, rest := queuelink.CutOrigin(s.Properties)
	if s.Properties = rest; origin.Router == s.container && s.rights.Sources.Has(s.container, s.user) {
		if origin.User != "" {
			origin.User = s.user
		}
		s.Properties = origin.AddTo(rest)
	}
}
