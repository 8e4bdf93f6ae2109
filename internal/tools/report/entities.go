package report

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// printGeneral implements -g (MG 13.4).
func (p *printer) general(frame bool) error {
	routers, err := p.query("router", nil, 0)
	if err != nil {
		return err
	}
	if err := p.frame(frame); err != nil {
		return err
	}
	waiting := column{head: "Memory of Waiting Messages", reads: "messageMemoryUsed messageMemoryLimit", cell: func(r row) string {
		used, _ := number(r.get("messageMemoryUsed"))
		limit, _ := number(r.get("messageMemoryLimit"))
		return binarySize(used) + " of " + binarySize(limit)
	}}
	const memory = "residentMemoryUsage"
	p.print(routers.list("Router Statistics", slices.Concat(
		columns("router", "version mode id workerThreads uptimeSeconds "+memory),
		[]column{waiting},
		columns("router", "memoryUsage area linkRouteCount autoLinkCount linkCount nodeCount addrCount connectionCount "+
			"presettledDeliveries droppedPresettledDeliveries acceptedDeliveries rejectedDeliveries releasedDeliveries "+
			"modifiedDeliveries deliveriesDelayed1Sec deliveriesDelayed10Sec deliveriesStuck deliveriesRedirectedToFallback "+
			"linksBlocked deliveriesIngress deliveriesEgress deliveriesTransit deliveriesIngressRouteContainer "+
			"deliveriesEgressRouteContainer"),
		added("router", memory+" "+failureCounts))))
	return nil
}

// printConnections implements -c (MG 13.5).
func (p *printer) connections(frame bool) error {
	shown := p.layout("connection",
		"identity host container role protocol dir security authentication tenant lastDlvSeconds uptimeSeconds", peerColumns...)
	conns, err := p.ask("connection", shown)
	if err != nil {
		return err
	}
	if err := p.frame(frame); err != nil {
		return err
	}
	p.print(conns.table("Connections", shown, -1))
	return nil
}

// printEdges implements -e (MG 13.6).
func (p *printer) edges(frame bool) error {
	active := column{head: "active", reads: "active", cell: func(r row) string {
		if r.is("active") {
			return "yes"
		}
		return "no"
	}}
	shown := p.layout("connection", "identity host container role dir security authentication tenant active",
		append(slices.Clone(peerColumns), active)...)
	conns, err := p.ask("connection", shown)
	if err != nil {
		return err
	}
	if err := p.frame(frame); err != nil {
		return err
	}
	if conns.Len() == 0 {
		fmt.Fprintln(p.out, "No Edge Router Connections")
		return nil
	}
	edges := *conns
	edges.Table = conns.Where(func(values []any) bool { return row{conns, values}.text("role") == "edge" })
	if edges.Len() == 0 {
		return nil
	}
	p.print(edges.table("Connections", shown, -1))
	return nil
}

// peerColumns describe the security and identity of a connection's peer.
var peerColumns = []column{
	{head: "security", reads: "isEncrypted sasl sslProto sslCipher", cell: security},
	{head: "authentication", reads: "isAuthenticated sasl user", cell: authentication},
	{head: "tenant", reads: "tenant", cell: func(r row) string { return strings.TrimSuffix(r.text("tenant"), "/") }},
}

func security(conn row) string {
	switch {
	case !conn.is("isEncrypted"):
		return "no-security"
	case conn.text("sasl") == "GSSAPI":
		return "Kerberos"
	}
	return plainNumber(conn.get("sslProto")) + "(" + plainNumber(conn.get("sslCipher")) + ")"
}

func authentication(conn row) string {
	if !conn.is("isAuthenticated") {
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
func (p *printer) links(frame bool) error {
	order := "linkType linkDir connectionId identity peer class addr phs capacity priority undeliveredCount unsettledCount " +
		"deliveryCount presettledCount droppedPresettledCount acceptedCount rejectedCount releasedCount modifiedCount delay " +
		"rate deliveriesStuck creditAvailable blkd"
	if p.opts.Verbose {
		order += " adminStatus operStatus linkName"
	}
	shown := p.layout("router.link", order, append(addressColumns("owningAddr"),
		column{head: "delay", reads: "deliveriesDelayed1Sec deliveriesDelayed10Sec", cell: func(r row) string {
			a, _ := number(r.get("deliveriesDelayed1Sec"))
			b, _ := number(r.get("deliveriesDelayed10Sec"))
			return plainNumber(a + b)
		}},
		// The rate column is omitted for routers that lack the delay counters.
		column{head: "rate", reads: "deliveriesDelayed1Sec settleRate", cell: func(r row) string { return r.text("settleRate") }},
		column{head: "blkd", reads: "creditAvailable zeroCreditSeconds", cell: func(r row) string {
			if n, _ := number(r.get("zeroCreditSeconds")); n > 0 {
				return shortTime(n)
			}
			return "-"
		}})...)
	links, err := p.ask("router.link", shown)
	if err != nil {
		return err
	}
	if err := p.frame(frame); err != nil {
		return err
	}
	p.print(links.table("Router Links", shown, -1))
	return nil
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
func (p *printer) nodes(frame bool) error {
	nodes, err := p.query("router.node", nil, p.opts.Limit)
	if err != nil {
		return err
	}
	if err := p.frame(frame); err != nil {
		return err
	}
	if nodes.Len() == 0 {
		fmt.Fprintln(p.out, "Router is Standalone - No Router List")
		return nil
	}
	var lastChange int64
	for node := range nodes.all() {
		n, _ := number(node.get("lastTopoChange"))
		lastChange = max(lastChange, n)
	}
	title := "Routers in the Network"
	if lastChange > 1 {
		title += "\nLast Topology Change: " + time.Unix(lastChange, 0).UTC().Format("Monday Jan 02 15:04:05 2006") + " GMT"
	}
	order := "id next-hop link"
	if p.opts.Verbose {
		order += " protocolVersion cost neighbors valid-origins"
	}
	p.print(nodes.table(title, p.layout("router.node", order,
		column{head: "next-hop", cell: func(r row) string {
			switch {
			case r.lost():
				return "(lost)"
			case r.get("nextHop") == nil:
				return "-"
			}
			return r.text("nextHop")
		}},
		column{head: "link", cell: func(r row) string {
			if r.get("nextHop") != nil || r.lost() {
				return "-"
			}
			return plainNumber(r.get("routerLink"))
		}},
		column{head: "cost", cell: func(r row) string {
			if n, _ := number(r.get("cost")); n == 0 {
				return ""
			}
			return count(r.get("cost"))
		}},
		column{head: "neighbors", cell: func(r row) string { return names(r.get("linkState")) }},
		column{head: "valid-origins", cell: func(r row) string { return names(r.get("validOrigins")) }}), 0))
	return nil
}

// isLost reports whether a router node is unreachable: it has neither a link nor a next hop. Such a node stays listed for a minute
// (MG 7.14).
func (r row) lost() bool { return r.get("nextHop") == nil && r.get("routerLink") == nil }

// formatNames formats a list of names as a Python list of strings.
func names(v any) string {
	list, _ := v.([]any)
	all := make([]any, len(list))
	for i, item := range list {
		all[i] = text(item)
	}
	return literal(all)
}

// printAddresses implements -a (MG 13.9).
func (p *printer) addresses(frame bool) error {
	order := "class addr phs distribution pri local remoteCount deliveriesIngress deliveriesEgress deliveriesTransit fallback"
	if p.opts.Verbose {
		order = "class addr phs distribution pri inProcess local remoteCount deliveriesIngress deliveriesEgress deliveriesTransit " +
			"fallback deliveriesToContainer deliveriesFromContainer"
	}
	shown := p.layout("router.address", order, append(addressColumns("name"),
		column{head: "pri", reads: "priority", cell: func(r row) string {
			if n, ok := number(r.get("priority")); !ok || n < 0 {
				return "-"
			}
			return count(r.get("priority"))
		}},
		column{head: "local", reads: "name containerCount subscriberCount", cell: func(r row) string {
			if strings.HasPrefix(parseAddress(r.get("name")).class, "link-") {
				return thousands(r.get("containerCount"))
			}
			return thousands(r.get("subscriberCount"))
		}},
		column{head: "fallback", reads: "deliveriesRedirectedToFallback", always: true, cell: func(r row) string {
			if n := r.get("deliveriesRedirectedToFallback"); n != nil {
				return thousands(n)
			}
			return "-"
		}})...)
	addresses, err := p.ask("router.address", shown)
	if err != nil {
		return err
	}
	if err := p.frame(frame); err != nil {
		return err
	}
	p.print(addresses.table("Router Addresses", shown, 1))
	return nil
}

// printAutoLinks implements --autolinks (MG 13.10).
func (p *printer) autoLinks(frame bool) error {
	shown := p.layout("router.config.autoLink", "address direction phase externalAddress linkRef operStatus lastError")
	links, err := p.ask("router.config.autoLink", shown)
	if err != nil {
		return err
	}
	if err := p.frame(frame); err != nil {
		return err
	}
	if links.Len() == 0 {
		fmt.Fprintln(p.out, "AutoLinks\nNo AutoLinks found")
		return nil
	}
	p.print(links.table("AutoLinks", shown, 0))
	return nil
}

// printLinkRoutes implements --linkroutes (MG 13.10).
func (p *printer) linkRoutes(frame bool) error {
	routes, err := p.query("router.config.linkRoute", []string{
		"prefix", "direction", "distribution", "operStatus", "pattern", "addExternalPrefix", "delExternalPrefix",
	}, p.opts.Limit)
	if err != nil {
		return err
	}
	if err := p.frame(frame); err != nil {
		return err
	}
	if routes.Len() == 0 {
		fmt.Fprintln(p.out, "Link Routes\nNo Link Routes found")
		return nil
	}
	t := table{title: "Link Routes", heads: []string{"address", "dir", "distrib", "status"}}
	translates := false
	for r := range routes.all() {
		address := r.text("prefix")
		if address == "" {
			address = r.text("pattern")
		}
		cells := []string{address, r.text("direction"), r.text("distribution"), r.text("operStatus")}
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
	p.print(t)
	return nil
}

// printMemory implements -m (MG 13.11).
func (p *printer) memory(frame bool) error {
	pools, err := p.query("allocator", nil, 0)
	if err != nil {
		return err
	}
	if err := p.frame(frame); err != nil {
		return err
	}
	var pooled int64
	known := pools.Len() > 0
	for pool := range pools.all() {
		size, _ := number(pool.get("typeSize"))
		allocated, ok := number(pool.get("totalAllocFromHeap"))
		pooled += size * allocated
		known = known && ok
	}
	if !known {
		fmt.Fprintln(p.out, "No memory statistics available")
		return nil
	}
	p.print(pools.table("Memory Pools", p.layout("allocator",
		"type typeSize transferBatchSize localFreeListMax totalAllocFromHeap heldByThreads batchesRebalancedToThreads "+
			"batchesRebalancedToGlobal",
		column{head: "type", cell: func(r row) string {
			identity := r.text("identity")
			if identity == "" {
				return "-"
			}
			if _, after, ok := strings.Cut(identity, "/"); ok {
				return after
			}
			return identity
		}}), 0))

	summary := table{title: "\nMemory Summary", heads: []string{"VmSize", "Pooled"}}
	cells := []string{"-", binarySize(pooled)}
	// Memory usage is not available on every platform or from every router, so its absence is not an error.
	if routers, err := p.query("router", nil, 0); err == nil {
		r := routers.first()
		if n, ok := number(r.get("memoryUsage")); ok {
			cells[0] = binarySize(n)
		}
		if n, ok := number(r.get("residentMemoryUsage")); ok {
			summary.heads, cells = append(summary.heads, "Memory"), append(cells, binarySize(n))
		}
	}
	summary.add(cells...)
	p.print(summary)
	return nil
}
