package gate

import (
	"cmp"

	"qdrouter/address"
	"qdrouter/internal/access"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// This file has the gate's rules about what an edge router may host (QUEUE 2.10).

// Trust says how far policy limits an edge router. The zero value is full trust.
type Trust struct {
	confinement string // the edge router's user and group, if policy limits it in any way; otherwise ""
	sponsor     string
}

// TrustOf returns how far an edge router is trusted. An edge router that may receive from any
// address and manage the network publishes its brokers' lists itself; for any other, the interior
// router writes them. All its interior routers must agree on this, whatever their release.
func TrustOf(who Principal) Trust {
	r := who.Rights
	if r == nil {
		return Trust{}
	}
	name, may := who.User+" in "+r.Group, r.allowed(who.Tenant)
	if r.isOfSite() {
		name = SiteSponsor(who.User)
	}
	switch {
	case !may.Change || may.Scope != access.Network || !r.Sources.HasAll():
		return Trust{confinement: name, sponsor: name}
	case !who.UsesAll() || (r.Hosted != nil && !r.Hosted.HasAll()):
		return Trust{confinement: name}
	}
	return Trust{}
}

// IsConfined reports whether policy limits the edge router's sources, targets, hosted names or
// management rights, so that its links and the queue names that it advertises must be checked.
func (t Trust) IsConfined() bool { return t.confinement != "" }

// Sponsor returns "USER in GROUP" for an edge router that is not trusted to publish its brokers'
// lists of queue names, so that the interior router writes them, and otherwise "". This is its
// [directory.Source.Sponsor].
func (t Trust) Sponsor() string { return t.sponsor }

// hasTemplate reports whether the list has the names that a template's prefix matches, by the rule for
// the template's link routes. The prefix is in normal form.
func hasTemplate(list *address.List, prefix, user string) bool {
	has := func(start string) bool { return list.Missing(address.Pattern(start+".#"), user) == nil }
	return has(prefix) && (!queuelink.IsOpenPrefix(prefix) || has(prefix+address.AnyWord))
}

// hasQueue reports whether the list allows a queue or topic. For a declared subscription to a
// wildcard, the list must allow all the topics that the wildcard matches.
func hasQueue(list *address.List, name, user string) bool {
	if who := (Principal{User: user}); !who.allowsDeclaredWildcard(list, name) {
		topic, _, _ := queuelink.SplitDeclared(name)
		head, _ := address.Pattern(topic).Head()
		if !hasTemplate(list, queuelink.TemplatePrefix(head), user) {
			return false
		}
	}
	return list.Has(name, user)
}

// hostingLists returns the two address lists that must both allow a name for an edge router to host
// it, because a broker both receives and delivers the name's messages.
func (r *Rights) hostingLists() (receives, delivers *address.List) {
	return cmp.Or(r.Hosted, r.Sources), cmp.Or(r.Hosted, r.Targets)
}

// MayHost reports whether policy lets an edge router advertise rec, a record about one of its
// brokers, queues, topics or templates.
func (who Principal) MayHost(rec queuelink.Record) bool {
	rights, user := who.Rights, who.User
	switch {
	case rights == nil, rec.Kind == queuelink.Online, rec.Kind == queuelink.Starting:
		return true
	case rec.Kind == queuelink.Serves, queuelink.IsTemporary(rec.Name):
		return who.Trust.sponsor == ""
	}
	if receives, delivers := rights.hostingLists(); rec.Kind.OfTemplate() {
		return hasTemplate(receives, rec.Name, user) && hasTemplate(delivers, rec.Name, user)
	}
	return who.mayHostName(rec.Name) || who.mayHostDeadLetters(rec.Name)
}

// mayHostName reports whether the principal's rights list a queue or topic for hosting.
func (who Principal) mayHostName(name string) bool {
	receives, delivers := who.Rights.hostingLists()
	topic, _, declared := queuelink.SplitDeclared(name) // a peer that may publish to the topic can fill its subscriptions anyway
	return hasQueue(receives, name, who.User) && (delivers.Has(name, who.User) || (declared && delivers.Has(topic, who.User)))
}

// MayList reports whether policy lets an edge router have an entry in its broker's list of queues
// and topics.
func (who Principal) MayList(key directory.Key) bool {
	rec := queuelink.Record{Kind: queuelink.Live, Name: key.Name}
	if key.Template {
		rec.Kind = queuelink.Template
	}
	return who.MayHost(rec)
}

// MayHaveLinks reports whether policy lets host, an edge router's broker, have links for a name.
// name is "" for a link without a queue. A broker may always have links for a temporary node that
// it has created.
func (who Principal) MayHaveLinks(host queuelink.Host, name string) bool {
	creator, _, _ := queuelink.ParseTemporaryName(name)
	return name == "" || name == queuelink.AnyTopic || creator == host || who.MayHost(queuelink.Record{Kind: queuelink.Live, Name: name})
}

// MayUseWaypoint reports whether a restricted edge router may ask to reach a queue by ordinary
// message routing: it must be allowed to send to the name or to receive from it.
func (who Principal) MayUseWaypoint(home *address.Home, name string) bool {
	_, refusal := who.CheckSend(home, name)
	return refusal == nil || who.Rights.Sources.Has(name, who.User)
}

// MayLearnRoute reports whether the policy of an edge router allows the prefix or pattern of a link
// route, taken as an address.
func (who Principal) MayLearnRoute(key address.Key) bool {
	rights := who.Rights
	if rights == nil {
		return true
	}
	sends, pattern, _ := key.Route()
	list := rights.Sources
	if sends {
		list = rights.Targets
	}
	return list.Has(key.Text(), who.User) || list.Has(string(pattern), who.User) || list.Has(key.Text()+".#", who.User)
}
