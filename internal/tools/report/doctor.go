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

// A finding is one line of --doctor.
type finding struct {
	status string // one of statusOrder
	router string // "" if the finding concerns the whole network
	text   string
	next   step
}

// statusOrder lists the statuses of findings in the order of the output. Only "fail" changes the exit status.
var statusOrder = []string{"fail", "warn", "unknown", "ok"}

// A healthCheck collects the findings of --doctor.
type healthCheck struct {
	survey   *survey
	net      *snapshot
	now      time.Time
	findings []finding
	seen     map[string]bool // the texts of the findings
	applies  bool            // the current check has found something to examine
}

// A routerCheck is a check that runs on each router.
type routerCheck struct {
	okText string
	older  bool // it also runs on routers that report no failures
	run    func(x *healthCheck, s *routerState) error
}

// routerChecks lists the checks from cause to symptom, which is the order of their findings.
var routerChecks = []routerCheck{
	{"router ids are unique", false, (*healthCheck).checkDuplicateIDs},
	{"no edge router is lost", false, (*healthCheck).checkEdges},
	{"connectors are connected", true, (*healthCheck).checkConnectors},
	{"token issuers can load their keys", false, (*healthCheck).checkTokenIssuers},
	{"listeners are listening", false, (*healthCheck).checkListeners},
	{"certificates are valid for at least 30 days", false, (*healthCheck).checkCertificates},
	{"brokers accept all autolinks", true, (*healthCheck).checkAutoLinks},
	{"brokers have disk space and can write", false, (*healthCheck).checkDisks},
	{"store ids are unique", false, (*healthCheck).checkStoreIDs},
	{"brokers use less than 90% of their memory limit", false, (*healthCheck).checkBrokerMemory},
	{"users and tenants use less than 75% of their quotas", false, (*healthCheck).checkQuotas},
	{"no user is slowed by a rate limit", false, (*healthCheck).checkRateLimits},
	{"no network link is saturated", false, (*healthCheck).checkSaturation},
	{"all cluster members are leaders or followers", false, (*healthCheck).checkClusters},
	{"cluster members have similar disks and clocks", false, (*healthCheck).checkMemberMachines},
	{"no queue or topic waits for an offline broker", false, (*healthCheck).checkAwaitedBrokers},
	{"brokers agree on the kind and durability of each name", false, (*healthCheck).checkNameConflicts},
	{"routers can write their state files", false, (*healthCheck).checkStateFile},
	{"copies follow their source queues at other sites", false, (*healthCheck).checkReplication},
	{"no refusals or failed connections in the last 15 minutes", false, (*healthCheck).checkFailures},
	{"message memory is below 75% of its limit", false, (*healthCheck).checkMemory},
}

// recentWindow is the maximum age of a refusal or failure that is reported.
const recentWindow = 15 * time.Minute

// isRecent reports whether a router's timestamp is within recentWindow. An unreadable one counts as recent.
func isRecent(timestamp string, now time.Time) bool {
	at, err := time.Parse(time.RFC3339, timestamp)
	return err != nil || now.Sub(at) < recentWindow
}

// Doctor runs the health checks of --doctor on the whole network, and reports whether all passed.
func Doctor(ctx context.Context, open Open, agent string, opts Options, out io.Writer) (healthy bool, err error) {
	s, err := newSurvey(ctx, open, agent, opts)
	if err != nil {
		return false, err
	}
	if len(s.routers) > 0 { // without management rights the checks would see nothing, and all pass
		_, err := s.routers[0].query("listener", []string{"name"}, 1)
		if refused, ok := errors.AsType[*client.StatusError](err); ok && refused.Status == client.StatusForbidden {
			return false, fmt.Errorf("--doctor needs management rights for the whole router: %w", err)
		}
	}
	x := &healthCheck{survey: s, net: takeSnapshot(s), now: opts.Now(), seen: map[string]bool{}}
	for _, r := range x.net.missing {
		if r.forbidden {
			x.add(finding{status: "unknown", router: r.id, text: "Router " + r.id + " was not checked: " + r.reason})
		} else {
			x.fail("", "Router "+r.id+" is unreachable: "+r.reason, s.start.qdstat("-n"))
		}
	}
	x.runRouterChecks()
	x.checkAddresses()
	var ids []string
	for _, p := range x.net.routers {
		ids = append(ids, p.router)
		if !p.reportsFailures() {
			x.add(finding{"unknown", p.router, fmt.Sprintf(
				"Router %s is an older version: it reports connectors and autolinks, but not refusals, blocked addresses or certificate expiry", p.router),
				p.targetOption().qdstat("--clients")})
		}
	}
	x.add(finding{status: "ok", text: "routers checked: " + strings.Join(ids, ", ")})
	slices.SortStableFunc(x.findings, func(a, b finding) int {
		return cmp.Compare(slices.Index(statusOrder, a.status), slices.Index(statusOrder, b.status))
	})
	healthy = x.findings[0].status != "fail"
	if opts.JSON {
		return healthy, x.writeJSON(healthy, opts, out)
	}
	for _, f := range x.findings {
		fmt.Fprintf(out, "%-8s%s\n", strings.ReplaceAll(f.status, "fail", "FAIL"), escapeInvisible(f.text))
		if f.next != (step{}) {
			fmt.Fprintf(out, "        next: %s\n", opts.stepText(f.next))
		}
	}
	return healthy, nil
}

// reportsFailures distinguishes this router from Qpid Dispatch 1.19, which reports less.
func (s *routerState) reportsFailures() bool { return s.self.has("recentFailures") }

// runRouterChecks runs each check on every router that supports it.
func (x *healthCheck) runRouterChecks() {
	failed := map[*routerState]bool{} // routers that did not answer are not queried again
	for _, check := range routerChecks {
		x.run(func() string {
			okText := check.okText
			for _, s := range x.net.routers {
				if !check.older && !s.reportsFailures() {
					okText = check.okText + " (older routers not checked)"
				} else if failed[s] {
					continue
				} else if err := check.run(x, s); err != nil {
					failed[s] = true
					x.fail(s.router, fmt.Sprintf("Router %s does not answer: %s", s.router, err), x.survey.start.qdstat("-n"))
				}
			}
			return okText
		})
	}
}

// run runs one check, which returns its text for success. That text is shown only if the check had something to examine.
func (x *healthCheck) run(check func() (okText string)) {
	before := len(x.findings)
	x.applies = false
	if okText := check(); x.applies && len(x.findings) == before {
		x.add(finding{status: "ok", text: okText})
	}
}

// add records a finding, unless another router has reported the same.
func (x *healthCheck) add(f finding) {
	if !x.seen[f.text] {
		x.seen[f.text] = true
		x.findings = append(x.findings, f)
	}
}

// addFirst is like add, but puts the finding before all others.
func (x *healthCheck) addFirst(f finding) {
	if !x.seen[f.text] {
		x.seen[f.text] = true
		x.findings = slices.Insert(x.findings, 0, f)
	}
}

func (x *healthCheck) fail(router, text string, next step) {
	x.add(finding{"fail", router, text, next})
}
func (x *healthCheck) warn(router, text string, next step) {
	x.add(finding{"warn", router, text, next})
}

func (x *healthCheck) checkDuplicateIDs(p *routerState) error {
	x.applies = x.applies || len(x.net.routers) > 1
	for _, f := range p.failures {
		if f.Text("what") == "router id twice" {
			// Listed first, because a duplicate id is the cause of unreachable or unresponsive routers.
			x.addFirst(finding{"fail", p.router, capitalize(f.Text("reason")), p.targetOption().qdstat("--failures")})
		}
	}
	return nil
}

// checkEdges reports edge routers that recently disappeared without closing their connections, and have not returned.
func (x *healthCheck) checkEdges(p *routerState) error {
	x.applies = x.applies || p.edge
	events, err := p.queryIfAllowed("event", "time", "what", "reason", "container")
	if err != nil {
		return err
	}
	for e := range events.all() {
		id := e.text("container")
		returned := x.net.includes(id) || slices.ContainsFunc(x.net.missing, func(r unreachableRouter) bool { return r.id == id && r.forbidden })
		if e.text("what") == "router lost" && strings.HasPrefix(e.text("reason"), "edge router ") && isRecent(e.text("time"), x.now) && !returned {
			x.fail(p.router, "Router "+p.router+" has lost "+e.text("reason"), p.targetOption().qdstat("--events"))
		}
	}
	return nil
}

func (x *healthCheck) checkConnectors(p *routerState) error {
	for _, f := range p.failures {
		if text := wrongListener(p, f); text != "" {
			x.fail(p.router, capitalize(text), p.targetOption().qdstat("--failures").advising("point the connector at a listener of the same role"))
		}
	}
	for c := range p.connectors.all() {
		x.applies = true
		if connectorIsDown(c) {
			x.fail(p.router, capitalize(connectorProblem(p.router, c)), p.targetOption().qdstat("--failures"))
		}
	}
	return x.checkUplinks(p)
}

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

// checkListeners reports errors of the listeners themselves. Errors of single connections are left to checkFailures.
func (x *healthCheck) checkListeners(p *routerState) error {
	all, err := p.queryIfAllowed("listener")
	if err != nil {
		return err
	}
	failures := p.allFailures()
	for l := range all.all() {
		x.applies = true
		why := l.text("lastError")
		if why == "" || slices.ContainsFunc(failures, func(f client.Map) bool { return f.Text("reason") == why }) {
			continue
		}
		x.fail(p.router, fmt.Sprintf("Listener %s of router %s (%s:%s): %s", l.text("name"), p.router, l.text("host"), l.text("port"), why), p.targetOption().qdstat("--failures"))
	}
	return nil
}

// checkTokenIssuers reports issuers that cannot load their keys. One that has earlier keys still accepts tokens.
func (x *healthCheck) checkTokenIssuers(p *routerState) error {
	all, err := p.queryIfAllowed("tokenIssuer", "name", "keyIds", "lastError")
	if err != nil {
		return err
	}
	for issuer := range all.all() {
		x.applies = true
		report, effect := x.fail, "refuses every token"
		if keys, _ := issuer.get("keyIds").([]any); len(keys) > 0 {
			report, effect = x.warn, "uses the previous ones"
		}
		if why := issuer.text("lastError"); why != "" {
			report(p.router, fmt.Sprintf("The tokenIssuer %s of router %s cannot load its keys, and %s: %s", issuer.text("name"), p.router, effect, why),
				p.targetOption().qdmanage("query", "--type", "tokenIssuer"))
		}
	}
	return nil
}

func (x *healthCheck) checkCertificates(p *routerState) error {
	all, err := p.queryIfAllowed("sslProfile")
	if err != nil {
		return err
	}
	for profile := range all.all() {
		days, ok := number(profile.get("certificateDaysLeft"))
		x.applies = x.applies || ok
		if !ok || days >= 30 {
			continue
		}
		text := fmt.Sprintf("The certificate %s of router %s (sslProfile %s) expires in %d days", profile.text("certFile"), p.router, profile.text("name"), days)
		if days < 0 {
			text = fmt.Sprintf("The certificate %s of router %s (sslProfile %s) has expired", profile.text("certFile"), p.router, profile.text("name"))
		}
		x.fail(p.router, text, step{advice: "replace the file; new connections use it immediately"})
	}
	return nil
}

// checkUplinks reports edge connections that are open but unusable, because the interior router refuses the edge links (EDGE 5.6).
// The connector's status does not show this. The refusal counts for as long as the connection lasts, regardless of recentWindow.
func (x *healthCheck) checkUplinks(p *routerState) error {
	open, err := p.queryIfAllowed("connection", "identity", "role", "dir")
	if err != nil {
		return err
	}
	refused := map[string]client.Map{} // by the connection's identity
	for _, f := range p.allFailures() {
		if f.Text("what") == "connector failed" {
			refused[f.Text("connectionId")] = f
		}
	}
	for c := range open.all() {
		if f, ok := refused[c.text("identity")]; ok && c.text("role") == "edge" && c.text("dir") == "out" {
			x.fail(p.router, fmt.Sprintf("Router %s is cut off from the network by %s at %s: %s", p.router, f.Text("container"), f.Text("where"), f.Text("reason")), p.targetOption().qdstat("--failures"))
		}
	}
	return nil
}

// checkFailures reports recent refusals and failures of peers. Connector failures and duplicate ids have their own checks. A refusal
// fails the check, because it usually recurs until the client or the configuration changes. An event that is over is a warning.
func (x *healthCheck) checkFailures(p *routerState) error {
	x.applies = true
	restricted := slices.ContainsFunc(x.net.missing, func(r unreachableRouter) bool { return r.forbidden })
	for _, f := range p.failures {
		what, report := f.Text("what"), x.fail
		toAgent := what == "link refused" && strings.HasPrefix(f.Text("address"), "_") && strings.HasSuffix(f.Text("address"), "/$management")
		_, routed := p.routing.routes.Match(f.Text("address"))
		switch {
		case what == "connector failed" || what == "router id twice" || wrongListener(p, f) != "":
			continue
		case toAgent && restricted:
			continue // caused by this command
		case f.Text("host") == embeddedHost: // a replication bridge, whose present state has its own check
			report = x.warn
		case what == "token expired", what == "renewal refused": // a client that cannot log in again is refused then
			report = x.warn
		case toAgent, what == "connection failed", what == "topic bypassed", x.net.isIncidental(f), routed && strings.Contains(f.Text("reason"), "qd:no-route-to-dest"):
			report = x.warn
		}
		report(p.router, fmt.Sprintf("%s at router %s", failureText(f), p.router), p.targetOption().qdstat("--failures"))
	}
	return nil
}

// checkMemory reports a router that uses three quarters or more of its messageMemory.
func (x *healthCheck) checkMemory(p *routerState) error {
	used, limit := p.self.first().number("messageMemoryUsed"), p.self.first().number("messageMemoryLimit")
	x.applies = x.applies || limit > 0
	if limit > 0 && used >= limit/4*3 {
		x.fail(p.router, fmt.Sprintf("Buffered messages at router %s use %d of %d bytes of messageMemory", p.router, used, limit), p.targetOption().qdstat("--clients"))
	}
	return nil
}

// failureText describes an entry of recentFailures: the peer, the address and the reason.
func failureText(f client.Map) string {
	who := peerIdentity{f.Text("host"), f.Text("container"), f.Text("user")}
	thing, happened, _ := strings.Cut(f.Text("what"), " ") // such as "link refused" or "connection failed"
	text := capitalize(thing)
	if thing == "renewal" {
		text = "Token renewal"
	}
	if who != (peerIdentity{}) {
		text += " of " + who.String()
	}
	if about := f.Text("address"); thing == "topic" {
		text += " " + about
	} else if about != "" {
		text += " for " + about
	}
	text += " " + happened + ": " + f.Text("reason")
	v, _ := f.Get("count")
	if n, _ := number(v); n > 1 {
		text += fmt.Sprintf(" (%d times, last at %s)", n, f.Text("time"))
	}
	return text
}

// capitalize upper-cases the first letter of text.
func capitalize(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

func (x *healthCheck) writeJSON(healthy bool, opts Options, out io.Writer) error {
	list := []any{}
	for _, f := range x.findings {
		list = append(list, client.Map{{Key: "status", Value: f.status}, {Key: "router", Value: f.router}, {Key: "text", Value: f.text}, {Key: "next", Value: opts.stepText(f.next)}})
	}
	return writeDocument(Screen{Out: out}, "doctor", opts, client.Map{{Key: "ok", Value: healthy}, {Key: "findings", Value: list}})
}
