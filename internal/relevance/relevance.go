// Package relevance decides which management entities concern one address (MG 4.2). A router applies it to a QUERY, so that
// qdstat --why need not fetch the rows of all other addresses.
//
// Qpid Dispatch returns every row, so a tool must reach the same conclusions with and without the filter. When --why comes to read a
// row of another address, [Filter.Rows] must keep that row.
package relevance

import (
	"cmp"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/problem"
	"qdrouter/internal/queuelink"
)

// Property is the application property of a QUERY that names the address.
const Property = "concerning"

// maxSimilar is how many rows of a table are kept only for a similar name. Senders and receivers count separately.
const maxSimilar = 50

// A Table has the entities of one type that the requester may see.
type Table interface {
	Len() int
	Column(attribute string) func(row int) any
}

// A Filter selects the entities that concern an address.
type Filter struct{ spellings []spelling }

// A spelling is the address as the user has written it, or as routers read it.
type spelling struct {
	text   string
	words  queuelink.Words
	normal Normal
}

// New returns the filter for an address.
func New(text string) Filter {
	var f Filter
	for _, name := range slices.Compact([]string{text, cmp.Or(address.Plain(text), text)}) {
		f.spellings = append(f.spellings, spelling{name, queuelink.WordsOf(name), Normalize(name)})
	}
	return f
}

// Rows returns the rows of t that concern the address, in their order. entityType is the short name of t's type. links returns the
// router's links, which decide for its connections. ok is false for a type that is not filtered.
func (f Filter) Rows(entityType string, t Table, links func() Table) (rows []int, ok bool) {
	switch entityType {
	case "router.address":
		key := texts(t, "key")
		return where(t, func(i int) bool { return f.is(nameInKey(key(i))) }), true
	case "router.link":
		key := texts(t, "owningAddr")
		return f.withSimilar(t, f.linkTest(t), func(i int) string { return nameInKey(key(i)) }), true
	case "connection":
		return where(t, f.connectionTest(t, links())), true
	case "queue":
		return f.queueRows(t, texts(t, "name")), true
	case "subscription":
		return f.queueRows(t, texts(t, "queue")), true
	case "topic":
		name := texts(t, "name")
		return f.withSimilar(t, func(i int) bool { return f.is(name(i)) }, name), true
	case "router.config.address":
		prefix, pattern := texts(t, "prefix"), texts(t, "pattern")
		return where(t, func(i int) bool { return f.matchesSection(prefix(i), pattern(i)) }), true
	case "router.config.autoLink":
		name := texts(t, "address")
		return where(t, func(i int) bool { return f.is(name(i)) }), true
	case "problem":
		name := texts(t, "address")
		return where(t, func(i int) bool { return name(i) == "" || f.is(name(i)) }), true
	}
	return nil, false
}

func (f Filter) is(name string) bool {
	return slices.ContainsFunc(f.spellings, func(s spelling) bool { return s.text == name })
}

// feeds reports whether a subscription to topic, which may be a wildcard, can get the messages of the address.
func (f Filter) feeds(topic string) bool {
	if !strings.ContainsAny(topic, "*#") {
		return f.is(topic)
	}
	wildcard := queuelink.WordsOf(topic)
	return slices.ContainsFunc(f.spellings, func(s spelling) bool { return wildcard.Matches(s.words) })
}

func (f Filter) matchesSection(prefix, pattern string) bool {
	parsed, err := address.ParsePattern(prefix, pattern)
	if err != nil {
		return false
	}
	var section address.Patterns[struct{}]
	section.Set(parsed, struct{}{})
	return slices.ContainsFunc(f.spellings, func(s spelling) bool {
		_, ok := section.Match(s.text)
		return ok
	})
}

// linkTest selects the links of the address and of its declared subscriptions, and those whose delay may affect any address: a blocked
// link without an address, and a link that a rate limit slows.
func (f Filter) linkTest(links Table) func(row int) bool {
	key, blocked := texts(links, "owningAddr"), links.Column("blockedReason")
	return func(i int) bool {
		name := nameInKey(key(i))
		topic, _, declared := queuelink.SplitDeclared(name)
		if f.is(name) || (declared && f.feeds(topic)) {
			return true
		}
		reason, _ := blocked(i).(amqp.Map)
		code, isBlocked := reason.Get("code")
		return isBlocked && (name == "" || code == string(problem.RateLimit))
	}
}

// connectionTest selects the connections of routers and brokers, and those of clients with a link that linkTest selects.
func (f Filter) connectionTest(connections, links Table) func(row int) bool {
	linked, connectionOf := map[string]bool{}, texts(links, "connectionId")
	for _, i := range where(links, f.linkTest(links)) {
		linked[connectionOf(i)] = true
	}
	identity, role, host := texts(connections, "identity"), texts(connections, "role"), texts(connections, "host")
	return func(i int) bool { return role(i) != "normal" || host(i) == problem.EmbeddedHost || linked[identity(i)] }
}

// queueRows returns the queues or subscriptions that have the address as their name, get its messages, or forward to it.
func (f Filter) queueRows(t Table, name func(row int) string) []int {
	topic, forwardTo := texts(t, "topic"), texts(t, "forwardTo")
	concerns := func(i int) bool { return f.is(name(i)) || f.feeds(topic(i)) || f.is(address.Plain(forwardTo(i))) }
	return f.withSimilar(t, concerns, name, topic)
}

// withSimilar returns the rows that concerns selects, and those with the names that are most similar to the address.
func (f Filter) withSimilar(t Table, concerns func(row int) bool, names ...func(row int) string) (rows []int) {
	type candidate struct {
		Match
		row int
	}
	byDirection, direction := map[string][]candidate{}, texts(t, "linkDir")
	for i := range t.Len() {
		if concerns(i) {
			rows = append(rows, i)
			continue
		}
		var best Match
		for _, name := range names {
			for _, s := range f.spellings {
				if m := s.normal.Match(name(i)); m.Compare(best) < 0 {
					best = m
				}
			}
		}
		if best.IsSimilar() {
			byDirection[direction(i)] = append(byDirection[direction(i)], candidate{best, i})
		}
	}
	for _, similar := range byDirection {
		slices.SortFunc(similar, func(a, b candidate) int { return cmp.Or(a.Compare(b.Match), cmp.Compare(a.row, b.row)) })
		for _, c := range similar[:min(len(similar), maxSimilar)] {
			rows = append(rows, c.row)
		}
	}
	slices.Sort(rows)
	return rows
}

// nameInKey returns the address in a key of the address table, which may be empty.
func nameInKey(key string) string {
	if len(key) < 2 {
		return ""
	}
	return address.Key(key).Text()
}

// texts returns a getter for an attribute that is a string or null.
func texts(t Table, attribute string) func(row int) string {
	value := t.Column(attribute)
	return func(i int) string {
		text, _ := value(i).(string)
		return text
	}
}

func where(t Table, wanted func(row int) bool) (rows []int) {
	for i := range t.Len() {
		if wanted(i) {
			rows = append(rows, i)
		}
	}
	return rows
}
