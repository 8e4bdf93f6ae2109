package edgeproto

import (
	"slices"

	"qdrouter/address"
)

// A Question asks whether a client's link is link-routed.
type Question struct {
	Address string
	Sends   bool // the client is a sender
}

// A Verdict says whether a client's link is link-routed, as far as an edge router knows without
// asking its interior router (EDGE 2.12).
type Verdict uint8

// The verdicts.
const (
	Unknown   Verdict = iota
	Plain             // the interior router has no link route for the link
	WasPlain          // the interior router had no link route when the uplink was lost
	Routed            // the interior router has a link route for the link
	WasRouted         // a link route was known, and no interior router has reported otherwise since
	Missing           // an earlier uplink had a link route, which the active one may not have learned yet
)

// RouteState is what an interior router reports about a link route. The values are sent on the
// wire.
type RouteState uint32

// The states of a link route. An unknown value counts as RouteOfTemplate.
const (
	RouteRemoved    RouteState = iota
	RouteExists                // the route applies to every link that it matches
	RouteOfTemplate            // the route applies only to some matching links, so a lookup must decide
)

// maxAnswerBytes bounds the memory of remembered answers, each of which counts as its address and
// answerOverhead. Beyond it, new answers are not remembered.
const (
	maxAnswerBytes = 4 << 20
	answerOverhead = 64
)

const maxRemoved = 4096

// Routes is an edge router's knowledge of the network's link routes. The zero value knows nothing.
type Routes struct {
	routes   map[address.Key]route
	in, out  address.Patterns[[]address.Key] // several keys may spell one pattern
	removed  map[address.Key]bool            // up to maxRemoved routes that may return
	complete bool                            // the last list had all of the interior router's routes
	current  bool                            // the last list is from the active uplink

	answers     map[Question]bool // the questions for which a lookup has found a link route; true = from an earlier uplink
	answerBytes int
}

type route struct {
	state RouteState
	stale bool // the active uplink has not reported the route
}

func (t *Routes) tree(sends bool) *address.Patterns[[]address.Key] {
	if sends {
		return &t.in
	}
	return &t.out
}

// Set records a report from the active uplink. It ignores a key that is not a link route's. It
// reports whether a removed route has returned.
func (t *Routes) Set(key address.Key, state RouteState) (returned bool) {
	sends, pattern, ok := key.Route()
	if !ok {
		return false
	}
	if t.routes == nil {
		t.routes, t.removed = map[address.Key]route{}, map[address.Key]bool{}
	}
	tree := t.tree(sends)
	keys, _ := tree.Get(pattern)
	keys = slices.DeleteFunc(keys, func(k address.Key) bool { return k == key })
	delete(t.routes, key)
	if state != RouteRemoved {
		returned = t.removed[key]
		delete(t.removed, key)
		t.routes[key] = route{state: state}
		keys = slices.Insert(keys, 0, key) // ahead of stale ones
	} else if len(t.removed) < maxRemoved {
		t.removed[key] = true
	}
	if len(keys) == 0 {
		tree.Remove(pattern)
	} else {
		tree.Set(pattern, keys)
	}
	return returned
}

// Listed records that the active interior router has finished its first report of link routes.
// complete is false if it withholds any.
func (t *Routes) Listed(complete bool) {
	t.current, t.complete = true, complete
	if complete {
		t.answers, t.answerBytes = nil, 0
	}
}

// Unlisted records that the active interior router does not report its link routes, so an address
// that matches no known route may still be link-routed.
func (t *Routes) Unlisted() { t.complete = false }

// Current reports whether the active interior router has finished its first report of link routes;
// see [Routes.Listed].
func (t *Routes) Current() bool { return t.current }

// UplinkLost marks all routes as stale.
func (t *Routes) UplinkLost() {
	t.current = false
	t.markAnswers(true)
	for key, r := range t.routes {
		t.routes[key] = route{r.state, true}
	}
}

// DropStale removes the routes that the active uplink has not reported, and believes its answers
// from now on.
func (t *Routes) DropStale() {
	t.markAnswers(false)
	for key, r := range t.routes {
		if r.stale {
			t.Set(key, RouteRemoved)
		}
	}
}

// Doubts reports whether only an earlier interior router has found a link route for the link that q
// describes, which the active one may not have learned yet.
func (t *Routes) Doubts(q Question) bool { return t.answers[q] }

func (t *Routes) markAnswers(stale bool) {
	for q := range t.answers {
		t.answers[q] = stale
	}
}

// Answered records the answer to a lookup. It ignores a negative answer while [Routes.Doubts] is
// true for q.
func (t *Routes) Answered(q Question, routed bool) {
	size := len(q.Address) + answerOverhead
	switch stale, has := t.answers[q]; {
	case has && routed:
		t.answers[q] = false
	case has && !stale:
		delete(t.answers, q)
		t.answerBytes -= size
	case !has && routed && t.answerBytes+size <= maxAnswerBytes:
		if t.answers == nil {
			t.answers = map[Question]bool{}
		}
		t.answers[q] = false
		t.answerBytes += size
	}
}

// Judge returns whether the link that q describes is known to be link-routed, and the key of the
// best matching route, if any.
func (t *Routes) Judge(q Question) (Verdict, address.Key) {
	var key address.Key
	if keys, ok := t.tree(q.Sends).MatchBounded(q.Address, nil); ok {
		key = keys[0]
	}
	_, answered := t.answers[q]
	switch r := t.routes[key]; {
	case key == "" && t.complete && t.current:
		return Plain, key
	case key == "" && t.complete:
		return WasPlain, key
	case r.state == RouteExists && !r.stale:
		return Routed, key
	case r.state == RouteExists && t.current:
		return Missing, key
	case r.state == RouteExists, answered:
		return WasRouted, key
	}
	return Unknown, key
}
