package console

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"qdrouter/address"
	"qdrouter/config"
	"qdrouter/internal/access"
	"qdrouter/management/client"
)

const (
	period    = time.Second      // between two looks at which routers there are
	watched   = 10 * time.Second // the observer rests when nobody has asked for so long
	newsLimit = 8 * time.Second  // a request waits so long for a newer view
	lookLimit = 3 * time.Second  // for a router's answer
	giveUp    = 10 * time.Second // before a router that did not answer is asked again
	observers = 4                // connections, so that a router that does not answer holds up few others
	maxDue    = 100              // routers that wait for one of them; others do for the next period
	maxEdges  = 16               // edge routers that are looked for in one period; more take turns
)

// The console takes less than 1 % of a core from each router: what costs more is done less often. The costs are estimates, which
// TestConsoleOfALargeNetwork holds to that limit. Going by the clock instead would take a slow line, or a busy machine, for work.
const (
	lookCost  = 800 * time.Microsecond // to us, of asking a router
	rowCost   = 6 * time.Microsecond   // to us, of a row of its answer
	entryCost = 3 * time.Microsecond   // to it, of a link or an address that it has
	octetCost = 20 * time.Nanosecond   // to us, of an octet of a view

	// One part in so many of the time is for each.
	lookShare, answerShare, viewShare = 350, 400, 700
)

// A view is the network at one time, as the page gets it.
type view struct {
	time  float64 // as in it
	plain []byte
	once  sync.Once
	gzip  []byte
}

// An observer polls the routers in one management scope for all its viewers. What it saw last of a router stays until the next look.
type observer struct {
	self    string
	scope   access.Permissions // only Scope and Space are set
	connect func(context.Context, *line) error

	asked line // for those who may only look

	mu      sync.Mutex
	routers map[string]*seen
	last    *view
	changed bool          // which routers there are, their neighbours, or who does not answer, since then
	next    time.Time     // when a view is due otherwise
	fresh   chan struct{} // closed with the next view
	wanted  time.Time     // somebody asked last
	running bool
	closed  bool
	stop    context.CancelFunc
	done    sync.WaitGroup
}

func newObserver(self string, scope access.Permissions, connect func(context.Context) (net.Conn, error)) *observer {
	o := &observer{self: self, scope: scope, routers: map[string]*seen{}, fresh: make(chan struct{})}
	o.connect = func(ctx context.Context, l *line) error {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.conn != nil && l.conn.Err() == nil {
			return nil
		}
		tenant := client.URL{Host: strings.TrimSuffix(string(scope.Space), "/")}
		conn, err := client.Dial(ctx, client.Options{URL: tenant, Timeout: lookLimit, Product: productName, Connect: connect})
		if err == nil {
			l.conn, l.agents = conn, map[string]*client.Agent{}
		}
		return err
	}
	return o
}

func (o *observer) close() {
	o.mu.Lock()
	o.closed = true
	if o.stop != nil {
		o.stop()
	}
	o.mu.Unlock()
	o.done.Wait()
	o.asked.close()
}

// look returns the newest view. If that is of the time which the caller knows, it waits for the next: nil when none comes soon.
func (o *observer) look(ctx context.Context, known float64) (*view, error) {
	o.mu.Lock()
	o.wanted = time.Now()
	if o.closed {
		o.mu.Unlock()
		return nil, errors.New("the session has ended")
	}
	if !o.running {
		o.running, o.last, o.changed = true, nil, true
		var running context.Context
		running, o.stop = context.WithCancel(context.Background())
		o.done.Go(func() { o.run(running) })
	}
	last, fresh := o.last, o.fresh
	o.mu.Unlock()
	if last != nil && last.time != known {
		return last, nil
	}
	select {
	case <-time.After(newsLimit):
		return nil, nil
	case <-fresh:
		o.mu.Lock()
		defer o.mu.Unlock()
		if o.last == nil {
			return nil, errors.New("the session has ended")
		}
		return o.last, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// run looks until nobody watches any more.
func (o *observer) run(ctx context.Context) {
	var own line
	defer own.close()
	work := make([]chan func(*line), observers)
	for i := range work {
		work[i] = make(chan func(*line), maxDue)
		defer close(work[i])
		o.done.Go(func() {
			var l line
			defer l.close()
			for do := range work[i] {
				do(&l)
			}
		})
	}
	tick := time.NewTicker(period)
	defer tick.Stop()
	for !o.rests(ctx) {
		if near, err := o.network(ctx, &own); err == nil { // or the next look may find it
			o.lookAround(ctx, near, work)
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// rests ends the looking if it is time to.
func (o *observer) rests(ctx context.Context) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if ctx.Err() == nil && time.Since(o.wanted) <= watched {
		return false
	}
	close(o.fresh)
	clear(o.routers) // who looks next is not shown what was long ago
	o.running, o.last, o.fresh = false, nil, make(chan struct{})
	return true
}

// lookAround has every router looked at whose turn it is, and makes a view of what is known.
func (o *observer) lookAround(ctx context.Context, near map[string][]string, work []chan func(*line)) {
	room := maxDue
	for _, w := range work {
		room -= len(w)
	}
	due := o.due(near, room)
	answered := make(chan struct{}, len(due))
	for _, r := range due {
		work[r.line] <- func(l *line) {
			o.lookAt(ctx, l, r)
			answered <- struct{}{}
		}
	}
	// A router that is slow to answer is not waited for: the picture of the others is due.
	soon, cancel := context.WithTimeout(ctx, period/4)
	defer cancel()
	for range due {
		select {
		case <-answered:
		case <-soon.Done():
		}
	}
	o.publish()
}

// due takes in which interior routers there are, and returns some routers whose turn it is.
func (o *observer) due(near map[string][]string, most int) (due []*seen) {
	o.mu.Lock()
	defer o.mu.Unlock()
	there := make(map[string]bool, len(o.routers))
	find := func(id, address string) *seen {
		there[id] = true
		if o.routers[id] == nil {
			o.routers[id], o.changed = &seen{id: id, address: address + id + "/$management", line: len(o.routers) % observers}, true
		}
		return o.routers[id]
	}
	find(o.self, "")
	for id, neighbours := range near {
		r := find(id, "_topo/0/")
		o.changed = o.changed || !slices.Equal(r.near, neighbours)
		r.near = neighbours
		for _, edge := range r.edges {
			find(edge, "_edge/").state.Mode = "edge"
		}
	}
	now := time.Now()
	for id, r := range o.routers {
		if !there[id] {
			delete(o.routers, id)
			o.changed = true
		} else if !r.asked && !r.lost && !now.Before(r.next) && len(due) < most {
			r.asked = true
			due = append(due, r)
		}
	}
	return due
}

// publish makes a view of what is known, if one is due.
func (o *observer) publish() {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	if !o.changed && now.Before(o.next) {
		return
	}
	there := maps.Clone(o.routers)
	maps.DeleteFunc(there, func(_ string, r *seen) bool { return r.lost })
	n := picture(o.self, there, now)
	plain, err := json.Marshal(n)
	if err != nil {
		panic(err) // it is all of our making
	}
	o.last, o.changed = &view{time: n.Time, plain: plain}, false
	o.next = now.Add(viewShare*octetCost*time.Duration(len(plain)) - period/2)
	close(o.fresh)
	o.fresh = make(chan struct{})
}

// agentOf is where the agent of a router is reached; "" is this one.
func (o *observer) agentOf(id string) string {
	if id == "" || id == o.self {
		return localAgent(o.scope)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if r := o.routers[id]; r != nil {
		return r.address
	}
	return "_topo/0/" + id + "/$management"
}

// with gives the agent of a router to who has questions for it.
func (o *observer) with(ctx context.Context, l *line, id string, ask func(context.Context, *client.Agent) error) error {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	if err := o.connect(ctx, l); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	agent, err := l.agent(ctx, o.agentOf(id))
	if err == nil {
		err = ask(ctx, agent)
	}
	if err != nil { // a late reply must not be taken for the next, nor links be left behind
		l.conn.Close()
		l.conn = nil
	}
	return err
}

// network returns the interior routers, each with its neighbours. An edge router has to ask the one that it is connected to.
func (o *observer) network(ctx context.Context, l *line) (map[string][]string, error) {
	if o.scope.Scope != access.Network {
		return nil, nil
	}
	uplink := ""
	o.mu.Lock()
	if self := o.routers[o.self]; self != nil {
		uplink = self.uplink
	}
	o.mu.Unlock()
	near := map[string][]string{}
	err := o.with(ctx, l, uplink, func(ctx context.Context, agent *client.Agent) error {
		nodes, err := agent.Query(ctx, config.LongName("router.node"), []string{"id", "linkState", "nextHop", "routerLink"}, 0)
		if err != nil {
			return err
		}
		for row := range nodes.All() {
			if row[2] == nil && row[3] == nil {
				continue // out of reach: it is remembered for a minute (MG 7.14)
			}
			id, _ := row[0].(string)
			list, _ := row[1].([]any)
			near[id] = make([]string, len(list))
			for i, one := range list {
				near[id][i], _ = one.(string)
			}
		}
		return o.findEdges(ctx, agent, time.Now().Add(period/4))
	})
	if err != nil && uplink != "" {
		return map[string][]string{uplink: nil}, nil // a look at it tells why
	}
	return near, err
}

// findEdges learns which edge routers are lost, long before their interior routers are asked again: every interior router has an
// address for each edge router of the network that it can reach. Over a slow line it stops at a time, and the rest come next.
func (o *observer) findEdges(ctx context.Context, interior *client.Agent, until time.Time) error {
	o.mu.Lock()
	edges := slices.DeleteFunc(slices.Collect(maps.Values(o.routers)), func(r *seen) bool { return r.state.Mode != "edge" || r.id == o.self })
	slices.SortFunc(edges, func(a, b *seen) int { return a.sought.Compare(b.sought) })
	o.mu.Unlock()
	for _, r := range edges[:min(len(edges), maxEdges)] {
		found, err := interior.Read(ctx, client.Selector{Type: config.LongName("router.address"), Name: string(address.NewKey(address.Edge, r.id))})
		if status, ok := errors.AsType[*client.StatusError](err); err != nil && (!ok || status.Status != client.StatusNotFound) {
			return err
		}
		a, _ := found.(client.Map)
		here, _ := a.Get("subscriberCount")
		elsewhere, _ := a.Get("remoteCount")
		o.mu.Lock()
		r.sought = time.Now()
		if lost := number(here)+number(elsewhere) == 0; lost != r.lost {
			r.lost, r.next, o.changed = lost, r.sought, true
		}
		o.mu.Unlock()
		if time.Now().After(until) {
			break
		}
	}
	return nil
}

// lookAt asks one router for what it has.
func (o *observer) lookAt(ctx context.Context, l *line, r *seen) {
	var t *tables
	err := o.with(ctx, l, r.id, func(ctx context.Context, agent *client.Agent) (err error) {
		t, err = ask(ctx, agent, &r.lacks)
		return err
	})
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	r.asked = false
	if err != nil {
		o.changed = o.changed || r.trouble == ""
		r.trouble, r.next = trouble(err), now.Add(giveUp)
		return
	}
	o.changed = o.changed || r.looks < 2 || r.trouble != ""
	r.trouble = ""
	r.take(t, now)
	r.rows = t.connections.Len() + t.links.Len() + t.addresses.Len() + t.queues.Len() + len(r.failed)
	all := time.Duration(0)
	for _, r := range o.routers {
		all += lookCost + rowCost*time.Duration(r.rows)
	}
	pause := max(lookShare*all, answerShare*entryCost*time.Duration(r.state.Links+r.state.Addresses))
	switch r.looks++; r.looks {
	case 1: // rates take a second look
		pause = 2 * period
	case 2: // all were asked at once: from now on a few all the time
		pause = rand.N(pause)
	}
	r.next = now.Add(pause - period/2)
}

func trouble(err error) string {
	if errors.Is(err, context.DeadlineExceeded) {
		return "timed out waiting for a response"
	}
	return err.Error()
}

// tables are what a router says of itself.
type tables struct{ router, connections, links, addresses, queues *client.Table }

// wantedColumns are the attributes that are looked at, by type. Old routers lack some of them, which is why those are asked for
// by all names that a type has.
var wantedColumns = map[string][]string{
	"router": {"id", "mode", "version", "uptimeSeconds", "connectionCount", "linkCount", "addrCount",
		"deliveriesStuck", "linksBlocked", "residentMemoryUsage", "memoryUsage", "recentFailures"},
	"connection": {"identity", "container", "host", "user", "role", "dir", "active", "sasl", "isEncrypted", "sslProto", "uptimeSeconds", "lastDlvSeconds", "properties"},
	"router.link": {"identity", "linkType", "linkDir", "owningAddr", "connectionId", "capacity", "undeliveredCount", "unsettledCount", "deliveryCount",
		"deliveriesStuck", "creditAvailable", "peer", "blockedReason"},
	"router.address": {"key", "distribution", "subscriberCount", "remoteCount", "containerCount", "deliveriesIngress", "deliveriesEgress", "deliveriesTransit",
		"deliveriesToContainer", "deliveriesFromContainer", "blockedReason"},
	"queue": nil,
}

// usedColumns tell, by type, of the rows that have to do with the router that is asked: every router knows all addresses of its
// network.
var usedColumns = map[string][]string{
	"router.address": {"subscriberCount", "deliveriesIngress", "deliveriesEgress", "deliveriesTransit", "deliveriesToContainer", "deliveriesFromContainer", "blockedReason"},
}

// ask gets the tables of a router. lacks has the types that it does not have, or of which it lacks attributes.
func ask(ctx context.Context, agent *client.Agent, lacks *map[string]bool) (t *tables, err error) {
	t = &tables{}
	for _, q := range []struct {
		name string
		into **client.Table
		need bool
	}{{"router", &t.router, true}, {"connection", &t.connections, true}, {"router.link", &t.links, true}, {"router.address", &t.addresses, true}, {"queue", &t.queues, false}} {
		*q.into = &client.Table{}
		if !q.need && (*lacks)[q.name] {
			continue
		}
		columns := wantedColumns[q.name]
		if (*lacks)[q.name] {
			columns = nil
		}
		table, err := agent.QueryWith(ctx, config.LongName(q.name), columns, usedColumns[q.name]...)
		var status *client.StatusError
		if errors.As(err, &status) && !(*lacks)[q.name] {
			if *lacks == nil {
				*lacks = map[string]bool{}
			}
			(*lacks)[q.name] = true
			if !q.need {
				continue
			}
			table, err = agent.Query(ctx, config.LongName(q.name), nil, 0)
		}
		if err != nil {
			return nil, err
		}
		*q.into = table
	}
	return t, nil
}
