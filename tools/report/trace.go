package report

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"qdrouter/management/client"
)

// A Sender sends one test message to an address and returns its outcome.
type Sender func(ctx context.Context, address string) (outcome string, err error)

// A routingTables holds, by router and destination, the next hop and the cost of the whole path. An edge router has only its
// uplink, under the destination "".
type routingTables map[string]map[string]nextHop

type nextHop struct {
	router string
	cost   int64
}

// A route is the path of messages from one router to another.
type route struct {
	to      string
	hops    []string // includes the first and the last router; nil if there is no route
	cost    int64
	clients []clientLink // the receivers at the destination
}

// A traceResult holds the routes to the receivers of an address.
type traceResult struct {
	opts                        Options
	address, from, distribution string
	routes                      []route
	roundTrip                   map[string]time.Duration // by router
	sent                        string                   // description of the test message's outcome; "" if none was requested
	notKnown                    []string
}

// Trace shows the routes, router by router, from the router at agent to the receivers of an address. It sends them a test message
// only if send is not nil. Round-trip times are measured with requests to each router's agent, which take the same routes.
func Trace(ctx context.Context, open Open, agent, address string, opts Options, send Sender, out io.Writer) error {
	s, err := newSurvey(ctx, open, agent, opts)
	if err != nil {
		return err
	}
	t := &traceResult{opts: opts, address: address, from: s.first.router, roundTrip: map[string]time.Duration{}}
	n, w := takeSnapshot(s, address), routingTables{}
	t.notKnown = n.notKnown()
	for _, p := range n.routers {
		if err := t.queryRouter(p, w); err != nil {
			t.notKnown = append(t.notKnown, fmt.Sprintf("router %s did not answer: %s", p.router, err))
		}
	}
	q := n.address(address)
	for _, e := range q.entries {
		t.distribution = cmp.Or(t.distribution, e.distribution)
	}
	t.routes = w.routes(t.from, q.links)
	switch {
	case send == nil:
	case len(t.routes) == 0:
		t.sent = "The test message was not sent"
	default:
		t.sendTestMessage(ctx, s, q, send)
	}
	if opts.JSON {
		return t.writeJSON(out)
	}
	t.print(out)
	return nil
}

// queryRouter records a router's next hops and its round-trip time.
func (t *traceResult) queryRouter(p *routerState, w routingTables) error {
	w[p.router] = map[string]nextHop{}
	if p.uplink != "" { // all traffic to and from other routers uses the uplink
		w[p.router][""] = nextHop{router: p.uplink}
	} else if !p.edge {
		nodes, err := p.queryIfAllowed("router.node")
		if err != nil {
			return err
		}
		for n := range nodes.all() {
			id, cost := n.text("id"), n.number("cost")
			if next := n.text("nextHop"); next != "" && next != "(self)" {
				w[p.router][id] = nextHop{next, cost}
			} else if id != p.router && !n.isLost() {
				w[p.router][id] = nextHop{id, cost}
			}
		}
	}
	const tries = 3 // the minimum filters out moments when the router was busy
	for range tries {
		start := time.Now()
		if _, err := p.agent.Nodes(p.ctx); err != nil { // the cheapest request for a router
			return err
		}
		if took := time.Since(start); t.roundTrip[p.router] == 0 || took < t.roundTrip[p.router] {
			t.roundTrip[p.router] = took
		}
	}
	return nil
}

// path returns the routers from one router to another, and the cost. hops is nil if there is no route.
func (w routingTables) path(from, to string) (hops []string, cost int64) {
	if from == to {
		return []string{from}, 0
	}
	if up, atEdge := w[from][""]; atEdge {
		if hops, cost = w.path(up.router, to); hops == nil {
			return nil, 0
		}
		return append([]string{from}, hops...), cost
	}
	if up, atEdge := w[to][""]; atEdge {
		if hops, cost = w.path(from, up.router); hops == nil {
			return nil, 0
		}
		return append(hops, to), cost
	}
	cost = w[from][to].cost // the cost of the whole path
	for at := from; at != to; at = w[at][to].router {
		if w[at][to].router == "" || slices.Contains(hops, at) { // there may be a loop while the topology changes
			return nil, 0
		}
		hops = append(hops, at)
	}
	return append(hops, to), cost
}

// routes returns the routes from a router to every router with receivers, cheapest first.
func (w routingTables) routes(from string, ends []clientLink) []route {
	var all []route
	for _, e := range ends {
		if e.dir != "out" {
			continue
		}
		i := slices.IndexFunc(all, func(r route) bool { return r.to == e.router })
		if i < 0 {
			i = len(all)
			r := route{to: e.router}
			r.hops, r.cost = w.path(from, e.router)
			all = append(all, r)
		}
		all[i].clients = append(all[i].clients, e)
	}
	slices.SortStableFunc(all, func(a, b route) int { return cmp.Compare(a.cost, b.cost) })
	return all
}

// sendTestMessage sends one message to the address, and identifies its receivers by comparing delivery counts.
func (t *traceResult) sendTestMessage(ctx context.Context, s *survey, before *addressState, send Sender) {
	start := time.Now()
	outcome, err := send(ctx, t.address)
	took := time.Since(start)
	switch _, isUnsent := errors.AsType[client.NotSentError](err); {
	case err != nil && !isUnsent:
		t.sent = fmt.Sprintf("The test message was sent, but got no outcome (%v), so a receiver may have it. For the cause, run: %s", err, t.opts.stepText(whyStep(t.address)))
		return
	case errors.Is(err, context.DeadlineExceeded):
		t.sent = "The test message was not delivered: there is no credit for it. For the cause, run: " + t.opts.stepText(whyStep(t.address))
		return
	case err != nil:
		t.sent = "The test message was not delivered: " + err.Error()
		return
	}
	t.sent = fmt.Sprintf("The test message was %s after %s", outcome, milliseconds(took))
	after := takeSnapshot(s, t.address).address(t.address)
	var got []string
	grown := int64(0)
	for _, e := range after.links {
		i := slices.IndexFunc(before.links, func(b clientLink) bool { return b.router == e.router && b.link == e.link })
		if e.dir == "out" && i >= 0 && e.count > before.links[i].count {
			grown += e.count - before.links[i].count
			got = append(got, fmt.Sprintf("%s (router %s)", t.opts.peerLabel(e.peer.peerIdentity), e.router))
		}
	}
	switch {
	case len(got) == 0:
	case t.distribution == "multicast" || grown == 1:
		t.sent += ", by " + strings.Join(got, ", ")
	default:
		t.sent += "; its receiver is unknown, because other clients were also sending"
	}
}

func milliseconds(d time.Duration) string {
	return fmt.Sprintf("%.1f ms", float64(d.Microseconds())/1000)
}

// distributionTexts explains which receiver gets a message, by distribution.
var distributionTexts = map[string]string{
	"balanced":  "Each message goes to one of them: the least loaded, weighted by route cost",
	"closest":   "Each message goes to one of them: the one with the lowest route cost",
	"multicast": "Each message goes to all of them",
}

func (t *traceResult) print(out io.Writer) {
	line := func(format string, args ...any) { fmt.Fprintln(out, escapeInvisible(fmt.Sprintf(format, args...))) }
	receivers := 0
	for _, r := range t.routes {
		receivers += len(r.clients)
	}
	switch {
	case receivers == 0:
		line("%s: no receiver is attached.", t.address)
		fmt.Fprintln(out, "Next:", t.opts.stepText(whyStep(t.address)))
	case receivers == 1:
		line("%s: one receiver, seen from router %s.", t.address, t.from)
	default:
		line("%s: %d receivers, seen from router %s.", t.address, receivers, t.from)
		if how := distributionTexts[t.distribution]; how != "" {
			line("%s.", how)
		}
	}
	for _, r := range t.routes {
		fmt.Fprintln(out)
		if r.hops == nil {
			line("To router %s: no route.", r.to)
		} else {
			line("To router %s, cost %d", r.to, r.cost)
		}
		for i, hop := range r.hops {
			took := ""
			if d := t.roundTrip[hop]; d > 0 {
				took = milliseconds(d) + " round trip"
			}
			line("  %d  %-16s  %s", i+1, hop, took)
		}
		const enough = 10
		for i, e := range r.clients {
			if i == enough {
				line("     and %d more", len(r.clients)-i)
				break
			}
			line("     %s", t.opts.peerLabel(e.peer.peerIdentity))
		}
	}
	if t.sent != "" {
		fmt.Fprintln(out)
		line("%s.", t.sent)
	} else if receivers > 0 {
		fmt.Fprintln(out)
		line("No message was sent; --send sends one test message.")
	}
	for _, text := range t.notKnown {
		line("Not known: %s.", text)
	}
}

func (t *traceResult) writeJSON(out io.Writer) error {
	routes := []any{}
	for _, r := range t.routes {
		hops, clients := []any{}, []any{}
		for _, hop := range r.hops {
			hops = append(hops, client.Map{{Key: "router", Value: hop}, {Key: "roundTripMicroseconds", Value: t.roundTrip[hop].Microseconds()}})
		}
		for _, e := range r.clients {
			clients = append(clients, client.Map{{Key: "host", Value: e.peer.host}, {Key: "container", Value: e.peer.container}, {Key: "user", Value: e.peer.user}})
		}
		routes = append(routes, client.Map{{Key: "to", Value: r.to}, {Key: "cost", Value: r.cost}, {Key: "hops", Value: hops}, {Key: "receivers", Value: clients}})
	}
	return writeDocument(out, false, "trace", t.opts, client.Map{
		{Key: "address", Value: t.address}, {Key: "from", Value: t.from}, {Key: "distribution", Value: t.distribution},
		{Key: "routes", Value: routes}, {Key: "sent", Value: t.sent}, {Key: "notKnown", Value: textList(t.notKnown)},
	})
}
