package router

import (
	"cmp"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// This file has the gate's rules about what an edge router may host (QUEUE 2.10).

// anyWord is a word that no policy spells out, so that only a wildcard matches it.
var anyWord = "\x00" + RandomName()

// hasAllAfter reports whether the list has every name that continues a text. A pattern may require a number of words, so it
// tests continuations of several lengths.
func hasAllAfter(list *address.List, text, user string) bool {
	return !slices.ContainsFunc([]int{0, 1, 2, 3, 32}, func(more int) bool {
		return !list.Has(text+anyWord+strings.Repeat("/"+anyWord, more), user)
	})
}

// hasTemplate reports whether the list has the names that a template's prefix matches. The prefix is in normal form, which does
// not say how its words were separated: it is enough that the list has them with dots, or with slashes.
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

// hasQueue reports whether the list has a queue or topic. For a declared subscription to a wildcard, it must have all the topics.
func hasQueue(list *address.List, name, user string) bool {
	if who := (principal{user: user}); !who.allowsDeclaredWildcard(list, name) {
		topic, _, _ := queuelink.SplitDeclared(name)
		head, _ := address.Pattern(topic).Head()
		if !hasTemplate(list, queuelink.TemplatePrefix(head), user) {
			return false
		}
	}
	return list.Has(name, user)
}

// hostingLists returns the lists that must have a hosted name. A host both receives the name's messages and delivers them.
func (r *Rights) hostingLists() (receives, delivers *address.List) {
	return cmp.Or(r.Hosted, r.Sources), cmp.Or(r.Hosted, r.Targets)
}

// mayHost reports whether policy lets an edge router announce a record.
func (c *Conn) mayHost(rec queuelink.Record) bool {
	rights, user := c.remote.Load().rights, c.o.User
	switch {
	case rights == nil, rec.Kind == queuelink.Online, rec.Kind == queuelink.Starting:
		return true
	case rec.Kind == queuelink.Serves, isTemporaryNode(rec.Name):
		return c.sponsor() == ""
	}
	receives, delivers := rights.hostingLists()
	if rec.Kind.OfTemplate() {
		return hasTemplate(receives, rec.Name, user) && hasTemplate(delivers, rec.Name, user)
	}
	topic, _, declared := queuelink.SplitDeclared(rec.Name) // whoever may publish to it can fill its subscriptions
	return hasQueue(receives, rec.Name, user) && (delivers.Has(rec.Name, user) || (declared && delivers.Has(topic, user)))
}

// mayList is mayHost for an entry of the edge router's own list.
func (c *Conn) mayList(key directory.Key) bool {
	rec := queuelink.Record{Kind: queuelink.Live, Name: key.Name}
	if key.Template {
		rec.Kind = queuelink.Template
	}
	return c.mayHost(rec)
}

// mayHaveLinks reports whether policy lets an edge router's broker have links for a name, which is "" for a link without a queue. The name
// of a temporary node states the host that has created it.
func (c *Conn) mayHaveLinks(host queuelink.Host, name string) bool {
	creator, _, _ := queuelink.ParseTemporaryName(name)
	return name == "" || name == queuelink.AnyTopic || creator == host || c.mayHost(queuelink.Record{Kind: queuelink.Live, Name: name})
}

// mayServeRoute reports whether the link route of a restricted edge router may take a client's link. c may be nil.
func (c *Conn) mayServeRoute(a *amqp.Attach, name address.Name) bool {
	if c == nil || c.confinement() == "" {
		return true
	}
	if a.Coordinator != nil {
		name = address.NameOf(queuelink.Coordinator)
	}
	peer := c.remote.Load()
	list, delivers := peer.rights.hostingLists()
	if a.Role == amqp.RoleReceiver && a.Source != nil {
		list = delivers
	}
	return list.Has(name.String(), c.o.User) || list.Has(strings.TrimPrefix(name.String(), string(peer.tenant)), c.o.User)
}

// MayRoute reports false if the peer is a restricted edge router whose link route with a key could take no link.
func (c *Conn) MayRoute(key address.Key) bool {
	peer := c.remote.Load()
	if peer.confinement == "" {
		return true
	}
	sends, pattern, _ := key.Route()
	list, delivers := peer.rights.hostingLists()
	head, _ := pattern.Head()
	if head = address.Trim(strings.TrimPrefix(head, string(peer.tenant))); !sends && head != queuelink.AnyTopic {
		list = delivers
	}
	return slices.ContainsFunc([]string{head, strings.ReplaceAll(head, ".", "/"), strings.ReplaceAll(head, "/", ".")}, func(start string) bool {
		return list.Has(start, c.o.User) || list.Enters(address.Space(start+"/"), c.o.User) || list.Enters(address.Space(start+"."), c.o.User) || start == ""
	})
}
