package report

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"qdrouter/internal/problem"
	"qdrouter/internal/relevance"
	"qdrouter/management/client"
)

// withHint returns r with a likely explanation, if r says that a broker or the other end of the address is missing.
func (d *diagnosis) withHint(r reason) reason {
	for _, m := range d.net.missing {
		if !m.forbidden && strings.HasPrefix(r.awaited, m.id+":") {
			r.cause = m.state() + "."
		}
	}
	if s, fault := d.net.brokenConnection(); r.awaited != "" && s != nil && !d.net.includes(r.awaited[:max(strings.LastIndex(r.awaited, ":"), 0)]) {
		r.cause = strings.TrimSpace(r.cause + " " + fault)
		r.next = s.targetOption().qdstat("--failures").advising(problem.ConnectorDown.Describe().Remedy)
		if next, isCutOff := s.uplinkStep(); isCutOff {
			r.next = next
		}
	}
	lacksSender := r.code == codeNoSender || (r.mayBeOver && len(d.queues) == 0 && !d.hasLink("in"))
	if !lacksSender && r.code != codeNoConsumer && r.code != codeNoSubscription {
		return r
	}
	r.hint = d.similarAddress(!lacksSender)
	d.hintAtMissingAutoLink(&r)
	fault := d.net.networkFault()
	switch {
	case fault == "" && len(d.net.missing) > 0:
		fault = fmt.Sprintf("Clients of router %s are not known: %s.", d.net.missing[0].id, d.net.missing[0].reason)
	case len(d.queues)+len(d.topics) == 0: // the queue, the topic or the other client may be beyond the fault
		r.cause = fault
		return r
	}
	r.hint = strings.TrimSpace(r.hint + " " + fault)
	return r
}

// similarAddress suggests an address with a similar name that has the missing end, or returns "".
func (d *diagnosis) similarAddress(needsReceiver bool) string {
	unused := len(d.links)+len(d.queues)+len(d.topics) == 0
	own := relevance.Normalize(d.address)
	var best relevance.Match
	var bestRole string
	for name, a := range d.net.addresses {
		match := own.Match(name)
		if name == d.address || match.Compare(best) >= 0 {
			continue
		}
		has := func(dir string) bool {
			return slices.ContainsFunc(a.links, func(e clientLink) bool { return e.dir == dir && e.peer.host != problem.EmbeddedHost })
		}
		var role string
		switch {
		case len(a.topics) > 0 && len(d.queues)+len(d.topics) == 0:
			role = "is a topic"
		case len(a.queues) > 0 && len(d.queues)+len(d.topics) == 0:
			role = "is a queue"
		case (needsReceiver || unused) && has("out"):
			role = "has a receiver"
		case (!needsReceiver || unused) && has("in"):
			role = "has a sender"
		default:
			continue
		}
		best, bestRole = match, role
	}
	if !best.IsSimilar() {
		return ""
	}
	name := best.Name
	if !plainName.MatchString(name) {
		name = strconv.Quote(name) // shows where it starts and ends, and any unusual space
	}
	return fmt.Sprintf("Did you mean %s, which %s?", name, bestRole)
}

// networkFault names an unreachable router or a broken or missing connection between routers, or returns "".
func (n *snapshot) networkFault() string {
	for _, r := range n.missing {
		if !r.forbidden && !r.late {
			return fmt.Sprintf("Router %s is unreachable, with any queues and clients that it has: %s.", r.id, r.reason)
		}
	}
	for _, s := range n.routers {
		if i := slices.IndexFunc(s.problems, func(p problem.Listed) bool { return p.Kind == problem.NoUplink }); i >= 0 {
			return s.problems[i].Text + "."
		}
	}
	_, fault := n.brokenConnection()
	return fault
}

// brokenConnection returns a router whose connection to another is broken, and a sentence about that, or nil.
func (n *snapshot) brokenConnection() (*routerState, string) {
	const split = "The network may be split: "
	for _, s := range n.routers {
		for _, f := range s.failures {
			if text := wrongListener(s, f); text != "" && !n.includes(f.Text("container")) {
				return s, split + text + "."
			}
		}
		for c := range s.connectors.all() {
			if role := c.text("role"); (role == "inter-router" || role == "edge") && connectorIsDown(c) {
				return s, split + connectorProblem(s.router, c) + "."
			}
		}
	}
	return nil, ""
}

// plainName matches a name that needs no quotes in a sentence.
var plainName = regexp.MustCompile(`^[\w./:@+-]+$`)

func connectorIsDown(c row) bool {
	status := c.text("connectionStatus")
	return status != "SUCCESS" && status != ""
}

// connectorProblem describes a connector that has no connection.
func connectorProblem(router string, c row) string {
	kind := map[string]string{"route-container": "broker", "inter-router": "router", "edge": "interior router"}[c.text("role")]
	text := fmt.Sprintf("router %s has no connection to the %s at %s:%s (connector %s)", router, cmp.Or(kind, "peer"), c.text("host"), c.text("port"), c.text("name"))
	if why := cmp.Or(c.text("lastError"), c.text("connectionMsg")); why != "" {
		text += ": " + why
	}
	return text
}

// wrongListener describes a failure that shows a router's connector to lead to a listener for clients, as seen from either end. It
// returns "" for any other failure.
func wrongListener(s *routerState, f client.Map) string {
	if f.Text("what") != "link refused" || !strings.Contains(f.Text("reason"), "qd:forbidden") {
		return ""
	}
	if _, cause, ok := strings.Cut(f.Text("reason"), "(the peer is a router"); ok {
		return fmt.Sprintf("router %s has a connector to the wrong listener of router %s, %s (the peer is a router%s", f.Text("container"), s.router, f.Text("where"), cause)
	}
	if s.peers[f.Text("connectionId")].router {
		return fmt.Sprintf("router %s has a connector to the wrong listener of router %s, %s, which refuses links between routers; it needs a listener with the connector's role",
			s.router, f.Text("container"), f.Text("where"))
	}
	return ""
}
