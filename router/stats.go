package router

import (
	"cmp"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/router/linkstate"
)

// RouterStats has the counters of the router entity (RT 6.3). The delivery counts are sums over all
// links, past and present.
type RouterStats struct {
	AddrCount, LinkCount, NodeCount, LinkRouteCount, AutoLinkCount, ConnectionCount uint64

	Presettled, DroppedPresettled, Accepted, Rejected, Released, Modified uint64
	Delayed1Sec, Delayed10Sec, Stuck                                      uint64
	Ingress, Egress, Transit                                              uint64
	IngressRouteContainer, EgressRouteContainer                           uint64
	RedirectedToFallback                                                  uint64
	SlowConsumerSettlements                                               uint64 // deliveries that the router settled on behalf of a slow consumer
	LinksBlocked                                                          uint32
	UptimeSeconds                                                         uint32
	MemoryUsage                                                           uint64 // bytes of virtual memory; 0 = unknown
	ResidentMemory                                                        uint64 // bytes of resident memory; 0 = unknown
	MessageMemoryUsed, MessageMemoryLimit                                 uint64 // bytes of buffered messages, and their limit
}

// addLink adds the counters k of l. The link's connection must be locked unless k is a copy.
func (s *RouterStats) addLink(l *link, k *linkCounts) {
	if l.in != nil {
		s.addIn(l.in, k)
	} else {
		s.addOut(l.out, k)
	}
}

// addIn adds the counters k of an incoming link. Deliveries from another router count neither as
// ingress nor as presettled. A message on an internal link is counted, with its outcome, on its
// sender's link; see also consumerOutcomes.
func (s *RouterStats) addIn(in *inLink, k *linkCounts) {
	s.DroppedPresettled += k.DroppedPresettled
	s.Delayed1Sec += k.Delayed1Sec
	s.Delayed10Sec += k.Delayed10Sec
	s.Stuck += k.Stuck
	if in.isInternal() {
		return
	}
	s.Accepted += k.Accepted
	s.Rejected += k.Rejected
	s.Released += k.Released
	s.Modified += k.Modified
	if in.isInterRouter() || (in.conn.opts.Role == RoleInterRouter && in.isBrokerLink()) {
		return
	}
	s.Presettled += k.Presettled
	if !in.fallback { // a fallback link's deliveries do not count as ingress (RT F44)
		s.Ingress += k.Deliveries
	}
	if in.conn.opts.Role == RoleRouteContainer && !in.isRouted() {
		s.IngressRouteContainer += k.Deliveries
	}
}

// addOut adds the counters k of an outgoing link. Its deliveries count as transit towards another
// router, not at all on a control link or towards an embedded broker, and otherwise as egress.
func (s *RouterStats) addOut(out *outLink, k *linkCounts) {
	role := out.conn.opts.Role
	s.Stuck += k.Stuck
	switch {
	case out.linkType == linkControl, out.conn.opts.Broker != "", out.carriesLists:
		return
	case out.countsAsTransit():
		s.Transit += k.Deliveries
		return
	}
	if !out.fallback { // a fallback link's deliveries do not count as egress (RT F45)
		s.Egress += k.Deliveries
	}
	if out.isRouted() {
		return
	}
	if role == RoleRouteContainer {
		s.EgressRouteContainer += k.Deliveries
	}
}

// countsAsTransit reports whether the link's deliveries stay within the network of routers.
func (out *outLink) countsAsTransit() bool {
	toInterior := out.conn.opts.Role == RoleInterRouter
	return out.isInterRouter() || (toInterior && (out.isRouted() || out.isBrokerLink())) || out.isInternal()
}

// isInternal reports whether the link serves the router's queues instead of a client: it is on an
// embedded broker's connection, is a broker link towards an embedded broker, or carries the queue
// directory.
func (l *link) isInternal() bool {
	return l.conn.opts.Broker != "" || (l.isBrokerLink() && !strings.HasPrefix(l.amqp.Name, privateLinkPrefix)) || l.carriesLists
}

// addTotals adds the delivery counts of o.
func (s *RouterStats) addTotals(o *RouterStats) {
	s.Presettled += o.Presettled
	s.DroppedPresettled += o.DroppedPresettled
	s.Accepted += o.Accepted
	s.Rejected += o.Rejected
	s.Released += o.Released
	s.Modified += o.Modified
	s.Delayed1Sec += o.Delayed1Sec
	s.Delayed10Sec += o.Delayed10Sec
	s.Stuck += o.Stuck
	s.Ingress += o.Ingress
	s.Egress += o.Egress
	s.Transit += o.Transit
	s.IngressRouteContainer += o.IngressRouteContainer
	s.EgressRouteContainer += o.EgressRouteContainer
}

// Stats returns the router's current counters.
func (r *Router) Stats() RouterStats {
	links, s := r.links.all()
	for _, l := range links {
		l.conn.lock()
		s.addLink(l, &l.counts)
		if l.blocked {
			s.LinksBlocked++
		}
		l.conn.unlock()
	}
	s.LinkCount = uint64(len(links))
	s.AutoLinkCount = r.autoLinks.Load() + uint64(r.core.catalog.AutoLinks())
	r.consumerOutcomes.addTo(&s)
	r.tableMu.RLock()
	s.AddrCount = uint64(len(r.table))
	r.tableMu.RUnlock()
	r.connMu.Lock()
	s.ConnectionCount = uint64(len(r.conns))
	r.connMu.Unlock()
	s.addVisitors(r.visitors.all())
	s.DroppedPresettled += r.droppedLate.Load()
	if v := r.nodesView.Load(); v != nil {
		s.NodeCount = uint64(len(*v))
	}
	s.RedirectedToFallback = r.redirected.Load()
	s.SlowConsumerSettlements = r.SlowConsumerSettlements()
	s.LinkRouteCount = uint64(r.linkRoutes.configured.Load())
	s.UptimeSeconds = uint32(r.now() / 1e9)
	s.MemoryUsage, s.ResidentMemory = memoryUsage()
	s.MessageMemoryUsed, s.MessageMemoryLimit = uint64(r.budget.Used.Load()), uint64(r.budget.Limit.Load())
	return s
}

// memoryUsage returns the virtual and resident size of the process in bytes, or 0 if the system
// does not report them. The virtual size excludes sharedMappings.
func memoryUsage() (virtual, resident uint64) {
	b, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return 0, 0
	}
	var pages [2]uint64
	for i, s := range strings.Fields(string(b))[:2] {
		pages[i], _ = strconv.ParseUint(s, 10, 64)
	}
	size := uint64(os.Getpagesize())
	virtual = pages[0] * size
	return virtual - min(virtual, sharedMappings()), pages[1] * size
}

// sharedMappings returns the size, in bytes, of the process's read-only shared mappings. A broker's
// store maps far more than its file has, which would hide the size of everything else.
func sharedMappings() (size uint64) {
	maps, _ := os.ReadFile("/proc/self/maps") // without it nothing is subtracted
	for line := range strings.Lines(string(maps)) {
		if addresses, _, shared := strings.Cut(line, " r--s "); shared {
			from, to, _ := strings.Cut(addresses, "-")
			start, _ := strconv.ParseUint(from, 16, 64)
			end, _ := strconv.ParseUint(to, 16, 64)
			size += end - start
		}
	}
	return size
}

// ConnectionInfo is one row of the connection entity.
type ConnectionInfo struct {
	ID        uint64
	Host      string
	Role      Role
	Incoming  bool
	Container string
	Security
	Properties    amqp.Map // from the peer's open frame
	Tenant        string   // the connection's tenant, with its trailing slash
	Opened        bool
	Active        bool
	Closing       bool // deletion was requested
	Trace         bool
	UptimeSeconds uint32
	SlowedBy      string             // the rate limit for which the peer is waiting, or ""
	Restricted    bool               // the peer is an edge router that policy limits
	TokenExpires  time.Time          // when the peer's login token expires; zero without a token
	Traffic       *ConnectionTraffic // recent throughput and delays; nil unless the peer is a router
	ConnectionCounts
	Now int64 // when the row was read, in nanoseconds on the router's clock
}

// ConnectionCounts are the values that a connection records and management shows unchanged.
type ConnectionCounts struct {
	LastDelivery int64 // time of the last delivery, in nanoseconds on the router's clock; 0 = none yet
}

// Connections returns all connections, oldest first, or only those with the given identities.
func (r *Router) Connections(only ...uint64) []ConnectionInfo {
	conns := r.allConns(only...)
	list := make([]ConnectionInfo, 0, len(conns))
	for _, c := range conns {
		p := c.remote.Load()
		if p == peerBeforeOpen {
			continue
		}
		lc := c.lock()
		counts, slowedBy, expires := lc.counts, lc.interceptors.limiter.SlowedBy(), lc.interceptors.lease.Expires()
		lc.unlock()
		now := r.now()
		list = append(list, ConnectionInfo{
			ID: c.opts.ID, Host: c.opts.Host, Role: c.opts.Role, Incoming: c.opts.Incoming, Container: p.container,
			Security: c.opts.Security, Properties: p.properties, Tenant: string(p.tenant), Opened: true,
			// Of an edge router's uplinks, only the one in use is active (EDGE 1.5).
			Active: r.opts.Mode != Edge || c.opts.Role != RoleEdge || c == r.uplink.conn.Load(),

			Closing: c.killed.Load(), Trace: c.trace.Load(), SlowedBy: slowedBy, TokenExpires: expires, Restricted: p.trust.IsConfined(),
			UptimeSeconds: uint32((now - c.createdAt) / 1e9), ConnectionCounts: counts, Now: now, Traffic: c.traffic(),
		})
	}
	return r.withVisitors(list, only)
}

// LinkInfo is one row of the router.link entity (RT 6.1).
type LinkInfo struct {
	ID           uint64
	Name         string
	ConnectionID uint64
	Type         string // endpoint, router-control, inter-router, edge-downlink
	Incoming     bool   // linkDir in
	OwningAddr   string // address key; "" for anonymous
	Capacity     uint32
	Peer         uint64 // the id of a routed link's other half; 0 = none

	LinkCounts
	IngressHistogram  []uint64 // delivery counts by index of the ingress router, without trailing zeros; nil = null
	Priority          uint32
	SettleRate        uint32 // settlements per second over the last 5 s
	CreditAvailable   uint32
	ZeroCreditSeconds uint32
	Up                bool
	Internal          bool // the link serves embedded queues or their directory, not a client
	EdgeProxy         bool // the link represents the clients beyond a connection of role edge

	diagnosis *diagnosis // computes the result of Blocked
	link      *link
	slowed    *Blocked // replaces diagnosis for a link at a listener of role broker
}

// LinkCounts are the counters that a link keeps and management shows unchanged.
type LinkCounts struct {
	Undelivered, Unsettled                                                            uint64 // the current numbers of queued and of unsettled deliveries
	Deliveries, Presettled, DroppedPresettled, Accepted, Rejected, Released, Modified uint64
	Delayed1Sec, Delayed10Sec                                                         uint64
	Stuck                                                                             uint64 // stuck deliveries at the last periodic scan
}

// Links returns all links, oldest first, or only those with the given identities.
func (r *Router) Links(only ...uint64) []LinkInfo {
	var links []*link
	if len(only) > 0 {
		links = r.links.lookup(only)
	} else {
		links, _ = r.links.all()
		slices.SortFunc(links, func(a, b *link) int { return cmp.Compare(a.id, b.id) })
	}
	list := make([]LinkInfo, len(links))
	now := r.now()
	asked := r.newDiagnosis(now)
	for i, l := range links {
		list[i] = l.info(now)
		list[i].diagnosis = asked
		list[i].link = l
	}
	return r.withVisitorLinks(list, only)
}

// fillInfo sets the counters and the settle rate in i. now is in nanoseconds on the router's clock.
func (k *linkCounts) fillInfo(i *LinkInfo, now int64) {
	i.LinkCounts = k.LinkCounts
	i.Stuck = min(k.Stuck, k.Undelivered+k.Unsettled)
	i.SettleRate = k.rate.perSecond(uint32(now / 1e9))
}

// info returns the link's management row at now, in nanoseconds on the router's clock. It locks the
// link's connection.
func (l *link) info(now int64) LinkInfo {
	lc := l.conn.lock()
	defer lc.unlock()
	i := LinkInfo{ID: l.id, Name: l.amqp.Name, ConnectionID: l.conn.opts.ID, Type: l.linkType.String(), Priority: defaultPriority, Up: l.up, Internal: l.isInternal()}
	i.EdgeProxy = l.conn.opts.Role == RoleEdge && !l.isBrokerLink()
	if l.isInterRouter() {
		i.Priority = l.priority
	} else if l.linkType == linkStream {
		i.Type = linkEndpoint.String()
	}
	l.counts.fillInfo(&i, now)
	if l.in != nil {
		lc.fillInLinkInfo(l.in, &i)
	} else {
		lc.fillOutLinkInfo(l.out, &i)
	}
	if i.CreditAvailable == 0 && l.noCreditSince != 0 {
		i.ZeroCreditSeconds = uint32((now - l.noCreditSince) / 1e9)
	}
	return i
}

func (lc *lockedConn) fillInLinkInfo(in *inLink, i *LinkInfo) {
	i.Incoming = true
	i.Capacity = in.capacity
	if a := in.addr.Load(); a != nil {
		i.OwningAddr = string(a.key)
	}
	if p := in.pair; p != nil {
		i.Peer = p.out.id
		i.OwningAddr = p.owningAddr
	}
	if in.up {
		i.CreditAvailable = in.amqp.Announced()
	}
}

// fillOutLinkInfo sets the fields of i that are specific to an outgoing link. The counters must be
// set already: entry 0 of the ingress histogram is derived from them.
func (lc *lockedConn) fillOutLinkInfo(out *outLink, i *LinkInfo) {
	i.Capacity, i.CreditAvailable = uint32(out.capacity), out.amqp.Credit()
	if out.addr != nil {
		i.OwningAddr = string(out.addr.key)
	}
	if p := out.pair; p != nil {
		i.Peer = p.in.id
		i.OwningAddr = p.owningAddr
	}
	i.IngressHistogram = append([]uint64{}, out.ingressCounts...)
	here := i.Presettled + i.Accepted + i.Rejected + i.Released + i.Modified
	for _, n := range out.ingressCounts {
		here -= min(here, n) // deliveries in flight are not in the outcome counters yet
	}
	switch {
	case len(out.ingressCounts) > 0:
		i.IngressHistogram[0] = here
	case here > 0:
		i.IngressHistogram = append(i.IngressHistogram, here)
	}
}

// AddressInfo is one row of the router.address entity (RT 6.2).
type AddressInfo struct {
	Key               string
	Distribution      Distribution
	InProcess         uint32
	Subscribers       uint32 // local out-links
	Remotes           uint32
	Containers        uint32
	RemoteHostRouters []string
	*AddressCounts
	TransitOutstanding []int64 // unsettled deliveries by index of the next hop, without trailing zeros; nil = null
	Tracked            int64
	Priority           int32 // the priority of the address's messages between routers; -1 = none

	Unused bool // the address has left the table, and has only FromClients and ToClients

	diagnosis *diagnosis // computes the result of Blocked
	entry     *addressEntry
}

// AddressCounts are the delivery counters that an address keeps and management shows unchanged.
type AddressCounts struct {
	Ingress, Egress, Transit, ToContainer, FromContainer atomic.Uint64
	IngressRouteContainer, EgressRouteContainer          atomic.Uint64
	RedirectedToFallback                                 atomic.Uint64 // deliveries sent to the address's fallback (RT F43)

	// Outcomes counts accepted, rejected, released and modified. It includes the outcomes that
	// local clients gave, and those that this router gave to messages that reached no consumer.
	Outcomes [4]atomic.Uint64

	EdgeIngress atomic.Uint64 // the part of Ingress from connections of role edge, which another router has counted too

	FromClients, ToClients atomic.Uint64 // see stats_clients.go

	// Offered counts the messages that local clients send to an ordinary address, even without a
	// consumer. Presettled counts the offered messages that get no outcome.
	Offered, Presettled atomic.Uint64
	SenderOutcomes      [4]atomic.Uint64 // outcomes of the other offered messages, indexed like Outcomes
}

// Addresses returns the address table in order of creation, or only the entries with the given
// keys.
func (r *Router) Addresses(only ...string) []AddressInfo {
	r.tableMu.RLock()
	entries := r.entriesOf(only)
	r.tableMu.RUnlock()
	return r.describeEntries(entries)
}

// entriesOf returns the entries with the given keys, or all if there are none. The caller holds tableMu.
func (r *Router) entriesOf(keys []string) (entries []*addressEntry) {
	if len(keys) == 0 {
		return slices.Collect(maps.Values(r.table))
	}
	for _, key := range keys {
		if a := r.table[address.Key(key)]; a != nil {
			entries = append(entries, a)
		}
	}
	return entries
}

func (r *Router) describeEntries(entries []*addressEntry) []AddressInfo {
	slices.SortFunc(entries, func(a, b *addressEntry) int { return cmp.Compare(a.order, b.order) })
	list := make([]AddressInfo, len(entries))
	asked := r.newDiagnosis(r.now())
	for i, a := range entries {
		f := a.fwd.Load()
		remotes := make([]string, 0, len(f.remotes))
		for _, n := range f.remotes {
			remotes = append(remotes, n.id)
		}
		list[i] = AddressInfo{
			Key: string(a.key), Distribution: a.distribution(), InProcess: uint32(len(f.subs)), Subscribers: uint32(f.outs.len()) + uint32(a.queueConsumers.Load()),
			Remotes: uint32(len(remotes)), RemoteHostRouters: remotes, Containers: uint32(a.containers.Load()),
			AddressCounts: &a.AddressCounts, Priority: a.priority, diagnosis: asked, entry: a,
		}
		if a.key == address.NewKey(address.Local, helloName) {
			list[i].Subscribers += uint32(r.neighbours.Load())
		}
		if a.distribution() == Balanced {
			list[i].TransitOutstanding, list[i].Tracked = a.transitOutstanding()
		}
	}
	return list
}

// transitOutstanding returns the address's unsettled deliveries to other routers, by the index of
// the next hop, and their sum. The slice is nil if there are none.
func (a *addressEntry) transitOutstanding() (byRouter []int64, sum int64) {
	a.outstanding.Range(func(index, count any) bool {
		if n := count.(*remoteLoad).Load(); n > 0 {
			i := int(index.(int32))
			byRouter = append(byRouter, make([]int64, max(0, i+1-len(byRouter)))...)
			byRouter[i] += n
			sum += n
		}
		return true
	})
	return byRouter, sum
}

// NodeInfo is one row of the router.node entity; a standalone or edge router has none.
type NodeInfo struct {
	ID              string
	ProtocolVersion int64
	Instance        int64
	Process         uint64 // another router's start, in Unix nanoseconds; 0 = not known
	LinkState       []string
	NextHop         string        // the id of the next router on the path; "(self)" for this router, "" for neighbours
	Origins         linkstate.Set // the valid origins, by Index
	Address         string
	RouterLink      int64 // identifies the direct connection to a neighbour; -1 = null
	Cost            int64 // the cost of the path to the router; -1 = absent
	LastTopoChange  int64 // when the topology last changed; 0 = absent
	Index           int64
}

// Nodes returns the routers of the network, this one first; a router that is not interior has
// none (IR 2.18).
func (r *Router) Nodes() []NodeInfo {
	var list []NodeInfo
	r.callCore(func(co *core) {
		if co.linkState == nil {
			return
		}
		for _, n := range co.linkState.Nodes() {
			i := NodeInfo{
				ID: n.ID, ProtocolVersion: n.ProtocolVersion, Instance: n.Instance, LinkState: n.LinkState, NextHop: n.NextHop,
				Origins: n.Origins, Address: n.Address, RouterLink: -1, Cost: n.Cost, Index: int64(n.Index), Process: n.Process,
			}
			if n.RouterLink != 0 {
				i.RouterLink = int64(n.RouterLink)
			}
			if !n.LastTopoChange.IsZero() {
				i.LastTopoChange = n.LastTopoChange.Unix()
			}
			list = append(list, i)
		}
	})
	return list
}
