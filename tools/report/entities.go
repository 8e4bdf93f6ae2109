package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"qdrouter/internal/problem"
)

// printGeneral implements -g (MG 13.4).
func (p *routerView) printGeneral(frame bool) error {
	routers, err := p.queryAndFrame(frame, "router", nil, 0)
	if err != nil {
		return err
	}
	waiting := column{head: "Memory of Waiting Messages", reads: "messageMemoryUsed messageMemoryLimit", cell: func(r row) string {
		return problem.BinarySize(r.number("messageMemoryUsed")) + " of " + problem.BinarySize(r.number("messageMemoryLimit"))
	}}
	var sharedError []column
	if routers.first().get("sharedError") != nil {
		sharedError = []column{plainColumn("Shared Error", "sharedError")}
	}
	const memory = "residentMemoryUsage"
	p.printTable(routers.attributeTable("Router Statistics", slices.Concat(
		selectColumns("router", "version mode id workerThreads uptimeSeconds "+memory),
		[]column{waiting},
		selectColumns("router", "memoryUsage area linkRouteCount autoLinkCount linkCount nodeCount addrCount connectionCount "+
			"presettledDeliveries droppedPresettledDeliveries acceptedDeliveries rejectedDeliveries releasedDeliveries "+
			"modifiedDeliveries deliveriesDelayed1Sec deliveriesDelayed10Sec deliveriesStuck deliveriesRedirectedToFallback "+
			"linksBlocked deliveriesIngress deliveriesEgress deliveriesTransit deliveriesIngressRouteContainer "+
			"deliveriesEgressRouteContainer"),
		addedColumns("router", memory+" "+failureCounts), sharedError)))
	return nil
}

// printConnections implements -c (MG 13.5).
func (p *routerView) printConnections(frame bool) error {
	shown := p.tableColumns("connection",
		"identity host container role protocol dir security authentication tenant lastDlvSeconds uptimeSeconds", peerColumns...)
	return p.printList(frame, "Connections", "connection", shown, -1, "")
}

// printEdges implements -e (MG 13.6).
func (p *routerView) printEdges(frame bool) error {
	shown := p.tableColumns("connection", "identity host container role dir security authentication tenant active",
		append(slices.Clone(peerColumns), flagColumn("active", "active"))...)
	conns, err := p.queryAndFrame(frame, "connection", p.attributesOf("connection", shown), p.opts.Limit)
	if err != nil {
		return err
	}
	if conns.Len() == 0 {
		fmt.Fprintln(p.out, "No Edge Router Connections")
		return nil
	}
	if edges := conns.where(func(c row) bool { return c.text("role") == "edge" }); edges.Len() > 0 {
		p.printTable(edges.table("Connections", shown, -1))
	}
	return nil
}

// peerColumns describe the security and identity of a connection's peer.
var peerColumns = []column{
	{head: "security", reads: "isEncrypted sasl sslProto sslCipher", cell: securityCell},
	{head: "authentication", reads: "isAuthenticated sasl user", cell: authenticationCell},
	{head: "tenant", reads: "tenant", cell: func(r row) string { return strings.TrimSuffix(r.text("tenant"), "/") }},
}

func securityCell(conn row) string {
	switch {
	case !conn.isTrue("isEncrypted"):
		return "no-security"
	case conn.text("sasl") == "GSSAPI":
		return "Kerberos"
	}
	return plainNumber(conn.get("sslProto")) + "(" + plainNumber(conn.get("sslCipher")) + ")"
}

func authenticationCell(conn row) string {
	if !conn.isTrue("isAuthenticated") {
		return "no-auth"
	}
	mechanism := conn.text("sasl")
	switch mechanism {
	case "ANONYMOUS":
		return "anonymous-user"
	case "GSSAPI":
		mechanism = "Kerberos"
	case "EXTERNAL":
		mechanism = "x.509"
	}
	if user := conn.text("user"); user != "" {
		return user + "(" + mechanism + ")"
	}
	return mechanism
}

// printLinks implements -l (MG 13.7).
func (p *routerView) printLinks(frame bool) error {
	order := "linkType linkDir connectionId identity peer class addr phs capacity priority undeliveredCount unsettledCount " +
		"deliveryCount presettledCount droppedPresettledCount acceptedCount rejectedCount releasedCount modifiedCount delay " +
		"rate deliveriesStuck creditAvailable blkd"
	if p.opts.Verbose {
		order += " adminStatus operStatus linkName"
	}
	shown := p.tableColumns("router.link", order, append(addressColumns("owningAddr"),
		column{head: "delay", reads: "deliveriesDelayed1Sec deliveriesDelayed10Sec", cell: func(r row) string {
			return plainNumber(r.number("deliveriesDelayed1Sec") + r.number("deliveriesDelayed10Sec"))
		}},
		// The rate column is omitted for routers that lack the delay counters.
		column{head: "rate", reads: "deliveriesDelayed1Sec settleRate", cell: func(r row) string { return r.text("settleRate") }},
		column{head: "blkd", reads: "creditAvailable zeroCreditSeconds", cell: func(r row) string {
			if n := r.number("zeroCreditSeconds"); n > 0 {
				return formatClock(n)
			}
			return "-"
		}})...)
	return p.printList(frame, "Router Links", "router.link", shown, -1, "")
}

// addressColumns show the address whose key is in an attribute.
func addressColumns(key string) []column {
	return []column{
		{head: "class", reads: key, cell: func(r row) string { return parseAddress(r.get(key)).class }},
		{head: "addr", reads: key, cell: func(r row) string { return parseAddress(r.get(key)).text }},
		{head: "phs", reads: key, cell: func(r row) string { return parseAddress(r.get(key)).phase }},
	}
}

// printNodes implements -n (MG 13.8).
func (p *routerView) printNodes(frame bool) error {
	nodes, err := p.queryAndFrame(frame, "router.node", nil, p.opts.Limit)
	if err != nil {
		return err
	}
	if nodes.Len() == 0 {
		fmt.Fprintln(p.out, "Router is Standalone - No Router List")
		return nil
	}
	var lastChange int64
	for node := range nodes.all() {
		lastChange = max(lastChange, node.number("lastTopoChange"))
	}
	title := "Routers in the Network"
	if lastChange > 1 {
		title += "\nLast Topology Change: " + time.Unix(lastChange, 0).UTC().Format("Monday Jan 02 15:04:05 2006") + " GMT"
	}
	order := "id next-hop link"
	if p.opts.Verbose {
		order += " protocolVersion cost neighbors valid-origins"
	}
	p.printTable(nodes.table(title, p.tableColumns("router.node", order,
		column{head: "next-hop", cell: func(r row) string {
			switch {
			case r.isLost():
				return "(lost)"
			case r.get("nextHop") == nil:
				return "-"
			}
			return r.text("nextHop")
		}},
		column{head: "link", cell: func(r row) string {
			if r.get("nextHop") != nil || r.isLost() {
				return "-"
			}
			return plainNumber(r.get("routerLink"))
		}},
		column{head: "cost", cell: func(r row) string {
			if n := r.number("cost"); n == 0 {
				return ""
			}
			return formatCount(r.get("cost"))
		}},
		column{head: "neighbors", cell: func(r row) string { return formatNames(r.get("linkState")) }},
		column{head: "valid-origins", cell: func(r row) string { return formatNames(r.get("validOrigins")) }}), 0))
	return nil
}

// isLost reports whether a router node is unreachable: it has neither a link nor a next hop. Such a node stays listed for a minute
// (MG 7.14).
func (r row) isLost() bool { return r.get("nextHop") == nil && r.get("routerLink") == nil }

// formatNames formats a list of names as a Python list of strings.
func formatNames(v any) string {
	list, _ := v.([]any)
	all := make([]any, len(list))
	for i, item := range list {
		all[i] = text(item)
	}
	return pythonLiteral(all)
}

// printAddresses implements -a (MG 13.9).
func (p *routerView) printAddresses(frame bool) error {
	order := "class addr phs distribution pri local remoteCount deliveriesIngress deliveriesEgress deliveriesTransit fallback"
	if p.opts.Verbose {
		order = "class addr phs distribution pri inProcess local remoteCount deliveriesIngress deliveriesEgress deliveriesTransit " +
			"fallback deliveriesToContainer deliveriesFromContainer"
	}
	shown := p.tableColumns("router.address", order, append(addressColumns("name"),
		column{head: "pri", reads: "priority", cell: func(r row) string {
			if n, ok := number(r.get("priority")); !ok || n < 0 {
				return "-"
			}
			return formatCount(r.get("priority"))
		}},
		column{head: "local", reads: "name containerCount subscriberCount", cell: func(r row) string {
			if strings.HasPrefix(parseAddress(r.get("name")).class, "link-") {
				return formatThousands(r.get("containerCount"))
			}
			return formatThousands(r.get("subscriberCount"))
		}},
		column{head: "fallback", reads: "deliveriesRedirectedToFallback", always: true, cell: func(r row) string {
			return cmp.Or(formatThousands(r.get("deliveriesRedirectedToFallback")), "-")
		}})...)
	return p.printList(frame, "Router Addresses", "router.address", shown, 1, "")
}

// printAutoLinks implements --autolinks (MG 13.10).
func (p *routerView) printAutoLinks(frame bool) error {
	shown := p.tableColumns("router.config.autoLink", "address direction phase externalAddress linkRef operStatus lastError")
	return p.printList(frame, "AutoLinks", "router.config.autoLink", shown, 0, "No AutoLinks found")
}

// printLinkRoutes implements --linkroutes (MG 13.10).
func (p *routerView) printLinkRoutes(frame bool) error {
	routes, err := p.queryAndFrame(frame, "router.config.linkRoute", []string{
		"prefix", "direction", "distribution", "operStatus", "pattern", "addExternalPrefix", "delExternalPrefix",
	}, p.opts.Limit)
	if err != nil {
		return err
	}
	if routes.Len() == 0 {
		fmt.Fprintln(p.out, "Link Routes\nNo Link Routes found")
		return nil
	}
	t := table{title: "Link Routes", heads: []string{"address", "dir", "distrib", "status"}}
	translates := false
	for r := range routes.all() {
		cells := []string{cmp.Or(r.text("prefix"), r.text("pattern")), r.text("direction"), r.text("distribution"), r.text("operStatus")}
		if add, del := r.text("addExternalPrefix"), r.text("delExternalPrefix"); add != "" || del != "" {
			cells = append(cells, add, del)
			translates = true
		}
		t.add(cells...)
	}
	if translates {
		t.heads = append(t.heads, "add-ext-prefix", "del-ext-prefix")
	}
	t.sort(0)
	p.printTable(t)
	return nil
}

// printMemory implements -m (MG 13.11).
func (p *routerView) printMemory(frame bool) error {
	pools, err := p.queryAndFrame(frame, "allocator", nil, 0)
	if err != nil {
		return err
	}
	var pooled int64
	known := pools.Len() > 0
	for pool := range pools.all() {
		allocated, ok := number(pool.get("totalAllocFromHeap"))
		pooled += pool.number("typeSize") * allocated
		known = known && ok
	}
	if !known {
		fmt.Fprintln(p.out, "No memory statistics available")
		return nil
	}
	p.printTable(pools.table("Memory Pools", p.tableColumns("allocator",
		"type typeSize transferBatchSize localFreeListMax totalAllocFromHeap heldByThreads batchesRebalancedToThreads "+
			"batchesRebalancedToGlobal",
		column{head: "type", cell: func(r row) string {
			if _, after, ok := strings.Cut(r.text("identity"), "/"); ok {
				return after
			}
			return cmp.Or(r.text("identity"), "-")
		}}), 0))

	summary := table{title: "\nMemory Summary", heads: []string{"VmSize", "Pooled"}}
	cells := []string{"-", problem.BinarySize(pooled)}
	// Memory usage is not available on every platform or from every router, so its absence is not an error.
	if routers, err := p.query("router", nil, 0); err == nil {
		r := routers.first()
		if n, ok := number(r.get("memoryUsage")); ok {
			cells[0] = problem.BinarySize(n)
		}
		if n, ok := number(r.get("residentMemoryUsage")); ok {
			summary.heads, cells = append(summary.heads, "Memory"), append(cells, problem.BinarySize(n))
		}
	}
	summary.add(cells...)
	p.printTable(summary)
	return nil
}

// printAllEntities implements --all-entities (MG 13.2). It omits the vhost groups, whose table is very wide.
func (p *routerView) printAllEntities(frame bool) error {
	if err := p.printFrame(frame); err != nil {
		return err
	}
	for _, show := range []func(*routerView, bool) error{
		(*routerView).printLinks, (*routerView).printAddresses, (*routerView).printConnections, (*routerView).printAutoLinks, (*routerView).printLinkRoutes,
		(*routerView).printGeneral, (*routerView).printMemory, (*routerView).printPolicy, (*routerView).printVhosts, (*routerView).printVhostStats,
	} {
		if err := show(p, false); err != nil {
			return err
		}
		fmt.Fprintln(p.out)
	}
	return nil
}
