package report

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"qdrouter/management/client"
)

// A reason explains why messages for an address are blocked. It is a router's blockedReason, or is inferred from the router's
// counters.
type reason struct {
	code, text, router, connection string

	option string // the -r or -d option that selects the router
	relay  bool   // the connection leads to another router, which knows the real cause
}

// reasonOrder lists the reason codes from root cause to symptom: the first one present explains the others.
var reasonOrder = []string{
	"no-leader", "not-stored", "broker-down", "other-site", "unsettled", "no-credit", "not-reading", "draining", "refused", "path-lost", "memory", "copy", "no-consumer", "no-sender",
}

// rank returns the reason's sort key; the lowest is the root cause.
func (r reason) rank() int {
	rank := 2 * slices.Index(reasonOrder, r.code)
	if (r.code == "unsettled" && r.connection == "") || r.relay {
		return 2 * len(reasonOrder) // the messages were forwarded, and another router names the consumer
	}
	return rank
}

// nextStep returns the command to suggest, or "" if there is none.
func (r reason) nextStep() string {
	switch {
	case r.relay:
	case r.connection != "" && r.code != "refused":
		return fmt.Sprintf("qdmanage %s update --type connection --id %s adminStatus=deleted   (closes that connection; its messages go to other consumers)", r.option, r.connection)
	case r.code == "broker-down" || r.code == "refused":
		return fmt.Sprintf("qdstat %s --failures", r.option)
	case r.code == "other-site" || r.code == "copy":
		return fmt.Sprintf("qdstat %s --replication", r.option)
	case r.code == "no-leader" || r.code == "not-stored":
		return fmt.Sprintf("qdstat %s --cluster", r.option)
	case r.code == "path-lost":
		return "qdstat -n"
	}
	return ""
}

// A diagnosis collects the state of one address from all routers.
type diagnosis struct {
	address  string
	routers  []string // ids of the routers in the survey
	reasons  []reason
	links    []clientLink
	notKnown []string // notes on routers whose state is unknown or incomplete
	backlog  int64    // messages in queues of the address that no consumer holds
}

// A clientLink is a link on which a client sends to the address or receives from it.
type clientLink struct {
	router, dir, link                                 string
	count                                             int64 // deliveries
	undelivered, unsettled, credit, zeroCreditSeconds int64
	stuck                                             int64 // unsettled for more than ten seconds
	peer                                              peerIdentity
	connection, option                                string // for suggested commands: the connection's id, and the -r or -d option
	broker                                            bool   // the peer is a broker or a router, not a client
}

// Why explains why messages for an address are not delivered. It queries all routers of the network. The first line of output names
// the root cause and the client responsible.
func Why(ctx context.Context, open Open, agent, address string, opts Options, out io.Writer) error {
	s, err := newSurvey(ctx, open, agent, opts)
	if err != nil {
		return err
	}
	q := newDiagnosis(address, s)
	for _, r := range s.unreachable {
		q.notKnown = append(q.notKnown, fmt.Sprintf("router %s was not queried: %s", r.id, r.reason))
	}
	for _, p := range s.routers {
		if err := q.queryRouter(p); err != nil {
			q.notKnown = append(q.notKnown, fmt.Sprintf("router %s did not answer: %s", p.router, err))
		}
	}
	q.rankReasons()
	if opts.JSON {
		return q.writeJSON(opts, out)
	}
	q.print(&routerView{opts: opts, out: out})
	return nil
}

func newDiagnosis(address string, s *survey) *diagnosis {
	q := &diagnosis{address: address}
	for _, p := range s.routers {
		q.routers = append(q.routers, p.router)
	}
	return q
}

// queryRouter adds one router's links and reasons to the diagnosis.
func (q *diagnosis) queryRouter(p *routerView) error {
	peers, err := p.peers()
	if err != nil {
		return err
	}
	links, err := p.queryIfAllowed("router.link", "linkType", "linkDir", "owningAddr", "connectionId", "identity", "deliveryCount", "undeliveredCount", "unsettledCount",
		"creditAvailable", "zeroCreditSeconds", "deliveriesStuck", "blockedReason")
	if err != nil {
		return err
	}
	addresses, err := p.queryIfAllowed("router.address", "name", "blockedReason")
	if err != nil {
		return err
	}
	reportsReasons := addresses.has("blockedReason")
	for a := range addresses.all() {
		if at := parseAddress(a.get("name")); at.class == "mobile" && at.text == q.address {
			q.addBlockedReason(a, p, peers)
		}
	}
	for l := range links.all() {
		if l.text("linkType") != "endpoint" || parseAddress(l.get("owningAddr")).text != q.address {
			continue
		}
		who := peers[l.text("connectionId")]
		e := clientLink{router: p.router, dir: l.text("linkDir"), link: l.text("identity"), peer: who.peerIdentity}
		e.connection, e.option, e.broker = l.text("connectionId"), p.targetOption(), who.router || who.host == embeddedHost
		e.count, _ = number(l.get("deliveryCount"))
		e.undelivered, _ = number(l.get("undeliveredCount"))
		e.unsettled, _ = number(l.get("unsettledCount"))
		e.stuck, _ = number(l.get("deliveriesStuck"))
		e.credit, _ = number(l.get("creditAvailable"))
		e.zeroCreditSeconds, _ = number(l.get("zeroCreditSeconds"))
		if !who.router || !slices.Contains(q.routers, who.container) { // a router in the survey reports its own clients
			q.links = append(q.links, e)
		}
		if reportsReasons {
			q.addBlockedReason(l, p, peers)
		} else if r, ok := e.inferReason(l.text("connectionId")); ok {
			r.option, r.relay = p.targetOption(), who.router
			q.reasons = append(q.reasons, r)
		}
	}
	q.addReplicationReasons(p)
	q.addQueueBacklog(p)
	if err := q.addClusterReasons(p); err != nil {
		return err
	}
	if !reportsReasons {
		q.notKnown = append(q.notKnown, fmt.Sprintf("router %s is an older version: its state is inferred from its counters, and it does not report refusals", p.router))
		return nil
	}
	failures, err := p.recentFailures()
	if err != nil {
		return err
	}
	for _, f := range failures {
		if f, _ := f.(client.Map); f.Text("address") == q.address && f.Text("what") == "link refused" {
			q.reasons = append(q.reasons, reason{code: "refused", text: failureText(f), router: p.router, option: p.targetOption()})
		}
	}
	return nil
}

// addBlockedReason records the blockedReason of an entity, if it has one.
func (q *diagnosis) addBlockedReason(r row, p *routerView, peers map[string]peer) {
	if why, ok := p.blockedReason(r, peers); ok {
		q.reasons = append(q.reasons, why)
	}
}

// blockedReason parses the blockedReason attribute of an entity, which is null unless messages are blocked.
func (p *routerView) blockedReason(r row, peers map[string]peer) (reason, bool) {
	m, ok := r.get("blockedReason").(client.Map)
	if !ok {
		return reason{}, false
	}
	why := reason{code: m.Text("code"), text: m.Text("text"), router: cmp.Or(m.Text("router"), p.router), connection: m.Text("connection")}
	why.option = "-r " + shellQuote(why.router)
	if why.router == p.router {
		why.option, why.relay = p.targetOption(), peers[why.connection].router
	}
	return why, true
}

// inferReason derives a reason from the link counters of an older router, which has no blockedReason.
func (e clientLink) inferReason(connection string) (reason, bool) {
	r := reason{router: e.router, connection: connection}
	switch {
	case e.dir == "in":
		return r, false
	case e.undelivered > 0 && e.credit == 0 && e.unsettled == 0:
		r.code, r.text = "no-credit", fmt.Sprintf("Consumer %s grants no credit; %d messages are waiting for it", e.peer, e.undelivered)
	case e.undelivered > 0 || e.unsettled >= 250:
		r.code, r.text = "unsettled", fmt.Sprintf("Consumer %s has not settled %d messages; %d more are waiting", e.peer, e.unsettled, e.undelivered)
	case e.stuck > 0:
		r.code, r.text = "unsettled", fmt.Sprintf("Consumer %s has not settled %d messages for more than ten seconds", e.peer, e.stuck)
	default:
		return r, false
	}
	return r, true
}

// rankReasons sorts the reasons, root cause first, and removes duplicates. If no router reported a reason, it checks for missing
// senders or receivers.
func (q *diagnosis) rankReasons() {
	senders, receivers := 0, 0
	for _, e := range q.links {
		if e.dir == "in" {
			senders++
		} else {
			receivers++
		}
	}
	q.explainBacklog()
	switch {
	case len(q.reasons) > 0:
	case len(q.links) == 0:
		q.reasons = append(q.reasons, reason{code: "no-sender", text: "No sender or receiver is attached to " + q.address})
	case senders == 0:
		q.reasons = append(q.reasons, reason{code: "no-sender", text: "No sender is attached to " + q.address})
	case receivers == 0:
		q.reasons = append(q.reasons, reason{code: "no-consumer", text: "No receiver is attached to " + q.address})
	}
	slices.SortStableFunc(q.reasons, func(a, b reason) int { return cmp.Compare(a.rank(), b.rank()) })
	var seen []string
	q.reasons = slices.DeleteFunc(q.reasons, func(r reason) bool {
		key := r.code + " " + r.router + " " + r.connection
		if r.connection == "" {
			key = r.text
		}
		known := slices.Contains(seen, key)
		seen = append(seen, key)
		return known
	})
}

func (q *diagnosis) print(p *routerView) {
	line := func(format string, args ...any) { fmt.Fprintln(p.out, escapeInvisible(fmt.Sprintf(format, args...))) }
	held := int64(0)
	for _, e := range q.links {
		if e.dir == "out" {
			held += e.unsettled
		}
	}
	if len(q.reasons) == 0 && held > 0 {
		line("%s: no messages are waiting in the routers; its receivers have yet to settle %d of its messages.", q.address, held)
	} else if len(q.reasons) == 0 {
		line("%s: no messages are waiting; delivery is not blocked.", q.address)
	}
	for i, r := range q.reasons {
		at := ""
		if r.connection != "" {
			at = fmt.Sprintf(" (router %s, connection %s)", r.router, r.connection)
		} else if r.router != "" && !strings.Contains(r.text, "router "+r.router) {
			at = fmt.Sprintf(" (router %s)", r.router)
		}
		if i == 0 {
			line("%s: %s%s.", q.address, r.text, at)
			if next := r.nextStep(); next != "" {
				line("Next: %s", p.opts.withBus(next))
			}
			continue
		}
		line("Also: %s%s.", r.text, at)
	}
	if len(q.links) > 0 {
		t := table{title: "\nSenders and Receivers", heads: []string{"router", "role", "waiting", "unsettled", "credit", "no credit for", "client"}}
		for _, e := range q.links {
			role, since := "receiver", "-"
			if e.dir == "in" {
				role = "sender"
			}
			if e.credit == 0 && e.zeroCreditSeconds > 0 {
				since = formatAge(e.zeroCreditSeconds)
			}
			t.add(e.router, role, fmt.Sprint(e.undelivered), fmt.Sprint(e.unsettled), fmt.Sprint(e.credit), since, e.peer.String())
		}
		p.printTable(t)
	}
	for i, text := range q.notKnown {
		if i == 0 {
			fmt.Fprintln(p.out)
		}
		line("Not known: %s.", text)
	}
}

func (q *diagnosis) writeJSON(opts Options, out io.Writer) error {
	reasons, ends, unasked := []any{}, []any{}, []any{}
	for _, r := range q.reasons {
		reasons = append(reasons, client.Map{
			{Key: "code", Value: r.code}, {Key: "text", Value: r.text}, {Key: "router", Value: r.router}, {Key: "connection", Value: r.connection}, {Key: "next", Value: opts.withBus(r.nextStep())},
		})
	}
	for _, e := range q.links {
		ends = append(ends, client.Map{
			{Key: "router", Value: e.router}, {Key: "linkDir", Value: e.dir}, {Key: "undeliveredCount", Value: e.undelivered},
			{Key: "unsettledCount", Value: e.unsettled}, {Key: "creditAvailable", Value: e.credit}, {Key: "zeroCreditSeconds", Value: e.zeroCreditSeconds},
			{Key: "host", Value: e.peer.host}, {Key: "container", Value: e.peer.container}, {Key: "user", Value: e.peer.user},
		})
	}
	for _, text := range q.notKnown {
		unasked = append(unasked, text)
	}
	return writeDocument(Screen{Out: out}, "why", opts, client.Map{
		{Key: "address", Value: q.address}, {Key: "reasons", Value: reasons}, {Key: "links", Value: ends}, {Key: "notKnown", Value: unasked},
	})
}
