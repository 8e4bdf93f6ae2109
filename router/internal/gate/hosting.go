package gate

import (
	"cmp"
	"crypto/rand"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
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
	case !may.Change || may.Scope != access.Network || !hasAllAfter(r.Sources, "", who.User):
		return Trust{confinement: name, sponsor: name}
	case !who.UsesAll() || (r.Hosted != nil && !hasAllAfter(r.Hosted, "", who.User)):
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

// anyWord is a word that no policy spells out, so that only a wildcard matches it.
var anyWord = "\x00" + rand.Text()[:15]

// hasAllAfter reports whether the list allows every name that starts with text. A pattern may
// require a number of words, so it tests names of several lengths.
func hasAllAfter(list *address.List, text, user string) bool {
	return !slices.ContainsFunc([]int{0, 1, 2, 3, 32}, func(more int) bool {
		return !list.Has(text+anyWord+strings.Repeat("/"+anyWord, more), user)
	})
}

// hasTemplate reports whether the list has the names that a template's prefix matches. The prefix
// is in normal form, which does not say how its words were separated: it is enough that the list
// has them with dots, or with slashes.
func hasTemplate(list *address.List, prefix, user string) bool {
	words := strings.Split(prefix, ".")
	if i := slices.Index(words, "#"); i >= 0 {
		words = words[:i]
	}
	if len(words) == 0 {
		return hasAllAfter(list, "", user)
	}
	for i, word := range words {
		if word == "*" {
			words[i] = anyWord
		}
	}
	return slices.ContainsFunc([]string{".", "/"}, func(separator string) bool {
		name := strings.Join(words, separator)
		return list.Has(name, user) && hasAllAfter(list, name+"/", user) && hasAllAfter(list, name+".", user) &&
			(!queuelink.IsOpenPrefix(name) || hasAllAfter(list, name, user))
	})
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

// MayServeRoute reports whether the peer's link route may take a client's link. A restricted edge
// router takes only links to the addresses that it may host.
func (who Principal) MayServeRoute(a *amqp.Attach, name address.Name) bool {
	if !who.Trust.IsConfined() {
		return true
	}
	if a.Coordinator != nil {
		name = address.NameOf(queuelink.Coordinator)
	}
	list, delivers := who.Rights.hostingLists()
	if a.Role == amqp.RoleReceiver && a.Source != nil {
		list = delivers
	}
	return list.Has(name.String(), who.User) || list.Has(strings.TrimPrefix(name.String(), string(who.Tenant)), who.User)
}

// MayRoute reports whether the peer may declare the link route key. A restricted edge router may
// if its policy allows some link that the route matches.
func (who Principal) MayRoute(key address.Key) bool {
	if may := who.Permissions(); access.RoutesAgent(key) && (!may.Change || may.Scope != access.Network) {
		return false
	}
	if who.Role == Client {
		return who.mayRouteAsClient(key)
	}
	if !who.Trust.IsConfined() {
		return true
	}
	sends, pattern, _ := key.Route()
	list, delivers := who.Rights.hostingLists()
	head, _ := pattern.Head()
	head = address.Trim(strings.TrimPrefix(head, string(who.Tenant)))
	if !sends && head != queuelink.AnyTopic {
		list = delivers
	}
	return slices.ContainsFunc([]string{head, strings.ReplaceAll(head, ".", "/"), strings.ReplaceAll(head, "/", ".")}, func(start string) bool {
		return list.Has(start, who.User) || list.Enters(address.Space(start+"/"), who.User) || list.Enters(address.Space(start+"."), who.User) || start == ""
	})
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
