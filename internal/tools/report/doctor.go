package report

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"qdrouter/management/client"
)

// A finding is one line of --doctor.
type finding struct {
	status string // fail, unknown, ok
	router string // "" if the finding concerns the whole network
	text   string
	next   string // the suggested next step, usually a command
}

// A healthCheck collects the findings of --doctor.
type healthCheck struct {
	now      time.Time
	findings []finding
	blocked  map[string]reason // by address: the most specific reason that any router reports
}

// recentWindow is the maximum age of a refusal or failure that counts as a finding.
const recentWindow = 15 * time.Minute

// maxBlockedAddresses is how many blocked addresses are reported individually.
const maxBlockedAddresses = 10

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
	x := &healthCheck{now: opts.Now(), blocked: map[string]reason{}}
	for _, r := range s.unreachable {
		x.fail("", "Router "+r.id+" is unreachable: "+r.reason, "qdstat -n")
	}
	newer, older := x.splitByVersion(s.routers)
	s.routers = slices.Concat(newer, older)
	failed := map[*routerView]bool{} // routers that did not answer are not queried again
	for _, check := range []struct {
		okText  string
		routers []*routerView
		run     func(x *healthCheck, p *routerView) error
	}{
		{"router ids are unique", newer, (*healthCheck).checkDuplicateIDs},
		{"no edge router is lost", newer, func(x *healthCheck, p *routerView) error { return x.checkEdges(p, s.routers) }},
		{"connectors are connected", s.routers, (*healthCheck).checkConnectors},
		{"listeners are listening", newer, (*healthCheck).checkListeners},
		{"certificates are valid for at least 30 days", newer, (*healthCheck).checkCertificates},
		{"brokers accept all autolinks", s.routers, (*healthCheck).checkAutoLinks},
		{"brokers have disk space and can write", newer, (*healthCheck).checkBrokers},
		{"all cluster members are leaders or followers", newer, (*healthCheck).checkClusters},
		{"copies follow their source queues at other sites", newer, (*healthCheck).checkReplication},
		{"no refusals or failed connections in the last 15 minutes", newer, (*healthCheck).checkFailures},
		{"message memory is below 75% of its limit", newer, (*healthCheck).checkMemory},
		{"no address is blocked", newer, (*healthCheck).checkAddresses},
	} {
		if len(check.routers) == 0 {
			continue
		}
		before := len(x.findings)
		for _, p := range check.routers {
			if failed[p] {
				continue
			}
			if err := check.run(x, p); err != nil {
				failed[p] = true
				x.fail(p.router, fmt.Sprintf("Router %s does not answer: %s", p.router, err), "qdstat -n")
			}
		}
		x.reportBlocked()
		if len(check.routers) < len(s.routers) {
			check.okText += " (older routers not checked)"
		}
		if len(x.findings) == before {
			x.findings = append(x.findings, finding{status: "ok", text: check.okText})
		}
	}
	for _, p := range older {
		x.findings = append(x.findings, finding{"unknown", p.router, fmt.Sprintf(
			"Router %s is an older version: it reports connectors and autolinks, but not refusals, blocked addresses or certificate expiry", p.router),
			"qdstat " + p.targetOption() + " --clients"})
	}
	ids := make([]string, len(s.routers))
	for i, p := range s.routers {
		ids[i] = p.router
	}
	x.findings = append(x.findings, finding{status: "ok", text: "routers checked: " + strings.Join(ids, ", ")})
	rank := []string{"fail", "unknown", "ok"}
	slices.SortStableFunc(x.findings, func(a, b finding) int {
		return cmp.Compare(slices.Index(rank, a.status), slices.Index(rank, b.status))
	})
	healthy = x.findings[0].status != "fail"
	if opts.JSON {
		return healthy, x.writeJSON(healthy, opts, out)
	}
	for _, f := range x.findings {
		fmt.Fprintf(out, "%-8s%s\n", strings.ReplaceAll(f.status, "fail", "FAIL"), escapeInvisible(f.text))
		if f.next != "" {
			fmt.Fprintf(out, "        next: %s\n", escapeInvisible(opts.withBus(f.next)))
		}
	}
	return healthy, nil
}

// splitByVersion separates the routers of 1.19 and earlier, which report less, from newer ones. A router that does not answer
// becomes a finding and is in neither list.
func (x *healthCheck) splitByVersion(routers []*routerView) (newer, older []*routerView) {
	for _, p := range routers {
		all, err := p.queryIfAllowed("router")
		switch {
		case err != nil:
			x.fail(p.router, fmt.Sprintf("Router %s does not answer: %s", p.router, err), "qdstat -n")
		case all.has("recentFailures"):
			newer = append(newer, p)
		default:
			older = append(older, p)
		}
	}
	return newer, older
}

func (x *healthCheck) fail(router, text, next string) {
	f := finding{"fail", router, text, next}
	if !slices.Contains(x.findings, f) {
		x.findings = append(x.findings, f)
	}
}

// failuresInWindow returns the failures of a router that are newer than recentWindow.
func (x *healthCheck) failuresInWindow(p *routerView) ([]client.Map, error) {
	all, err := p.recentFailures()
	var some []client.Map
	for _, f := range all {
		f, _ := f.(client.Map)
		if at, err := time.Parse(time.RFC3339, f.Text("time")); err != nil || x.now.Sub(at) < recentWindow {
			some = append(some, f)
		}
	}
	return some, err
}

func (x *healthCheck) checkDuplicateIDs(p *routerView) error {
	failures, err := x.failuresInWindow(p)
	for _, f := range failures {
		if f.Text("what") == "router id twice" {
			// Listed first, because a duplicate id is the cause of unreachable or unresponsive routers.
			duplicate := finding{"fail", p.router, capitalize(f.Text("reason")), "qdstat " + p.targetOption() + " --failures"}
			x.findings = slices.Insert(x.findings, 0, duplicate)
		}
	}
	return err
}

// checkEdges reports edge routers that recently disappeared without closing their connections, and are not among present.
func (x *healthCheck) checkEdges(p *routerView, present []*routerView) error {
	events, err := p.queryIfAllowed("event", "time", "what", "reason", "container")
	if err != nil {
		return err
	}
	for e := range events.all() {
		at, _ := time.Parse(time.RFC3339, e.text("time"))
		if e.text("what") == "router lost" && strings.HasPrefix(e.text("reason"), "edge router ") && x.now.Sub(at) < recentWindow &&
			!slices.ContainsFunc(present, func(r *routerView) bool { return r.router == e.text("container") }) {
			x.fail(p.router, "Router "+p.router+" has lost "+e.text("reason"), "qdstat "+p.targetOption()+" --events")
		}
	}
	return nil
}

func (x *healthCheck) checkConnectors(p *routerView) error {
	all, err := p.queryIfAllowed("connector")
	if err != nil {
		return err
	}
	for c := range all.all() {
		if status := c.text("connectionStatus"); status == "SUCCESS" || status == "" {
			continue
		}
		kind := map[string]string{"route-container": "broker", "inter-router": "router", "edge": "interior router"}[c.text("role")]
		text := fmt.Sprintf("Router %s has no connection to the %s at %s:%s (connector %s)", p.router, cmp.Or(kind, "peer"), c.text("host"), c.text("port"), c.text("name"))
		if why := cmp.Or(c.text("lastError"), c.text("connectionMsg")); why != "" {
			text += ": " + why
		}
		x.fail(p.router, text, "qdstat "+p.targetOption()+" --failures")
	}
	return x.checkUplinks(p)
}

// checkListeners reports errors of the listeners themselves. Errors of single connections are left to checkFailures.
func (x *healthCheck) checkListeners(p *routerView) error {
	all, err := p.queryIfAllowed("listener")
	if err != nil {
		return err
	}
	failures, err := p.recentFailures()
	if err != nil {
		return err
	}
	for l := range all.all() {
		why := l.text("lastError")
		if why == "" || slices.ContainsFunc(failures, func(f any) bool { m, _ := f.(client.Map); return m.Text("reason") == why }) {
			continue
		}
		x.fail(p.router, fmt.Sprintf("Listener %s of router %s (%s:%s): %s", l.text("name"), p.router, l.text("host"), l.text("port"), why), "qdstat "+p.targetOption()+" --failures")
	}
	return nil
}

func (x *healthCheck) checkCertificates(p *routerView) error {
	all, err := p.queryIfAllowed("sslProfile")
	if err != nil {
		return err
	}
	for profile := range all.all() {
		days, ok := number(profile.get("certificateDaysLeft"))
		if !ok || days >= 30 {
			continue
		}
		text := fmt.Sprintf("The certificate %s of router %s (sslProfile %s) expires in %d days", profile.text("certFile"), p.router, profile.text("name"), days)
		if days < 0 {
			text = fmt.Sprintf("The certificate %s of router %s (sslProfile %s) has expired", profile.text("certFile"), p.router, profile.text("name"))
		}
		x.fail(p.router, text, "replace the file; new connections use it immediately")
	}
	return nil
}

// checkAutoLinks reports autolinks that the broker refused. A broker that is not connected is left to checkConnectors.
func (x *healthCheck) checkAutoLinks(p *routerView) error {
	all, err := p.queryIfAllowed("router.config.autoLink")
	if err != nil {
		return err
	}
	for al := range all.all() {
		if al.text("operStatus") != "failed" {
			continue
		}
		x.fail(p.router, fmt.Sprintf("The broker %s refused the link for %s to router %s: %s",
			cmp.Or(al.text("connection"), al.text("containerId")), cmp.Or(al.text("externalAddress"), al.text("address")), p.router, al.text("lastError")),
			"qdstat "+p.targetOption()+" --autolinks")
	}
	return nil
}

// checkUplinks reports edge connections that are open but unusable, because the interior router refuses the edge links (EDGE 5.6).
// The connector's status does not show this. The refusal counts for as long as the connection lasts, regardless of recentWindow.
func (x *healthCheck) checkUplinks(p *routerView) error {
	failures, err := p.recentFailures()
	if err != nil {
		return err
	}
	open, err := p.queryIfAllowed("connection", "identity", "role", "dir")
	if err != nil {
		return err
	}
	refused := map[string]client.Map{} // by the connection's identity
	for _, f := range failures {
		if f, _ := f.(client.Map); f.Text("what") == "connector failed" {
			refused[f.Text("connectionId")] = f
		}
	}
	for c := range open.all() {
		if f, ok := refused[c.text("identity")]; ok && c.text("role") == "edge" && c.text("dir") == "out" {
			x.fail(p.router, fmt.Sprintf("Router %s is cut off from the network by %s at %s: %s", p.router, f.Text("container"), f.Text("where"), f.Text("reason")), "qdstat "+p.targetOption()+" --failures")
		}
	}
	return nil
}

// checkFailures reports recent refusals and failures of peers. Connector failures and duplicate ids have their own checks.
func (x *healthCheck) checkFailures(p *routerView) error {
	failures, err := x.failuresInWindow(p)
	for _, f := range failures {
		if what := f.Text("what"); what != "connector failed" && what != "router id twice" {
			x.fail(p.router, fmt.Sprintf("%s at router %s", failureText(f), p.router), "qdstat "+p.targetOption()+" --failures")
		}
	}
	return err
}

func (x *healthCheck) checkAddresses(p *routerView) error {
	peers, err := p.peers()
	if err != nil {
		return err
	}
	all, err := p.queryIfAllowed("router.address", "name", "blockedReason")
	if err != nil {
		return err
	}
	for a := range all.all() {
		r, ok := p.blockedReason(a, peers)
		name := parseAddress(a.get("name")).text
		if r.code == "no-consumer" && parseAddress(a.get("name")).phase != "0" {
			continue // messages waiting in a queue for a consumer are normal
		}
		if known, there := x.blocked[name]; ok && (!there || r.rank() < known.rank()) {
			x.blocked[name] = r
		}
	}
	return nil
}

// reportBlocked turns the blocked addresses into findings. It is called after all routers have been checked.
func (x *healthCheck) reportBlocked() {
	names := slices.Sorted(maps.Keys(x.blocked))
	for i, name := range names {
		if i == maxBlockedAddresses {
			x.fail("", fmt.Sprintf("%d more addresses are blocked", len(names)-i), "qdstat --all-routers --clients")
			break
		}
		r := x.blocked[name]
		x.fail(r.router, fmt.Sprintf("Address %s is blocked: %s", name, r.text), "qdstat --why "+shellQuote(name))
	}
	clear(x.blocked)
}

// checkMemory reports a router that uses three quarters or more of its messageMemory.
func (x *healthCheck) checkMemory(p *routerView) error {
	all, err := p.queryIfAllowed("router")
	if err != nil {
		return err
	}
	used, _ := number(all.first().get("messageMemoryUsed"))
	if limit, ok := number(all.first().get("messageMemoryLimit")); ok && limit > 0 && used >= limit/4*3 {
		x.fail(p.router, fmt.Sprintf("Buffered messages at router %s use %d of %d bytes of messageMemory", p.router, used, limit), "qdstat "+p.targetOption()+" --clients")
	}
	return nil
}

// failureText describes an entry of recentFailures: the peer, the address and the reason.
func failureText(f client.Map) string {
	who := peerIdentity{f.Text("host"), f.Text("container"), f.Text("user")}
	thing, happened, _ := strings.Cut(f.Text("what"), " ") // such as "link refused" or "connection failed"
	text := capitalize(thing)
	if who != (peerIdentity{}) {
		text += " of " + who.String()
	}
	if about := f.Text("address"); about != "" {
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
		list = append(list, client.Map{{Key: "status", Value: f.status}, {Key: "router", Value: f.router}, {Key: "text", Value: f.text}, {Key: "next", Value: opts.withBus(f.next)}})
	}
	return writeDocument(Screen{Out: out}, "doctor", opts, client.Map{{Key: "ok", Value: healthy}, {Key: "findings", Value: list}})
}
