package report

import (
	"net"
	"slices"

	"qdrouter/internal/problem"
)

// printClients implements --clients, which 1.19 lacks. It joins -l and -c to show which client owns a stalled link. To fit into 80
// columns it omits inter-router and internal links and the counters of successful deliveries. Without --verbose or --csv it also omits the
// client's port and abbreviates long container-ids.
func (p *routerView) printClients(frame bool) error {
	conns, err := p.query("connection", []string{"identity", "host", "container"}, 0)
	if err != nil {
		return err
	}
	links, err := p.queryAndFrame(frame, "router.link", []string{
		"linkType", "linkDir", "connectionId", "owningAddr", "undeliveredCount", "unsettledCount", "deliveriesStuck",
		"creditAvailable", "zeroCreditSeconds", "internal",
	}, p.opts.Limit)
	if err != nil {
		return err
	}
	whole, peers := p.opts.Verbose || p.opts.CSV, peersOf(conns)
	of := func(link row) peerIdentity {
		who := peers[link.text("connectionId")].peerIdentity
		if machine, _, err := net.SplitHostPort(who.host); err == nil && !whole {
			who.host = machine
		}
		if !whole {
			who.container = abbreviate(who.container)
		}
		return who
	}
	own := links.where(p.clientLinkTest(conns))
	t := own.table("Links of Clients", selectColumns("router.link",
		"id linkDir addr undeliveredCount unsettledCount deliveriesStuck blkd host container", append(addressColumns("owningAddr"),
			plainColumn("id", "connectionId"),
			column{head: "blkd", reads: "zeroCreditSeconds", cell: func(r row) string {
				if n := r.number("zeroCreditSeconds"); n > 0 {
					return problem.Age(n)
				}
				return "-"
			}},
			column{head: "host", cell: func(r row) string { return of(r).host }},
			column{head: "container", cell: func(r row) string { return of(r).container }})...), -1)

	// Most congested first. In a tie the receiver comes first, because it is the cause of its sender's wait.
	var weights [][]int64
	for link := range own.all() {
		var w []int64
		for _, name := range []string{"deliveriesStuck", "undeliveredCount", "zeroCreditSeconds", "unsettledCount"} {
			w = append(w, -link.number(name))
		}
		if link.text("linkDir") == "in" {
			w = append(w, 1)
		}
		weights = append(weights, w)
	}
	t.sortByIndex(func(a, b int) int { return slices.Compare(weights[a], weights[b]) })
	p.printTable(t)
	return nil
}

// clientLinkTest returns the test for whether --clients lists a link. It omits the tool's own.
func (p *routerView) clientLinkTest(connections *rows) func(link row) bool {
	isOwn := map[string]bool{}
	for c := range connections.all() {
		isOwn[c.text("identity")] = p.opts.Self != "" && c.text("container") == p.opts.Self
	}
	return func(link row) bool {
		return link.text("linkType") == "endpoint" && !link.isTrue("internal") && !isOwn[link.text("connectionId")]
	}
}

// abbreviate truncates a long name. Names of that length are usually random and carry no information.
func abbreviate(name string) string {
	const enough = 24
	if runes := []rune(name); len(runes) > enough {
		return string(runes[:8]) + "…"
	}
	return name
}
