package console

import (
	"cmp"
	"math"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/internal/problem"
	"qdrouter/management/client"
	"qdrouter/management/client/compare"
)

// Limits on the rows that are sent to the page.
const (
	maxClients  = 2000
	maxLinks    = 500
	maxFailures = 200
)

// A polledRouter is the observer's state for one router. It is guarded by observer.mu.
type polledRouter struct {
	id, address   string
	neighbours    []string // IDs of the neighbouring interior routers
	nextPoll      time.Time
	lastEdgeCheck time.Time // when checkEdges last checked this edge router
	unreachable   bool      // checkEdges found no route to this edge router
	polling       bool      // a visit is in flight
	polls         int       // number of successful polls
	rows          int       // rows in the last response
	pollError     string    // error of the last poll, or ""
	isForbidden   bool      // the last poll was refused for lack of rights
	visitedAt     time.Time // when the last visit began

	// These fields belong to the visit while polling is set.
	unsupported map[string]bool // see queryTables
	agent       *client.Agent   // nil until a visit has opened it, and after a failure
	conn        *client.Conn    // of agent

	signature   signature // as of the last successful poll
	polledAt    time.Time // time of the last successful poll
	rates       rates
	state       routerRow
	clients     []*clientRow
	links       []linkRow
	hops        map[string]*hopRow    // keyed by the ID of the router at the other end
	edges       []string              // IDs of the connected edge routers
	restricted  []string              // those of edges that policy restricts
	uplink      string                // for an edge router, the ID of its active interior router
	trafficRate float64               // upper bound on application messages per second through this router
	replyRate   float64               // messages per second to its clients' temporary addresses
	addresses   map[string]*addressAt // keyed by address name
	source      countSource
	failed      []failureRow
	problems    []problem.Listed
	settings    routerSettings // only a visit changes it, so a visit may read it without the lock
	stores      []compare.Store
	clock       []compare.Clock
	member      *compare.Member // nil unless the router is a member of a cluster
	storage
}

func (s *polledRouter) closeAgent() {
	if s.agent != nil {
		s.agent.Close()
		s.agent = nil
	}
}

// pollCost estimates what a poll of the router costs the console's own router.
func (s *polledRouter) pollCost() time.Duration { return pollCost + rowCost*time.Duration(s.rows) }

// answerPause returns the time between polls that keeps the router's work for them within its share.
func (s *polledRouter) answerPause() time.Duration {
	return answerShare * entryCost * time.Duration(s.state.Links+s.state.Addresses)
}

// rates converts counters to messages per second.
type rates struct {
	before, now map[string]float64
	seconds     float64
}

func (r *rates) observe(key string, count int64) float64 {
	r.now[key] = float64(count)
	last := r.before[key] // 0 for a counter that is new since the last poll
	if r.before == nil || r.seconds <= 0 || float64(count) < last {
		return 0
	}
	return math.Round((float64(count)-last)/r.seconds*64) / 64 // keeps the JSON short, even after summing
}

// A record gives access to one row of a table by column name.
type record struct {
	columns map[string]int
	row     []any
}

func forEachRecord(t *client.Table, each func(record)) {
	r := record{columns: make(map[string]int, len(t.Names))}
	for i, name := range t.Names {
		r.columns[name] = i
	}
	for row := range t.All() {
		r.row = row
		each(r)
	}
}

func (r record) value(name string) any {
	if i, ok := r.columns[name]; ok {
		return r.row[i]
	}
	return nil
}

func (r record) text(name string) string {
	if s, ok := r.value(name).(string); ok {
		return s
	}
	return ""
}

func (r record) number(name string) int64 { return number(r.value(name)) }

func number(v any) int64 {
	switch v := v.(type) {
	case int64:
		return v
	case uint64:
		return int64(v)
	}
	return 0
}

// update rebuilds the router's rows from the result of a poll.
func (s *polledRouter) update(t *tables, now time.Time) {
	s.rates = rates{before: s.rates.now, now: map[string]float64{}, seconds: now.Sub(s.polledAt).Seconds()}
	s.polledAt, s.trafficRate, s.replyRate = now, 0, 0
	s.signature = signatureOf(t.router)
	s.updateRouter(t.router)
	byID := s.updateClients(t.connections)
	s.updateAddresses(t.addresses, byID)
	s.updateLinks(t.links, byID)
	s.updateProblems(t.storage)
	s.updateStorage(t.queues, t.storage)
	s.updateComparable(t.storage)
	in := 0.0
	for _, a := range s.addresses {
		in += a.rateIn
	}
	s.trafficRate = max(s.trafficRate, in, s.state.RateIn)
}

func (s *polledRouter) updateRouter(t *client.Table) {
	forEachRecord(t, func(r record) {
		s.state = routerRow{
			ID: s.id, Mode: r.text("mode"), Version: r.text("version"), Uptime: r.number("uptimeSeconds"),
			Connections: r.number("connectionCount"), Links: r.number("linkCount"), Addresses: r.number("addrCount"),
			Memory: cmp.Or(r.number("residentMemoryUsage"), r.number("memoryUsage")), Stuck: r.number("deliveriesStuck"), Blocked: r.number("linksBlocked"),
		}
		if r.value("sharedSerial") != nil {
			serial := r.number("sharedSerial")
			s.state.SharedSerial, s.state.SharedError = &serial, r.text("sharedError")
		}
		s.failed = s.failed[:0]
		list, _ := r.value("recentFailures").([]any)
		for _, one := range list {
			m, _ := one.(client.Map)
			count, _ := m.Get("count")
			s.failed = append(s.failed, failureRow{
				Time: m.Text("time"), Router: s.id, Count: number(count), What: m.Text("what"), Reason: m.Text("reason"), Where: m.Text("where"),
				Host: m.Text("host"), Container: m.Text("container"), User: m.Text("user"), Address: m.Text("address"),
			})
		}
	})
}

func (s *polledRouter) updateClients(t *client.Table) map[string]*clientRow {
	s.clients, s.edges, s.restricted, s.uplink, s.hops = nil, nil, nil, "", map[string]*hopRow{}
	byID := map[string]*clientRow{}
	forEachRecord(t, func(r record) {
		c := &clientRow{
			ID: r.text("identity"), Router: s.id, Container: r.text("container"), Host: r.text("host"), User: r.text("user"), Role: r.text("role"), Uptime: r.number("uptimeSeconds"),
			SlowedBy: r.text("slowedBy"),
		}
		if encrypted, _ := r.value("isEncrypted").(bool); encrypted {
			c.Security = cmp.Or(r.text("sslProto"), "TLS")
		}
		if mechanism := r.text("sasl"); mechanism != "" && mechanism != "ANONYMOUS" {
			c.Security = strings.TrimPrefix(c.Security+", "+mechanism, ", ")
		}
		if idle, ok := r.value("lastDlvSeconds").(int64); ok {
			c.Idle = &idle
		}
		if left, ok := r.value("tokenSecondsLeft").(int64); ok {
			c.TokenLeft = &left
		}
		properties, _ := r.value("properties").(client.Map)
		c.Product = strings.TrimSpace(properties.Text("product") + " " + properties.Text("version"))
		c.Embedded = c.Role == "route-container" && strings.HasPrefix(c.Host, problem.EmbeddedHost)
		byID[c.ID] = c
		c.isConsole = properties.Text("product") == productName
		if !c.isConsole && c.Role != "inter-router" {
			s.clients = append(s.clients, c)
		}
		if c.isRouter() {
			cost, _ := properties.Get("qd.inter-router-cost")
			s.hops[c.Container] = &hopRow{From: s.id, To: c.Container, Cost: max(1, number(cost))}
		}
		if saturated, measured := r.value("saturated").(bool); measured {
			s.state.Traffic = append(s.state.Traffic, trafficRow{
				To: c.Container, RoundTrip: r.number("roundTripMicroseconds"), Queueing: r.number("queueingDelayMicroseconds"),
				Sent: r.number("sentBytesPerSecond"), Received: r.number("receivedBytesPerSecond"), Saturated: saturated,
			})
		}
		if c.Role == "edge" && s.state.Mode != "edge" {
			s.edges = append(s.edges, c.Container)
			if r.value("restricted") == true {
				s.restricted = append(s.restricted, c.Container)
			}
		} else if c.Role == "edge" && r.value("active") == true {
			s.uplink = c.Container
		}
	})
	return byID
}

func (c *clientRow) isRouter() bool { return c.Role == "inter-router" || c.Role == "edge" }

// productName is the product property of the console's connections.
const productName = "qdrouter console"

// updateAddresses reads the application addresses, summing the phases of each.
func (s *polledRouter) updateAddresses(t *client.Table, clients map[string]*clientRow) {
	s.addresses, s.source = map[string]*addressAt{}, s.chooseSource(t)
	forEachRecord(t, func(r record) {
		key := r.text("key")
		name, ok := address.ProgramName(key)
		if !ok {
			return
		}
		a := s.addressEntry(name)
		s.countAddress(a, key, r)
		if r.value("distribution") == nil { // the address is no longer in use
			return
		}
		a.distribution = r.text("distribution")
		a.queued = a.queued || fromQueue(key)
		s.addComparedEntry(a, key, r)
		// A queue without a consumer is not blocked: holding messages is its purpose.
		if reason, ok := r.value("blockedReason").(client.Map); ok && !(fromQueue(key) && reason.Text("code") == "no-consumer") {
			a.why = &blockedReason{Code: reason.Text("code"), Text: reason.Text("text")}
			if id := reason.Text("connection"); id != "" && (clients[id] == nil || !clients[id].isRouter()) {
				a.why.Client = cmp.Or(reason.Text("router"), s.id) + " " + id
			}
		}
	})
}

// fromQueue reports whether the key of a mobile address has a phase behind a waypoint.
func fromQueue(key string) bool { return key[1] != '0' && key[1] != address.FallbackPhase }

// addressEntry returns the entry for an address at this router, creating it if needed. The entry for "", the anonymous address, is
// not stored.
func (s *polledRouter) addressEntry(name string) *addressAt {
	a := s.addresses[name]
	if a == nil {
		a = &addressAt{Router: s.id}
		if name != "" {
			s.addresses[name] = a
		}
	}
	return a
}

func (s *polledRouter) updateLinks(t *client.Table, clients map[string]*clientRow) {
	s.links = nil
	forEachRecord(t, func(r record) {
		c := clients[r.text("connectionId")]
		if c == nil || r.text("linkType") == "router-control" {
			return
		}
		l := linkRow{
			ID: r.text("identity"), Router: s.id, Connection: c.ID, Client: cmp.Or(c.Container, c.Host), Direction: r.text("linkDir"),
			Role: c.Role, Embedded: c.Embedded,
			Credit: r.number("creditAvailable"), Unsettled: r.number("unsettledCount"), Count: r.number("deliveryCount"),
		}
		if l.Count > 0 {
			l.Rate = s.rates.observe("link "+l.ID, l.Count)
		}
		key, routed := r.text("owningAddr"), r.value("peer") != nil
		l.Address, _ = address.ProgramName(key)
		l.Anonymous = key == "" && !routed && l.Direction == "in"
		if routed && l.Direction == "in" {
			s.trafficRate += l.Rate
		}
		switch {
		case c.isRouter():
			s.hops[c.Container].addLink(&l, r)
		case l.Address != "" || (!c.isConsole && (key == "" || routed)):
			s.addLink(c, l, r)
		case !c.isConsole && l.Direction == "out":
			s.replyRate += l.Rate
		}
	})
}

// addLink counts a link of a client.
func (s *polledRouter) addLink(c *clientRow, l linkRow, r record) {
	if reason, ok := r.value("blockedReason").(client.Map); ok {
		l.Why = reason.Text("text")
	}
	at := s.addressEntry(l.Address)
	if _, tells := r.columns["blockedReason"]; !tells && l.Direction == "in" && l.Credit == 0 && l.Rate == 0 {
		l.Why = "Sender " + l.Client + " has no credit; router " + s.id + " runs Qpid Dispatch, which does not report the reason"
		at.why = &blockedReason{Code: "unknown", Text: l.Why}
	}
	s.links = append(s.links, l)
	if l.Address != "" {
		at.hasBlockedLink = at.hasBlockedLink || isBlocking(r)
		s.addComparedLink(at, c, &l, r)
		s.countLink(at, c, &l, r)
	}
	if l.Direction == "in" {
		c.RateIn += l.Rate
	} else {
		c.RateOut += l.Rate
		c.Unsettled += l.Unsettled
		c.Stuck += r.number("deliveriesStuck")
	}
	switch {
	case c.Embedded: // a queue's own links are neither senders nor receivers
		s.trafficRate += l.Rate
	case l.Direction == "in":
		s.state.RateIn += l.Rate
		at.Senders++
	default:
		s.state.RateOut += l.Rate
		at.Receivers++
		at.unsettled += l.Unsettled
		if rejected := r.number("rejectedCount"); rejected >= minRejected && rejected >= 9*r.number("acceptedCount") {
			c.Rejected += rejected
		}
	}
}

// isBlocking reports whether a link to a mobile address has a blockedReason, other than that a queue has no consumer.
func isBlocking(link record) bool {
	reason, ok := link.value("blockedReason").(client.Map)
	return ok && !(fromQueue(link.text("owningAddr")) && reason.Text("code") == "no-consumer")
}

// minRejected is how many messages a consumer must have rejected to count as a problem.
const minRejected = 5

// addLink adds a link between routers to its hop.
func (h *hopRow) addLink(l *linkRow, r record) {
	if l.Direction == "in" {
		h.Back += l.Rate
		return
	}
	h.Rate += l.Rate
	if waiting := l.Unsettled + r.number("undeliveredCount"); waiting >= h.Waiting {
		h.Waiting, h.Capacity = waiting, r.number("capacity")
	}
}
