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
	router string // "" for the network
	text   string
	next   string // the command to type
}

// An examination collects findings; the worst kinds come first.
type examination struct {
	now      time.Time
	findings []finding
	waiting  map[string]reason // by address, the one that explains those of other routers
}

// lately is how old a refusal or failure may be to be a finding.
const lately = 15 * time.Minute

// enoughAddresses is how many addresses are told of one by one.
const enoughAddresses = 10

// Doctor looks for what is wrong anywhere in the network. It returns whether nothing is.
func Doctor(ctx context.Context, open Open, agent string, opts Options, out io.Writer) (well bool, err error) {
	s, err := newSurvey(ctx, open, agent, opts)
	if err != nil {
		return false, err
	}
	if len(s.routers) > 0 { // checks that see nothing would all pass
		_, err := s.routers[0].query("listener", []string{"name"}, 1)
		if refused, ok := errors.AsType[*client.StatusError](err); ok && refused.Status == client.StatusForbidden {
			return false, fmt.Errorf("--doctor needs management rights for the whole router: %w", err)
		}
	}
	x := &examination{now: opts.Now(), waiting: map[string]reason{}}
	for _, r := range s.silent {
		x.fail("", "Router "+r.id+" is out of reach: "+r.why, "qdstat -n")
	}
	newer, older := x.byAge(s.routers)
	s.routers = slices.Concat(newer, older)
	mute := map[*printer]bool{} // are not waited for again
	for _, check := range []struct {
		well string
		ask  []*printer
		look func(x *examination, p *printer) error
	}{
		{"no two routers have one id", newer, (*examination).twins},
		{"no edge router is lost", newer, func(x *examination, p *printer) error { return x.edges(p, s.routers) }},
		{"connectors are connected", s.routers, (*examination).connectors},
		{"listeners listen", newer, (*examination).listeners},
		{"certificates hold for a month at least", newer, (*examination).certificates},
		{"brokers have the queues of all autolinks", s.routers, (*examination).autoLinks},
		{"brokers have disk space and can write", newer, (*examination).brokers},
		{"all members of clusters lead or follow", newer, (*examination).clusters},
		{"copies follow the queues of other sites", newer, (*examination).replication},
		{"nothing was refused and no connection failed in the last 15 minutes", newer, (*examination).failures},
		{"there is memory for messages", newer, (*examination).memory},
		{"no messages wait", newer, (*examination).addresses},
	} {
		if len(check.ask) == 0 {
			continue
		}
		before := len(x.findings)
		for _, p := range check.ask {
			if mute[p] {
				continue
			}
			if err := check.look(x, p); err != nil {
				mute[p] = true
				x.fail(p.router, fmt.Sprintf("Router %s does not answer: %s", p.router, err), "qdstat -n")
			}
		}
		x.tellWaiting()
		if len(check.ask) < len(s.routers) {
			check.well += " (older routers aside)"
		}
		if len(x.findings) == before {
			x.findings = append(x.findings, finding{status: "ok", text: check.well})
		}
	}
	for _, p := range older {
		x.findings = append(x.findings, finding{"unknown", p.router, fmt.Sprintf(
			"Router %s is older: it tells of its connectors and autolinks, and not what it refused, which messages wait or when certificates end", p.router),
			"qdstat " + p.option() + " --clients"})
	}
	ids := make([]string, len(s.routers))
	for i, p := range s.routers {
		ids[i] = p.router
	}
	x.findings = append(x.findings, finding{status: "ok", text: "asked: " + strings.Join(ids, ", ")})
	rank := []string{"fail", "unknown", "ok"}
	slices.SortStableFunc(x.findings, func(a, b finding) int {
		return cmp.Compare(slices.Index(rank, a.status), slices.Index(rank, b.status))
	})
	well = x.findings[0].status != "fail"
	if opts.JSON {
		return well, x.document(well, opts, out)
	}
	for _, f := range x.findings {
		fmt.Fprintf(out, "%-8s%s\n", strings.ReplaceAll(f.status, "fail", "FAIL"), visible(f.text))
		if f.next != "" {
			fmt.Fprintf(out, "        next: %s\n", visible(opts.command(f.next)))
		}
	}
	return well, nil
}

// byAge sets apart the routers that tell less, those of 1.19 and before, and leaves out who does not answer.
func (x *examination) byAge(routers []*printer) (newer, older []*printer) {
	for _, p := range routers {
		all, err := p.all("router")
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

func (x *examination) fail(router, text, next string) {
	f := finding{"fail", router, text, next}
	if !slices.Contains(x.findings, f) {
		x.findings = append(x.findings, f)
	}
}

// recent are the failures of a router that are not old.
func (x *examination) recent(p *printer) ([]client.Map, error) {
	all, err := p.recentFailures()
	var some []client.Map
	for _, f := range all {
		f, _ := f.(client.Map)
		if at, err := time.Parse(time.RFC3339, f.Text("time")); err != nil || x.now.Sub(at) < lately {
			some = append(some, f)
		}
	}
	return some, err
}

func (x *examination) twins(p *printer) error {
	failures, err := x.recent(p)
	for _, f := range failures {
		if f.Text("what") == "router id twice" {
			// It comes first: it is why routers are out of reach, or do not answer.
			twins := finding{"fail", p.router, capital(f.Text("reason")), "qdstat " + p.option() + " --failures"}
			x.findings = slices.Insert(x.findings, 0, twins)
		}
	}
	return err
}

// edges tells of edge routers that went lately without closing their connections, and are not back anywhere.
func (x *examination) edges(p *printer, there []*printer) error {
	events, err := p.all("event", "time", "what", "reason", "container")
	if err != nil {
		return err
	}
	for e := range events.all() {
		at, _ := time.Parse(time.RFC3339, e.text("time"))
		if e.text("what") == "router lost" && strings.HasPrefix(e.text("reason"), "edge router ") && x.now.Sub(at) < lately &&
			!slices.ContainsFunc(there, func(r *printer) bool { return r.router == e.text("container") }) {
			x.fail(p.router, "Router "+p.router+" has lost "+e.text("reason"), "qdstat "+p.option()+" --events")
		}
	}
	return nil
}

func (x *examination) connectors(p *printer) error {
	all, err := p.all("connector")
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
		x.fail(p.router, text, "qdstat "+p.option()+" --failures")
	}
	return x.uplinks(p)
}

// listeners tells of what a listener suffers from itself. What befell one connection is among the failures.
func (x *examination) listeners(p *printer) error {
	all, err := p.all("listener")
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
		x.fail(p.router, fmt.Sprintf("Listener %s of router %s (%s:%s): %s", l.text("name"), p.router, l.text("host"), l.text("port"), why), "qdstat "+p.option()+" --failures")
	}
	return nil
}

func (x *examination) certificates(p *printer) error {
	all, err := p.all("sslProfile")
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
		x.fail(p.router, text, "replace the file; new connections use it at once")
	}
	return nil
}

// autoLinks tells of those that the broker refused. Where it is not connected, that is told of its connector.
func (x *examination) autoLinks(p *printer) error {
	all, err := p.all("router.config.autoLink")
	if err != nil {
		return err
	}
	for al := range all.all() {
		if al.text("operStatus") != "failed" {
			continue
		}
		x.fail(p.router, fmt.Sprintf("The broker %s refused the link for %s to router %s: %s",
			cmp.Or(al.text("connection"), al.text("containerId")), cmp.Or(al.text("externalAddress"), al.text("address")), p.router, al.text("lastError")),
			"qdstat "+p.option()+" --autolinks")
	}
	return nil
}

// uplinks tells of connections to interior routers that are there and of no use, as those refuse what an edge router
// needs (EDGE 5.6): the connector itself is connected. However long ago it was, it holds while the connection does.
func (x *examination) uplinks(p *printer) error {
	failures, err := p.recentFailures()
	if err != nil {
		return err
	}
	open, err := p.all("connection", "identity", "role", "dir")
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
			x.fail(p.router, fmt.Sprintf("Router %s is cut off from the network by %s at %s: %s", p.router, f.Text("container"), f.Text("where"), f.Text("reason")), "qdstat "+p.option()+" --failures")
		}
	}
	return nil
}

// failures tells of what has happened to peers. What keeps happening to connectors is told of them.
func (x *examination) failures(p *printer) error {
	failures, err := x.recent(p)
	for _, f := range failures {
		if what := f.Text("what"); what != "connector failed" && what != "router id twice" {
			x.fail(p.router, fmt.Sprintf("%s at router %s", failureText(f), p.router), "qdstat "+p.option()+" --failures")
		}
	}
	return err
}

func (x *examination) addresses(p *printer) error {
	peers, err := p.peers()
	if err != nil {
		return err
	}
	all, err := p.all("router.address", "name", "blockedReason")
	if err != nil {
		return err
	}
	for a := range all.all() {
		r, ok := p.reasonOf(a, peers)
		name := parseAddress(a.get("name")).text
		if r.code == "no-consumer" && parseAddress(a.get("name")).phase != "0" {
			continue // what comes out of a queue waits in it, which is what it is for
		}
		if known, there := x.waiting[name]; ok && (!there || r.rank() < known.rank()) {
			x.waiting[name] = r
		}
	}
	return nil
}

// tellWaiting makes findings of the addresses whose messages wait, once all routers have told.
func (x *examination) tellWaiting() {
	names := slices.Sorted(maps.Keys(x.waiting))
	for i, name := range names {
		if i == enoughAddresses {
			x.fail("", fmt.Sprintf("Messages for %d more addresses wait", len(names)-i), "qdstat --all-routers --clients")
			break
		}
		r := x.waiting[name]
		x.fail(r.router, fmt.Sprintf("Messages for %s wait: %s", name, r.text), "qdstat --why "+shellWord(name))
	}
	clear(x.waiting)
}

// memory tells of a router that refuses messages, or soon will.
func (x *examination) memory(p *printer) error {
	all, err := p.all("router")
	if err != nil {
		return err
	}
	used, _ := number(all.first().get("messageMemoryUsed"))
	if limit, ok := number(all.first().get("messageMemoryLimit")); ok && limit > 0 && used >= limit/4*3 {
		x.fail(p.router, fmt.Sprintf("Messages that wait at router %s use %d of %d octets of messageMemory", p.router, used, limit), "qdstat "+p.option()+" --clients")
	}
	return nil
}

// failureText says of one of the recentFailures who it befell and why.
func failureText(f client.Map) string {
	who := person{f.Text("host"), f.Text("container"), f.Text("user")}
	thing, happened, _ := strings.Cut(f.Text("what"), " ") // link refused, connection failed
	text := capital(thing)
	if who != (person{}) {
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

// capital begins a sentence.
func capital(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

func (x *examination) document(well bool, opts Options, out io.Writer) error {
	list := []any{}
	for _, f := range x.findings {
		list = append(list, client.Map{{Key: "status", Value: f.status}, {Key: "router", Value: f.router}, {Key: "text", Value: f.text}, {Key: "next", Value: opts.command(f.next)}})
	}
	return writeDocument(Screen{Out: out}, "doctor", opts, client.Map{{Key: "ok", Value: well}, {Key: "findings", Value: list}})
}
