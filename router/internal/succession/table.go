package succession

import (
	"slices"
	"time"
)

// A Host is the interior router of a [Table]. All times are durations on its monotonic clock.
type Host interface {
	Now() time.Duration
	// Post calls f after the current event.
	Post(f func())
	// AfterHeartbeat calls f when an edge router has had time for a heartbeat, or after limit if that is sooner.
	AfterHeartbeat(limit time.Duration, f func())
	// Announce replaces one announcement to the other interior routers by another. Either may be "".
	// If urgent is set, it does not wait to be sent together with other changes.
	Announce(old, key string, urgent bool)
}

// A Conn is the connection of an edge router to this router. Values for one connection are equal.
// Its methods must not call the table.
type Conn interface {
	// Signs returns when the peer was last heard, and until when it may stay silent. Whatever the
	// peer does to postpone the deadline also counts as heard, so a holder either expires or is proven.
	Signs() (heardAt, deadline time.Duration)
	// Patience returns how long a live peer may be silent.
	Patience() time.Duration
	// IdleTimeout returns how long the connection's listener waits for a silent peer.
	IdleTimeout() time.Duration
	// Place describes the connection for an operator.
	Place() string

	Admit(id string, wasRefused bool) // serve the connection
	Replace()                         // end it, because its router has abandoned it
	Expire()                          // end it, because it is silent while another connection claims its id
	TurnAway(id string)               // end it, because too many connections wait for its id
	Displace(id string)               // end it, because another router has a better title to its id
	Refuse(id, place string)          // end it, because a live router at place has had its id first
}

// A Router is another interior router. Values for one router are equal.
type Router interface {
	IsReachable() bool
	// Place describes the router for an operator.
	Place() string
}

// A Table has the claims to the ids of edge routers, at this interior router and at the others. Each
// router decides only about its own connections. One goroutine must own the table.
type Table struct {
	host     Host
	ids      map[string]*contest
	ofConn   map[Conn]*localClaim
	ofRouter map[Router]map[string]*remoteClaim // by announcement
}

// A contest is the claims to one id. Nearly always there is only one.
type contest struct {
	local              []*localClaim
	remote             []*remoteClaim
	isPosted, hasTimer bool // a review is due
}

type localClaim struct {
	claim
	conn        Conn
	announced   string
	admittedAt  time.Duration
	isContested bool
	contestedAt time.Duration
	isVacant    bool // the id has had no holder since vacantAt, while the claim has waited
	vacantAt    time.Duration
}

type remoteClaim struct {
	claim
	router Router
}

// A contender is a claim that takes part in a review.
type contender struct {
	*claim
	at interface{ Place() string }
}

// NewTable returns a table without claims.
func NewTable(host Host) *Table {
	return &Table{host: host, ids: map[string]*contest{}, ofConn: map[Conn]*localClaim{}, ofRouter: map[Router]map[string]*remoteClaim{}}
}

// Claim adds the only claim of a connection, which policy allows to use the id. If the id is free
// for it, it is admitted before Claim returns.
func (t *Table) Claim(conn Conn, id string, title Title, s Statement) {
	c := &localClaim{claim: claim{Statement: s, id: id, title: title, standing: waiting}, conn: conn}
	t.ofConn[conn] = c
	x := t.contestFor(id)
	x.local = append(x.local, c)
	t.review(id)
}

// Ended removes the claim of a connection, if it has one.
func (t *Table) Ended(conn Conn) {
	if c := t.ofConn[conn]; c != nil {
		t.remove(c)
		t.postReview(c.id)
	}
}

// Learn adds or removes a claim that another router has announced.
func (t *Table) Learn(r Router, key string, has bool) {
	known := t.ofRouter[r][key]
	if has == (known != nil) {
		return
	}
	if !has {
		delete(t.ofRouter[r], key)
		x := t.ids[known.id]
		x.remote = slices.DeleteFunc(x.remote, func(c *remoteClaim) bool { return c == known })
		t.postReview(known.id)
		return
	}
	parsed := parseKey(key)
	if parsed == nil {
		return
	}
	if t.ofRouter[r] == nil {
		t.ofRouter[r] = map[string]*remoteClaim{}
	}
	c, x := &remoteClaim{*parsed, r}, t.contestFor(parsed.id)
	t.ofRouter[r][key], x.remote = c, append(x.remote, c)
	t.postReview(c.id)
}

// Forget removes all claims of another router.
func (t *Table) Forget(r Router) {
	for key := range t.ofRouter[r] {
		t.Learn(r, key, false)
	}
	delete(t.ofRouter, r)
}

// ReachabilityChanged reviews the ids that another router has claims to. They count only while it is reachable.
func (t *Table) ReachabilityChanged(r Router) {
	for _, c := range t.ofRouter[r] {
		t.postReview(c.id)
	}
}

// Holders returns the number of connections that have an id, here and at reachable routers.
func (t *Table) Holders(id string) (n int) {
	if x := t.ids[id]; x != nil {
		for _, c := range x.contenders() {
			if c.standing != waiting {
				n++
			}
		}
	}
	return n
}

func (t *Table) contestFor(id string) *contest {
	if t.ids[id] == nil {
		t.ids[id] = &contest{}
	}
	return t.ids[id]
}

func (t *Table) remove(c *localClaim) {
	x := t.ids[c.id]
	x.local = slices.DeleteFunc(x.local, func(other *localClaim) bool { return other == c })
	delete(t.ofConn, c.conn)
	t.host.Announce(c.announced, "", len(x.remote) > 0)
}

// postReview reviews an id after the current event, so that a changed announcement, which is one
// removal and one addition, counts as a whole.
func (t *Table) postReview(id string) {
	switch x := t.ids[id]; {
	case len(x.local)+len(x.remote) == 0:
		delete(t.ids, id)
	case len(x.local) > 0 && !x.isPosted:
		x.isPosted = true
		t.host.Post(func() {
			x.isPosted = false
			t.review(id)
		})
	}
}

// contenders returns the claims at this router and at the reachable ones.
func (x *contest) contenders() (all []contender) {
	for _, c := range x.local {
		all = append(all, contender{&c.claim, c.conn})
	}
	for _, c := range x.remote {
		if c.router.IsReachable() {
			all = append(all, contender{&c.claim, c.router})
		}
	}
	return all
}

// review applies the rules of EDGE 7.2 to this router's claims to an id, and announces the result.
func (t *Table) review(id string) {
	x := t.ids[id]
	if x == nil {
		return
	}
	all := t.watchHolders(x, t.displaceLesser(x, t.replacePredecessors(x)))
	t.refuseDuplicates(x, all)
	t.fillVacancy(x, all)
	t.limitWaiting(x)
	for _, c := range x.local {
		if key := c.key(); key != c.announced {
			t.host.Announce(c.announced, key, len(x.remote) > 0)
			c.announced = key
		}
	}
	t.scheduleReview(id, x, len(all) > 1)
	if len(x.local)+len(x.remote) == 0 {
		delete(t.ids, id)
	}
}

// replacePredecessors ends the connections that their routers have abandoned, and passes the id from
// a holder to its successor. It returns the claims that nothing replaces.
func (t *Table) replacePredecessors(x *contest) []contender {
	all, abandoned := x.contenders(), map[Ticket]bool{}
	holders := slices.DeleteFunc(slices.Clone(all), func(c contender) bool { return c.standing == waiting })
	for _, c := range all {
		for _, ticket := range c.predecessors {
			abandoned[ticket] = true
		}
	}
	for _, c := range slices.Clone(x.local) {
		switch {
		case abandoned[c.Ticket]:
			t.remove(c)
			c.conn.Replace()
		case c.standing == waiting && slices.ContainsFunc(holders, func(h contender) bool { return c.Replaces(h.Ticket) }):
			t.admit(c)
		}
	}
	return slices.DeleteFunc(all, func(c contender) bool { return abandoned[c.Ticket] })
}

// displaceLesser ends this router's claims whose title is not the best in the network. It returns the remaining
// claims of all. It covers the rivals that gate.Principal.ClaimID cannot see at an attach: claims at other interior
// routers, and claims that wait. ClaimID covers the edge routers that state no claim.
func (t *Table) displaceLesser(x *contest, all []contender) []contender {
	if len(all) == 0 {
		return all
	}
	best := slices.MaxFunc(all, func(a, b contender) int { return a.title.Compare(b.title) }).title
	for _, c := range slices.Clone(x.local) {
		if c.title != best {
			t.remove(c)
			c.conn.Displace(c.id)
		}
	}
	return slices.DeleteFunc(all, func(c contender) bool { return c.title != best })
}

// fillVacancy gives an id without a holder to the first waiting claim, if that is at this router. A
// router that has been refused first leaves the former holder time to return.
func (t *Table) fillVacancy(x *contest, all []contender) {
	isVacant := !slices.ContainsFunc(all, func(c contender) bool { return c.standing != waiting })
	first, now := firstOf(all, waiting), t.host.Now()
	for _, c := range x.local {
		if isVacant != c.isVacant {
			c.isVacant, c.vacantAt = isVacant, now
		}
		if isVacant && &c.claim == first.claim && now >= c.eligibleAt() {
			t.admit(c)
		}
	}
}

// eligibleAt returns from when a waiting claim may have an id that stays without a holder.
func (c *localClaim) eligibleAt() time.Duration {
	if !c.wasRefused {
		return c.vacantAt
	}
	return c.vacantAt + max(c.conn.IdleTimeout(), c.conn.Patience())
}

// maxWaiting is the number of claims that may wait for one id at one router. It bounds the cost of a review.
const maxWaiting = 4

// limitWaiting ends the waiting claims beyond maxWaiting: first those of refused routers, and of each kind the latest.
func (t *Table) limitWaiting(x *contest) {
	var queue []*localClaim
	for _, wasRefused := range []bool{false, true} {
		for _, c := range x.local {
			if c.standing == waiting && c.wasRefused == wasRefused {
				queue = append(queue, c)
			}
		}
	}
	for _, c := range queue[min(len(queue), maxWaiting):] {
		t.remove(c)
		c.conn.TurnAway(c.id)
	}
}

func (t *Table) admit(c *localClaim) {
	c.standing, c.admittedAt = holding, t.host.Now()
	c.conn.Admit(c.id, c.wasRefused)
}

// deadline returns until when a holder may stay silent. It sends no heartbeats before it is admitted.
func (c *localClaim) deadline() time.Duration {
	_, deadline := c.conn.Signs()
	return max(deadline, c.admittedAt+c.conn.Patience())
}

// watchHolders finds out whether the holders of a contested id live, and ends those that are silent.
// It returns the remaining claims of all.
func (t *Table) watchHolders(x *contest, all []contender) []contender {
	now := t.host.Now()
	for _, c := range slices.Clone(x.local) {
		if c.standing == waiting {
			continue
		}
		if len(all) == 1 {
			c.standing, c.age, c.isContested = holding, 0, false
			continue
		}
		if !c.isContested {
			c.isContested, c.contestedAt = true, now
		}
		switch heardAt, _ := c.conn.Signs(); {
		case now >= c.deadline():
			all = slices.DeleteFunc(all, func(other contender) bool { return other.claim == &c.claim })
			t.remove(c)
			c.conn.Expire()
		case heardAt > c.contestedAt+c.conn.Patience(): // earlier data may be the last of a process that has ended
			c.standing, c.age = proven, (c.contestedAt - c.admittedAt).Truncate(time.Millisecond)
		}
	}
	return all
}

// refuseDuplicates ends the claims that wait for a live holder. Two claims hold an id if their
// routers admitted them without knowing of each other. If both live, the later one ends.
func (t *Table) refuseDuplicates(x *contest, all []contender) {
	first := firstOf(all, proven)
	if first.claim == nil {
		return
	}
	for _, c := range slices.Clone(x.local) {
		if c.standing == waiting || (c.standing == proven && first.precedes(&c.claim)) {
			t.remove(c)
			c.conn.Refuse(c.id, first.at.Place())
			t.postReview(c.id) // the proof must not count against a later claim
		}
	}
}

// firstOf returns the claim of a standing that precedes the others, or the zero value.
func firstOf(all []contender, s standing) (first contender) {
	for _, c := range all {
		if c.standing == s && (first.claim == nil || c.precedes(first.claim)) {
			first = c
		}
	}
	return first
}

// scheduleReview repeats the review while this router has a holder whose id is contested, or a claim
// that is not yet eligible for a vacant id.
func (t *Table) scheduleReview(id string, x *contest, isContested bool) {
	now := t.host.Now()
	var due []time.Duration
	for _, c := range x.local {
		switch {
		case c.standing != waiting && isContested:
			due = append(due, c.deadline())
		case c.standing == waiting && c.isVacant && now < c.eligibleAt():
			due = append(due, c.eligibleAt())
		}
	}
	if len(due) == 0 || x.hasTimer {
		return
	}
	x.hasTimer = true
	t.host.AfterHeartbeat(slices.Min(due)-now, func() {
		x.hasTimer = false
		t.review(id)
	})
}
