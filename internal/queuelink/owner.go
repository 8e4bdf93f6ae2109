package queuelink

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"qdrouter/amqp"
)

// An Owner is the user to whom a subscription with a client id belongs (QUEUE 7.10). It is the same
// in every vhost and from every network host. The zero value stands for no owner.
//
// Brokers store it: the quoted user name, if there is one, followed by siteMark and the site's login
// for the client of a restricted edge router.
type Owner string

const siteMark = " at site "

// propertySite is the link property with which an interior router names the login of a restricted
// edge router. It is not part of a [Subscriber], because a router drops that from an oversized attach.
const propertySite amqp.Symbol = "qd.site"

// WithSite returns link properties with the login of a restricted edge router, in place of any other.
func WithSite(properties amqp.Raw, login string) amqp.Raw {
	return withProperty(properties, propertySite, Identifier(login))
}

// ParseSite reads the login of a restricted edge router from link properties. It returns "" if there is none.
func ParseSite(properties amqp.Raw) string {
	login, _ := Lookup(properties, propertySite).Text()
	return Identifier(string(login))
}

// OwnerOf returns the owner for a quota name from [User] or [Sponsored], and a site from [ParseSite].
func OwnerOf(user, site string) Owner {
	if site != "" {
		site = siteMark + site
	}
	if !strings.HasPrefix(user, `user "`) {
		return Owner(site)
	}
	name := PersonOf(user)
	if name == user { // the name was shortened
		if vouched := Vouched(user); vouched != user {
			user = strings.TrimSuffix(user, vouched)
		}
		name = strconv.Quote(strings.TrimPrefix(user, `user "`))
	}
	return Owner(name + site)
}

func (o Owner) quotedName() string {
	name, _ := strconv.QuotedPrefix(string(o))
	return name
}

// Site returns the login of the restricted edge router through which the owner has come, or "".
func (o Owner) Site() string {
	return strings.TrimPrefix(string(o[len(o.quotedName()):]), siteMark)
}

// After returns the owner once a client has been admitted. A subscription without an owner goes to that
// client, and so does one whose owner has no name, if the client is at the same site.
func (o Owner) After(client Owner) Owner {
	if o == "" || (o.quotedName() == "" && o.Site() == client.Site()) {
		return client
	}
	return o
}

// ParseOwner is the inverse of [Owner.String].
func ParseOwner(text string) Owner {
	name, site, _ := strings.Cut(text, siteMark)
	return OwnerOf(User(name, "", ""), Identifier(site))
}

// Check returns why a client may not use a subscription of o, or nil. stated has what policy allows the
// client. The error names neither the owner nor its site.
func (o Owner) Check(client Owner, stated Subscriber, clientID, name string) *amqp.Error {
	var why string
	switch {
	case o.Site() != "" && client.Site() != "" && o.Site() != client.Site() && !stated.SponsorListed:
		why = "a client of a site with another login: use another client id than %q, or have an operator update the user of the subscription %q"
	case o.After(client) != client && o.quotedName() != client.quotedName() && !stated.Listed:
		why = "another user: use another client id than %q, list it in the clientIds of your policy group, or have an operator update the user of the subscription %q"
	default:
		return nil
	}
	return &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: otherOwnerText + fmt.Sprintf(why, clientID, name)}
}

// QuotaUser returns a quota name that has the user name of o. It prefers user, and keeps its tenant and
// the suffix from [Sponsored].
func (o Owner) QuotaUser(user string) string {
	if o == "" || OwnerOf(user, o.Site()) == o {
		return user
	}
	name := "clients"
	if quoted := o.quotedName(); quoted != "" {
		name = "user " + quoted
	}
	if vouched := Vouched(user); vouched != user {
		return name + vouched
	}
	if tenant := TenantOf(user); tenant != "" {
		name += " of " + tenant
	}
	return name
}

// String returns the owner as management shows it.
func (o Owner) String() string {
	name, _ := strconv.Unquote(o.quotedName())
	if site := o.Site(); site != "" {
		return cmp.Or(name, "anonymous") + siteMark + site
	}
	return name
}

// otherOwnerText is part of the protocol, because routers recognize the refusal by it.
const otherOwnerText = "the subscription belongs to "

// IsOtherOwner reports whether a broker's error is one of [Owner.Check].
func IsOtherOwner(e *amqp.Error) bool {
	return e.Condition == amqp.ErrCondUnauthorizedAccess && strings.HasPrefix(e.Description, otherOwnerText)
}
