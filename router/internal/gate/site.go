package gate

import (
	"fmt"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/succession"
)

// This file has the rights that a site of a roster has beside those of any edge router (SEC 13.3).

// SiteSponsor returns the sponsor of a site's brokers. It omits the group, so that a site keeps its brokers
// when it changes groups.
func SiteSponsor(site string) string { return site + " in the roster" }

func (r *Rights) isOfSite() bool { return r.IsHub != nil }

// CheckRosterID returns an error if the roster keeps an edge router from receiving the messages for a router id
// (SEC 13.2). A site has only its name as an id, whatever it may receive from. isListed says that the id is a site's
// name, which any other router needs to have assigned to it.
func (who Principal) CheckRosterID(id string, isListed bool) *amqp.Error {
	isSite := who.Rights != nil && who.Rights.isOfSite()
	switch {
	case isSite && id != who.User:
		return &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: fmt.Sprintf(
			"this login is that of the site %s, but the router's id is %.200s: each site makes its own key with qdrouterd --join", who.User, id)}
	case isListed && who.TitleTo(id) != succession.Assigned:
		return &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: fmt.Sprintf(
			"the id %s belongs to a site of the roster: if this router is that site, run qdrouterd --join, and otherwise give it a unique id", id)}
	}
	return nil
}

// mayAnswer reports whether a site may send to a name because it is a generated reply address. A site learns
// such a name only from a request, because it is random.
func (r *Rights) mayAnswer(name address.Name) bool {
	return r.AnswersRequests && (isDynamicSource(name) || queuelink.IsTemporary(name.String()))
}

// mayAskForSharedFile reports whether a name is the address at which one of a site's hubs serves the shared file.
func (r *Rights) mayAskForSharedFile(name address.Name) bool {
	id := strings.TrimSuffix(strings.TrimPrefix(name.String(), "_topo/0/"), "/"+access.Configuration)
	return r.isOfSite() && name.String() == access.InteriorConfiguration(id) && r.IsHub(id)
}
