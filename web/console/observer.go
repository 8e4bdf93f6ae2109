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
	"qdrouter/management/client/compare"
)

const (
	pollPeriod      = time.Second      // between queries of the router list
	viewerTimeout   = 10 * time.Second // the observer stops after this long without a viewer's request
	longPollTimeout = 8 * time.Second  // how long a request waits for a newer view
	pollTimeout     = 3 * time.Second  // for a router's response
	retryDelay      = 10 * time.Second // before an unresponsive router is polled again
	maxInFlight     = 100              // routers that are being polled or probed; the rest wait for the next period
	maxEdges        = 16               // edge routers checked for reachability in one period, in rotation
)

// Regular polls use less than 1% of a core on each router, by doing expensive work less often. The costs are estimates, which
// TestConsoleOfALargeNetwork checks against that limit. Measuring elapsed time instead would mistake network latency or a busy
// machine for work.
const (
	pollCost  = 800 * time.Microsecond // to this router, per poll
	rowCost   = 6 * time.Microsecond   // to this router, per row of a response
	entryCost = 3 * time.Microsecond   // to the polled router, per link or address
	byteCost  = 20 * time.Nanosecond   // to this router, per byte of a view

	// Polling, responding and building views may each take 1/n of the time.
	pollShare, answerShare, viewShare = 350, 400, 700
)

// A view is a JSON snapshot of the network, as served to the page.
type view struct {
	time  float64 // network.Time of the snapshot
	plain []byte
	once  sync.Once
	gzip  []byte
}

// An observer polls the routers in one management scope for all its viewers. It keeps each router's last result until the next
// poll.
type observer struct {
	self    string
	scope   access.Permissions // only Scope and Space are set
	connect func(context.Context, *exclusiveConn) error

	readOnlyConn exclusiveConn // carries the requests of read-only users to other routers

	mu          sync.Mutex
	routers     map[string]*polledRouter
	seen        routerMemory
	departed    []string // the interior routers that the topology lists as unreachable
	allowance   pollAllowance
	inFlight    int  // routers that are being polled or probed
	news        bool // an early poll has ended since last was published
	rounds      int  // of polling, since the observer last started
	last        *view
	changed     bool          // the set of routers, their neighbours or their errors changed since last was published
	next        time.Time     // when the next view is due if nothing changes
	published   chan struct{} // closed when the next view is published
	lastRequest time.Time     // time of the last request from a viewer
	running     bool
	closed      bool
	stop        context.CancelFunc
	done        sync.WaitGroup
}

func newObserver(self string, scope access.Permissions, connect func(context.Context) (net.Conn, error)) *observer {
	o := &observer{self: self, scope: scope, routers: map[string]*polledRouter{}, seen: routerMemory{}, published: make(chan struct{})}
	o.connect = func(ctx context.Context, l *exclusiveConn) error {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.conn != nil && l.conn.Err() == nil {
			return nil
		}
		tenant := client.URL{Host: strings.TrimSuffix(string(scope.Space), "/")}
		conn, err := client.Dial(ctx, client.Options{URL: tenant, Timeout: pollTimeout, Product: productName, Connect: connect})
		if err == nil {
			if l.conn != nil {
				l.conn.Close()
			}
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
	o.readOnlyConn.close()
}

// latestView returns the newest view, and starts polling if necessary. If the caller already has that view (known is its time), it
// waits for the next one, and returns nil after longPollTimeout.
func (o *observer) latestView(ctx context.Context, known float64) (*view, error) {
	o.mu.Lock()
	o.lastRequest = time.Now()
	if o.closed {
		o.mu.Unlock()
		return nil, errors.New("the session has ended")
	}
	if !o.running {
		o.running, o.last, o.changed, o.rounds = true, nil, true, 0
		var running context.Context
		running, o.stop = context.WithCancel(context.Background())
		o.done.Go(func() { o.run(running) })
	}
	last, fresh := o.last, o.published
	o.mu.Unlock()
	if last != nil && last.time != known {
		return last, nil
	}
	select {
	case <-time.After(longPollTimeout):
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

// run polls until the observer is closed or has no viewers.
func (o *observer) run(ctx context.Context) {
	var own, polling exclusiveConn
	var requests sync.WaitGroup
	defer own.close()
	defer polling.close()
	defer requests.Wait()
	tick := time.NewTicker(pollPeriod)
	defer tick.Stop()
	for !o.stopIfIdle(ctx) {
		if near, err := o.queryTopology(ctx, &own); err == nil { // on error, retry in the next period
			o.pollRound(ctx, near, &polling, &requests)
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// stopIfIdle marks the observer as stopped, and returns true, if it is closed or has no viewers.
func (o *observer) stopIfIdle(ctx context.Context) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if ctx.Err() == nil && time.Since(o.lastRequest) <= viewerTimeout {
		return false
	}
	close(o.published)
	clear(o.routers) // the next viewer must not see stale data
	o.running, o.last, o.published = false, nil, make(chan struct{})
	return true
}

// pollRound polls or probes the routers that are due, all through one connection, and publishes a view. A request may outlast the round.
func (o *observer) pollRound(ctx context.Context, near map[string][]string, l *exclusiveConn, requests *sync.WaitGroup) {
	due := o.selectDue(near)
	answered := make(chan struct{}, len(due))
	for _, v := range due {
		requests.Go(func() {
			o.visit(ctx, l, v)
			answered <- struct{}{}
		})
	}
	// Do not let a slow router delay the view of the others.
	soon, cancel := context.WithTimeout(ctx, pollPeriod/4)
	defer cancel()
	for range due {
		select {
		case <-answered:
		case <-soon.Done():
		}
	}
	o.publish()
}

// selectDue updates the set of routers from near, which maps each interior router to its neighbours. It returns the visits that are
// due, as far as maxInFlight allows.
func (o *observer) selectDue(near map[string][]string) (due []visit) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.rounds++
	there := make(map[string]bool, len(o.routers))
	find := func(id, address string) *polledRouter {
		there[id] = true
		if o.routers[id] == nil {
			o.routers[id], o.changed = &polledRouter{id: id, address: address + id + "/$management", unsupported: map[string]bool{}}, true
		}
		return o.routers[id]
	}
	find(o.self, "")
	for id, neighbours := range near {
		r := find(id, "_topo/0/")
		o.changed = o.changed || !slices.Equal(r.neighbours, neighbours)
		r.neighbours = neighbours
		for _, edge := range r.edges {
			find(edge, "_edge/").state.Mode = "edge"
		}
	}
	now := time.Now()
	start := func(v visit) {
		if o.inFlight < maxInFlight {
			o.inFlight++
			v.router.polling, v.router.visitedAt = true, now
			due = append(due, v)
		}
	}
	var waiting []*polledRouter
	for id, r := range o.routers {
		switch {
		case !there[id]:
			delete(o.routers, id)
			o.changed = true
			if !r.polling { // otherwise the visit does it
				r.closeAgent()
			}
		case r.polling || r.unreachable:
		case now.Before(r.nextPoll):
			waiting = append(waiting, r)
		default:
			start(visit{router: r})
		}
	}
	if o.allowance.isLeft(now) {
		for _, r := range selectProbes(waiting, now) {
			start(visit{router: r, probe: true})
		}
	}
	return due
}

// publish builds a new view, if one is due.
func (o *observer) publish() {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	due := o.changed || !now.Before(o.next)
	if !due && !o.news {
		return
	}
	there := maps.Clone(o.routers)
	maps.DeleteFunc(there, func(_ string, r *polledRouter) bool { return r.unreachable })
	isComplete := o.discovered()
	n := buildSnapshot(o.self, there, o.seen.update(there, isComplete, now), now)
	if !isComplete {
		n.Doubts = append(n.Doubts, doubtRow{"The console is still looking for routers"})
	} else if o.scope.Scope == access.Network {
		n.addAbsent(there, now)
	}
	n.IsSearching = !isComplete
	n.doubtDeparted(o.departed)
	plain, err := json.Marshal(n)
	if err != nil {
		panic(err) // every field of the snapshot is encodable
	}
	o.last, o.changed, o.news = &view{time: n.Time, plain: plain}, false, false
	cost := byteCost * time.Duration(len(plain))
	if !due {
		o.allowance.spend(cost, now)
	}
	o.next = now.Add(viewShare*cost - pollPeriod/2)
	close(o.published)
	o.published = make(chan struct{})
}

// agentOf returns the address of a router's agent; "" is this router.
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

// withAgent calls ask with a router's management agent. It has the connection to itself. ask applies pollTimeout to each request.
func (o *observer) withAgent(ctx context.Context, l *exclusiveConn, id string, ask func(context.Context, *client.Agent) error) error {
	attaching, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	if err := o.connect(attaching, l); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	agent, err := l.agent(attaching, o.agentOf(id))
	if err == nil {
		err = ask(ctx, agent)
	}
	if err != nil { // reconnect, so that no late reply is mistaken for the next one and no links leak
		l.conn.Close()
		l.conn = nil
	}
	return err
}

// queryTopology returns the interior routers, each with its neighbours. An edge router asks its uplink router.
func (o *observer) queryTopology(ctx context.Context, l *exclusiveConn) (map[string][]string, error) {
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
	err := o.withAgent(ctx, l, uplink, func(ctx context.Context, agent *client.Agent) error {
		ctx, cancel := context.WithTimeout(ctx, pollTimeout)
		defer cancel()
		nodes, err := agent.Query(ctx, config.LongName("router.node"), []string{"id", "linkState", "nextHop", "routerLink"}, 0)
		if err != nil {
			return err
		}
		var departed []string
		for row := range nodes.All() {
			id, _ := row[0].(string)
			if row[2] == nil && row[3] == nil {
				departed = append(departed, id) // unreachable, but still listed for a minute (MG 7.14)
				continue
			}
			list, _ := row[1].([]any)
			near[id] = make([]string, len(list))
			for i, one := range list {
				near[id][i], _ = one.(string)
			}
		}
		o.mu.Lock()
		o.departed = departed
		o.mu.Unlock()
		return o.checkEdges(ctx, agent, time.Now().Add(pollPeriod/4))
	})
	if err != nil && uplink != "" {
		return map[string][]string{uplink: nil}, nil // polling the uplink router will report the error
	}
	return near, err
}

// checkEdges detects unreachable edge routers long before their interior routers are polled again. It relies on every interior
// router having an address for each reachable edge router. It stops at the deadline until, and the next call continues with the
// rest.
func (o *observer) checkEdges(ctx context.Context, interior *client.Agent, until time.Time) error {
	o.mu.Lock()
	edges := slices.DeleteFunc(slices.Collect(maps.Values(o.routers)), func(r *polledRouter) bool { return r.state.Mode != "edge" || r.id == o.self })
	slices.SortFunc(edges, func(a, b *polledRouter) int { return a.lastEdgeCheck.Compare(b.lastEdgeCheck) })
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
		r.lastEdgeCheck = time.Now()
		if lost := number(here)+number(elsewhere) == 0; lost != r.unreachable {
			r.unreachable, r.nextPoll, o.changed = lost, r.lastEdgeCheck, true
		}
		o.mu.Unlock()
		if time.Now().After(until) {
			break
		}
	}
	return nil
}

// A visit is a poll of one router, or a probe: a query of its counts.
type visit struct {
	router *polledRouter
	probe  bool
}

// visit polls a router, or probes it and polls it if its counts have changed. After a failure, the router is polled again after
// retryDelay.
func (o *observer) visit(ctx context.Context, l *exclusiveConn, v visit) {
	r := v.router
	err := o.openAgent(ctx, l, r)
	if err == nil && v.probe {
		err = o.probe(ctx, r)
	} else if err == nil {
		err = o.poll(ctx, r)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.inFlight--
	r.polling = false
	if err != nil {
		o.changed = o.changed || r.pollError == ""
		r.notePollError(err)
	}
	if err != nil || o.routers[r.id] != r {
		r.closeAgent()
	}
}

// openAgent gives a router links to its agent on the connection that all visits share, unless it has them.
func (o *observer) openAgent(ctx context.Context, l *exclusiveConn, r *polledRouter) (err error) {
	if err := o.connect(ctx, l); err != nil {
		return err
	}
	l.mu.Lock()
	conn := l.conn
	l.mu.Unlock()
	if r.agent == nil || r.conn != conn {
		r.conn = conn
		r.agent, err = conn.Open(ctx, o.agentOf(r.id))
	}
	return err
}

// poll queries one router, stores the result and schedules its next poll. pollTimeout applies to each request: a poll takes many round
// trips, which a distant or busy router may not complete within one timeout.
func (o *observer) poll(ctx context.Context, r *polledRouter) error {
	o.mu.Lock()
	expectBrokers := len(r.brokers) > 0 || r.polls%brokerProbePeriod == 0
	o.mu.Unlock()
	asked := time.Now()
	t, err := queryTables(ctx, r.agent, r.unsupported)
	if err != nil {
		return err
	}
	sampled := time.Now()
	withBrokers := !o.scope.Confined() && (expectBrokers || t.queues.Len() > 0) // tenants share the brokers
	t.storage, err = queryStorage(ctx, r.agent, t.queues, withBrokers, r.unsupported)
	if err == nil && !r.unsupported["queue"] && (o.scope.Confined() || t.storage.has("broker")) { // it may have a broker
		_, err = t.storage.query(ctx, r.agent, "topic", r.unsupported)
	}
	if err == nil && !r.unsupported["queue"] {
		_, err = t.storage.query(ctx, r.agent, "problem", r.unsupported)
	}
	var settings routerSettings
	if err == nil && !o.scope.Confined() { // the comparisons need the rights for a whole router
		settings, err = querySettings(ctx, r, t, sampled)
	}
	if err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.changed = o.changed || r.polls < 2 || r.pollError != ""
	r.pollError, r.isForbidden, r.settings = "", false, settings
	r.update(t, sampled)
	forEachRecord(t.router, func(self record) {
		r.clock = compare.ClockOf(r.id, self.number(compare.ClockAttribute), asked, sampled)
	})
	r.rows = t.connections.Len() + t.links.Len() + t.addresses.Len() + t.queues.Len() + t.storage.rows() + len(r.failed) + settings.averageRows()
	all := time.Duration(0)
	for _, r := range o.routers {
		all += r.pollCost()
	}
	pause := max(pollShare*all, r.answerPause())
	r.polls++
	switch r.polls {
	case 1: // rates need a second sample
		pause = 2 * pollPeriod
	case 2: // all routers were polled at once so far; spread them out
		pause = rand.N(pause)
	}
	r.nextPoll = time.Now().Add(pause - pollPeriod/2)
	return nil
}

// notePollError records why a poll has failed, and schedules the next one.
func (r *polledRouter) notePollError(err error) {
	r.pollError, r.isForbidden, r.nextPoll = pollErrorText(err), compare.IsForbidden(err), time.Now().Add(retryDelay)
	r.clearRates()
}

func pollErrorText(err error) string {
	if errors.Is(err, context.DeadlineExceeded) || client.Class(err) == "Timeout" {
		return "timed out waiting for a response"
	}
	return err.Error()
}

// tables holds the results of one poll of a router.
type tables struct {
	router, connections, links, addresses, queues *client.Table
	storage                                       storageTables
}

// wantedColumns are the attributes to query, by entity type. If a router rejects them, queryTables requests all attributes
// instead.
var wantedColumns = map[string][]string{
	"router": {"id", "mode", "version", "uptimeSeconds", "connectionCount", "linkCount", "addrCount", "linkRouteCount",
		"deliveriesStuck", "linksBlocked", "residentMemoryUsage", "memoryUsage", "recentFailures", "sharedSerial", "sharedError", "defaultDistribution", compare.ClockAttribute},
	"connection": {"identity", "container", "host", "user", "role", "dir", "active", "sasl", "isEncrypted", "sslProto", "uptimeSeconds", "lastDlvSeconds", "properties",
		"slowedBy", "restricted", "tokenSecondsLeft", "roundTripMicroseconds", "sentBytesPerSecond", "receivedBytesPerSecond", "queueingDelayMicroseconds", "saturated"},
	"router.link": {"identity", "linkType", "linkDir", "owningAddr", "connectionId", "capacity", "undeliveredCount", "unsettledCount", "deliveryCount",
		"acceptedCount", "rejectedCount", "deliveriesStuck", "creditAvailable", "peer", "blockedReason"},
	"router.address": {"key", "distribution", "inProcess", "subscriberCount", "remoteCount", "containerCount", "deliveriesIngress", "deliveriesEgress", "deliveriesTransit",
		client.FromClients, client.ToClients, "blockedReason"},
	"queue": {"name", "broker", "topic", "forwardTo", "forwardRouters", "problems",
		"msgDepth", "byteDepth", "unsettled", "scheduledCount", "producerCount", "consumerCount", "flowStopped",
		"msgTotalEnqueues", "msgTotalDequeues", "deadLettered", "oldestAgeSeconds", "replicaState", "durable", "generateQueueEvents", "undeliverable",
		"deadLettersWaiting", "maxCount", "site"},
	"subscription": {"identity", "topic", "queue", "clientId", "subscriptionName", "selector", "durable", "shared", "consumerCount", "msgDepth", "idleSeconds"},

	"router.config.address":   compare.SectionAttributes,
	"router.config.autoLink":  compare.AutoLinkAttributes,
	"router.config.linkRoute": compare.LinkRouteAttributes,
	"policy":                  compare.PolicyAttributes,
	"vhost":                   compare.VhostAttributes,
	"event":                   compare.DepartureAttributes,
	"knownBroker":             {"router", "online"},
}

// usedColumns filter rows, by entity type, to those in use at the polled router. Without the filter every router would return all
// addresses of the network.
var usedColumns = map[string][]string{
	"router.address": {"subscriberCount", "deliveriesIngress", "deliveriesEgress", "deliveriesTransit", client.FromClients, client.ToClients, "blockedReason"},
}

// queryInTime queries an entity type. The agent's connection applies pollTimeout. used is as in usedColumns.
func queryInTime(ctx context.Context, agent *client.Agent, name string, columns []string, used ...string) (*client.Table, error) {
	return agent.QueryActual(ctx, config.LongName(name), columns, used...)
}

// queryTables queries the tables of a router. lacks records the entity types that the router does not support, or supports without
// some of wantedColumns.
func queryTables(ctx context.Context, agent *client.Agent, lacks map[string]bool) (t *tables, err error) {
	t = &tables{}
	for _, q := range []struct {
		name string
		into **client.Table
		need bool
	}{{"router", &t.router, true}, {"connection", &t.connections, true}, {"router.link", &t.links, true}, {"router.address", &t.addresses, true}, {"queue", &t.queues, false}} {
		*q.into = &client.Table{}
		if !q.need && t.router.Column("recentFailures") < 0 {
			lacks[q.name] = true // Qpid Dispatch 1.19 has no queues, and would log an error for the query
		}
		if !q.need && lacks[q.name] {
			continue
		}
		columns := wantedColumns[q.name]
		if lacks[q.name] {
			columns = nil
		}
		table, err := queryInTime(ctx, agent, q.name, columns, usedColumns[q.name]...)
		if isLasting(err) && !lacks[q.name] {
			lacks[q.name] = true
			if !q.need {
				continue
			}
			table, err = queryInTime(ctx, agent, q.name, nil)
		}
		if err != nil {
			return nil, err
		}
		*q.into = table
	}
	return t, nil
}
