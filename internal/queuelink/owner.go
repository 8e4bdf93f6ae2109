package queuelink

import (
	"fmt"
	"strconv"
	"strings"

	"qdrouter/amqp"
)

// An Owner is the user to whom a subscription with a client id belongs (QUEUE 7.10). It is the same
// at every router, in every vhost and from every network host. The zero value stands for all clients
// without a login, which own nothing.
//
// Brokers store it: the quoted user name, if there is one, followed by the suffix that [Sponsored]
// gives to the clients of a restricted edge router.
type Owner string

// OwnerOf returns the owner for a quota name from [User].
func OwnerOf(user string) Owner {
	var sponsor string
	if vouched := Vouched(user); vouched != user {
		sponsor, _, _ = strings.Cut(vouched, " of ")
		user = user[:strings.LastIndex(user, sponsor)]
	}
	if !strings.HasPrefix(user, `user "`) {
		return Owner(sponsor)
	}
	name := PersonOf(user)
	if name == user { // the name was shortened
		name = strconv.Quote(strings.TrimPrefix(user, `user "`))
	}
	return Owner(name + sponsor)
}

func (o Owner) split() (quotedName, sponsor string) {
	quotedName, _ = strconv.QuotedPrefix(string(o))
	return quotedName, string(o[len(quotedName):])
}

// Admits reports whether a client may use a subscription of o. stated has what policy allows the client.
// A restricted edge router can state any user, so its clients get only the subscriptions that they
// have created through it.
func (o Owner) Admits(client Owner, stated Subscriber) bool {
	name, sponsor := o.split()
	clientName, clientSponsor := client.split()
	isSameUser := name == clientName || stated.Listed
	isSamePlace := clientSponsor == "" || clientSponsor == sponsor || stated.SponsorListed
	return o == "" || (isSameUser && isSamePlace)
}

// QuotaUser returns a quota name whose owner is o. It prefers user, and keeps its tenant.
func (o Owner) QuotaUser(user string) string {
	if o == "" || OwnerOf(user) == o {
		return user
	}
	name, sponsor := o.split()
	if name != "" {
		name = "user " + name
	} else {
		name = "clients"
	}
	if tenant := TenantOf(user); tenant != "" {
		sponsor += " of " + tenant
	}
	return name + sponsor
}

// String returns the owner as management shows it.
func (o Owner) String() string {
	quoted, sponsor := o.split()
	name, _ := strconv.Unquote(quoted)
	if name == "" && sponsor != "" {
		name = "anonymous"
	}
	return name + sponsor
}

// otherOwnerText is part of the protocol, because routers recognize the refusal by it.
const otherOwnerText = "the subscription belongs to another user"

// ErrOtherOwner refuses a client that asks for another user's subscription. It does not name that user.
func ErrOtherOwner(clientID, name string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: fmt.Sprintf(
		"%s: use another client id than %q, list it in the clientIds of your policy group, or have an operator update the user of the subscription %q",
		otherOwnerText, clientID, name)}
}

// IsOtherOwner reports whether a broker's error is that of [ErrOtherOwner].
func IsOtherOwner(e *amqp.Error) bool {
	return e.Condition == amqp.ErrCondUnauthorizedAccess && strings.HasPrefix(e.Description, otherOwnerText)
}
