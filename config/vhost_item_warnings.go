package config

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/internal/queuelink"
)

// This file has the warnings about items of a group's lists that allow less, or more, than they seem to.

// listOf compiles items of a group's attribute.
func listOf(attr string, items ...string) *address.List {
	if strings.HasSuffix(attr, "Pattern") {
		return address.NewPatternList(items)
	}
	return address.NewList(items)
}

// admitsAnyName reports whether the group can have users that it does not list.
func (g *VhostGroup) admitsAnyName() bool {
	return g.Name == "$default" || slices.Contains(g.List("users"), "*") || len(g.List("tokenGroups")) > 0
}

// userItemWarnings names the items in which one user's name can be taken for the start or end of another's (CFG P19, P20).
func (g *VhostGroup) userItemWarnings() (texts []string) {
	users, anyName := g.List("users"), g.admitsAnyName()
	for _, attr := range []string{"sources", "targets", "sourcePattern", "targetPattern", "clientIds", "hostedAddresses"} {
		for _, item := range g.List(attr) {
			_, after, hasUser := strings.Cut(item, address.UserToken)
			if !hasUser {
				continue
			}
			list := listOf(attr, item)
			excludes := func(user string) bool { return !list.HasText(strings.Replace(item, address.UserToken, user, 1), user) }
			delimiter, open := strings.CutSuffix(after, "*")
			if strings.HasSuffix(attr, "Pattern") {
				delimiter, open = ".", false
			}
			longer := "a" + delimiter + "b"
			switch i := slices.IndexFunc(users, excludes); {
			case i >= 0:
				texts = append(texts, fmt.Sprintf("%s: '%s' does not apply to the user '%s', whose name is not one word: list that user's addresses instead", attr, item, users[i]))
			case delimiter == "/": // the recommended form
			case attr == "hostedAddresses" && excludes(longer): // the form for sites; a hub reports each queue that it refuses
			case anyName && excludes(longer):
				texts = append(texts, fmt.Sprintf("%s: '%s' does not apply to a user whose name is not one word, such as '%s'", attr, item, longer))
			case anyName && open:
				texts = append(texts, fmt.Sprintf("%s: '%s' gives the user 'a' the addresses of the user '%s': put '/' after %s", attr, item, longer, address.UserToken))
			}
		}
	}
	return texts
}

// A guardedKind is a kind of queue that a group cannot consume merely because a wildcard in its sources
// matches the queue's name (QUEUE 3.19, 7.13).
type guardedKind struct {
	// names lists the queues of this kind that the configuration mentions.
	names []string
	lacks func(sources *address.List, name, user string) bool
	// warning is the format of the warning about an item that matches a queue but does not grant access to it.
	warning string
}

func (c *Config) guardedKinds() []guardedKind {
	subscriptions := guardedKind{lacks: queuelink.LacksDeclared,
		warning: "does not open declared subscriptions, such as '%s': list those that the group consumes"}
	for _, e := range c.declaredSubscriptions() {
		subscriptions.names = append(subscriptions.names, e.Str("name"))
	}
	deadLetters := guardedKind{warning: "does not open '%s', which has the name of a default dead-letter queue: list that name if the group consumes it",
		lacks: func(sources *address.List, name, user string) bool {
			source := queuelink.DeadLetterSource(name)
			return !sources.HasExactly(name) && !sources.Has(source, user)
		}}
	for _, e := range slices.Concat(c.Of("queue"), c.Of("queueTemplate"), c.Of("topic"), c.Of("topicTemplate")) {
		names := []string{e.Str("deadLetterAddress"), e.Str("expiryAddress")}
		if e.Type.Name == "queue" {
			names = append(names, e.Str("name"))
		}
		for _, name := range names {
			isTopic := func(topic *Entity) bool { return topic.Str("name") == name }
			if queuelink.DeadLetterSource(name) != "" && !slices.ContainsFunc(c.Of("topic"), isTopic) {
				deadLetters.names = append(deadLetters.names, address.Plain(name))
			}
		}
	}
	return []guardedKind{subscriptions, deadLetters}
}

// likelyUsers returns the users for which ${user} could match a queue's name: those that the group lists and, if it admits
// others, each word of the name. A word with the "::" of a subscription is not a user's name.
func (g *VhostGroup) likelyUsers(name string) []string {
	if !g.admitsAnyName() {
		return g.List("users")
	}
	words := slices.DeleteFunc(address.Pattern(name).Tokens(), func(word string) bool { return strings.Contains(word, "::") })
	return append(words, g.List("users")...)
}

// guardedWarnings returns a warning for each item of the group's sources that matches a guarded queue of the
// configuration, but does not grant access to it. A tenant's sources omit the vhost's name, so each queue is
// also checked without that prefix.
func (g *VhostGroup) guardedWarnings(vhost string, kinds []guardedKind) (texts []string) {
	for _, attr := range []string{"sources", "sourcePattern"} {
		all := listOf(attr, g.List(attr)...)
		for _, item := range g.List(attr) {
			list := listOf(attr, item)
			for _, kind := range kinds {
				withholds := func(name string) bool {
					users := []string{""}
					if strings.Contains(item, address.UserToken) {
						users = g.likelyUsers(name)
					}
					return slices.ContainsFunc(users, func(user string) bool { return list.Has(name, user) && kind.lacks(all, name, user) })
				}
				for _, name := range kind.names {
					if own, ofTenant := strings.CutPrefix(name, vhost+"/"); withholds(name) || (ofTenant && withholds(own)) {
						texts = append(texts, fmt.Sprintf("%s: '%s' "+kind.warning, attr, item, name))
						break
					}
				}
			}
		}
	}
	return texts
}

// declaredSubscriptions returns the subscription sections, and the queues that routers take for subscriptions of a topic.
func (c *Config) declaredSubscriptions() []*Entity {
	var templates queuelink.Templates[bool]
	topics := map[string]bool{}
	for _, e := range c.Of("topicTemplate") {
		templates.Set(e.Str("prefix"), true)
	}
	for _, e := range c.Of("topic") {
		topics[e.Str("name")] = true
	}
	return slices.Concat(c.Of("subscription"), slices.DeleteFunc(slices.Clone(c.Of("queue")), func(e *Entity) bool {
		topic, _, ok := queuelink.SplitDeclared(e.Str("name"))
		covered, _ := templates.Match(topic)
		return !ok || !(covered || topics[topic])
	}))
}
