package report

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"qdrouter/internal/problem"
	"qdrouter/management/client"
)

// A traffic holds the message rates and backlog of one address or client.
type traffic struct {
	name, router           string
	in, out                float64 // messages per second, from the router's point of view
	undelivered, unsettled int64
	senders, receivers     int
	blocked                int64 // the longest time, in seconds, that one of its senders has had no credit
}

// addLink adds a link with the given delivery rate.
func (f *traffic) addLink(l row, perSecond float64) {
	if l.text("linkDir") == "in" {
		f.in += perSecond
		f.senders++
		f.blocked = max(f.blocked, l.number("zeroCreditSeconds"))
		return
	}
	f.out += perSecond
	f.receivers++
	f.undelivered += l.number("undeliveredCount")
	f.unsettled += l.number("unsettledCount")
}

// compareBusiest orders by message rate, then by backlog, then by time without credit, highest first.
func compareBusiest(a, b *traffic) int {
	return cmp.Or(cmp.Compare(b.in+b.out, a.in+a.out), cmp.Compare(b.undelivered+b.unsettled, a.undelivered+a.unsettled),
		cmp.Compare(b.blocked, a.blocked), cmp.Compare(a.name, b.name))
}

// A topView is the state of --top. To keep polling cheap, it requests only a few attributes of links and addresses.
type topView struct {
	*survey
	clients   map[string]map[string]peer  // by router and connection
	counts    map[string]map[string]int64 // by router and counter: its value at the last sample
	sampledAt map[string]time.Time        // by router: time of the last sample

	addresses, peers []*traffic // as of the last sample
	links            int

	keys  <-chan byte             // nil without a keyboard
	order func(a, b *traffic) int // one of sortKeys, or nil
}

// firstSampleInterval is the time between the first two samples, over which the first rates are measured.
const firstSampleInterval = time.Second

// pauseFactor is the minimum ratio of the pause after a sample to the time that the sample took. It limits the load on a router
// with very many links.
const pauseFactor = 20

// Top shows the addresses and clients with the highest message rates. If s.Every is positive, it refreshes at that interval.
func Top(ctx context.Context, open Open, agent string, opts Options, s Screen) error {
	asked, err := surveyTargets(ctx, open, agent, opts)
	if err != nil {
		return err
	}
	r := &topView{survey: asked, clients: map[string]map[string]peer{}, counts: map[string]map[string]int64{}, sampledAt: map[string]time.Time{}}
	if err := r.sample(); err != nil {
		return err
	}
	if s.Keys != nil && s.Every > 0 && !opts.JSON && !opts.CSV {
		var restore func()
		r.keys, restore = s.Keys()
		defer restore()
	}
	next := time.After(firstSampleInterval)
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case key := <-r.keys:
			if key == 'q' {
				return nil
			}
			r.order = sortKeys[key]
		case <-next:
			start := time.Now()
			if err := r.sample(); err != nil {
				return err
			}
			next = time.After(max(s.Every, pauseFactor*time.Since(start)))
		}
		if err := r.draw(s); err != nil || s.Every <= 0 {
			return err
		}
		if err := s.Flush(); err != nil {
			return err
		}
	}
}

// sortKeys maps a key press to a primary sort order. Any other key restores the order by rate.
var sortKeys = map[byte]func(a, b *traffic) int{
	'u': func(a, b *traffic) int { return cmp.Compare(b.undelivered+b.unsettled, a.undelivered+a.unsettled) },
	'b': func(a, b *traffic) int { return cmp.Compare(b.blocked, a.blocked) },
	'n': func(a, b *traffic) int { return cmp.Compare(a.name, b.name) },
}

const keysHelp = "sort by: r rate  u undel+unsett  b blkd  n name    q quits"

// draw shows the last sample.
func (r *topView) draw(s Screen) error {
	for _, flows := range [][]*traffic{r.addresses, r.peers} {
		slices.SortFunc(flows, compareBusiest)
		if r.order != nil {
			slices.SortStableFunc(flows, r.order)
		}
	}
	if r.opts.JSON {
		return r.writeJSON(s)
	}
	var b strings.Builder
	if s.Terminal && s.Every > 0 {
		b.WriteString(clearScreen)
	}
	r.print(&b, s)
	text := b.String()
	if r.keys != nil {
		text = strings.ReplaceAll(text+keysHelp+"\n", "\n", "\r\n")
	}
	_, err := io.WriteString(s.Out, text)
	return err
}

// sample reads the link counters of all routers and recomputes the rates.
func (r *topView) sample() error {
	addresses, peers := map[string]*traffic{}, map[string]*traffic{}
	r.links = 0
	for _, p := range r.routers {
		if err := r.sampleRouter(p, addresses, peers); err != nil && (len(r.routers) == 1 || isDisconnected(err)) {
			return err
		}
	}
	r.addresses = slices.Collect(maps.Values(addresses))
	r.peers = slices.Collect(maps.Values(peers))
	return nil
}

// sampleRouter adds one router's links to the traffic of their addresses and clients.
func (r *topView) sampleRouter(p *routerView, addresses, peers map[string]*traffic) error {
	links, err := p.queryIfAllowed("router.link", "identity", "linkType", "linkDir", "connectionId", "owningAddr", "deliveryCount",
		"undeliveredCount", "unsettledCount", "zeroCreditSeconds", "internal", "peer")
	if err != nil {
		return err
	}
	counted, err := p.queryClientCounts()
	if err != nil {
		return err
	}
	now := r.opts.Now()
	elapsed := now.Sub(r.sampledAt[p.router]).Seconds()
	before, counts := r.counts[p.router], make(map[string]int64, links.Len())
	r.counts[p.router], r.sampledAt[p.router] = counts, now
	r.links += links.Len()
	rateOf := func(counter string, count int64) float64 {
		counts[counter] = count
		if before == nil || elapsed <= 0 {
			return 0
		}
		return max(float64(count-before[counter])/elapsed, 0) // a new counter starts at 0
	}
	for c := range counted.all() {
		name := parseAddress(c.get("key")).text
		in, out := rateOf("in "+c.text("key"), c.number(client.FromClients)), rateOf("out "+c.text("key"), c.number(client.ToClients))
		if in+out > 0 {
			f := trafficFor(addresses, name, name, "")
			f.in, f.out = f.in+in, f.out+out
		}
	}
	for l := range links.all() {
		if l.text("linkType") != "endpoint" || l.isTrue("internal") {
			continue
		}
		connection := l.text("connectionId")
		who, known := r.clients[p.router][connection]
		if !known {
			r.clients[p.router], err = p.peers()
			if err != nil {
				return err
			}
			if who, known = r.clients[p.router][connection]; !known { // the connection has just closed
				who = peer{}
				r.clients[p.router][connection] = who
			}
		}
		if (r.opts.Self != "" && who.container == r.opts.Self) || (who.router && len(r.routers) > 1) {
			continue // skip this tool, and routers that report their own clients
		}
		if who.host == problem.EmbeddedHost && !who.broker {
			continue // the web console
		}
		perSecond := rateOf(l.text("identity"), l.number("deliveryCount"))
		isCounted := counted.has(client.FromClients) && l.get("peer") == nil // no address counts a routed link
		trafficFor(peers, p.router+" "+connection, r.opts.peerLabel(who.peerIdentity), p.router).addLink(l, perSecond)
		a := parseAddress(l.get("owningAddr"))
		if a == (address{}) && l.text("linkDir") == "in" { // no address counts those of its messages that are relayed, link-routed or replies
			a, isCounted = address{class: "mobile", text: "(named in each message)"}, false
		}
		if a.class == "mobile" {
			if who.broker || (isCounted && !who.router) {
				perSecond = 0 // the address or the clients' links have counted these messages
			}
			trafficFor(addresses, a.text, a.text, "").addLink(l, perSecond)
		}
	}
	return nil
}

// queryClientCounts returns the addresses that clients have used. A router without such counts is asked only once.
func (p *routerView) queryClientCounts() (*rows, error) {
	found, err := p.queryUsed("router.address", []string{"key", client.FromClients, client.ToClients}, client.FromClients, client.ToClients)
	if err == nil && !found.has(client.FromClients) {
		p.lacks = map[string]bool{"router.address": true}
	}
	return found, err
}

// trafficFor returns the entry for key, creating it if necessary.
func trafficFor(flows map[string]*traffic, key, name, router string) *traffic {
	f := flows[key]
	if f == nil {
		f = &traffic{name: name, router: router}
		flows[key] = f
	}
	return f
}

// defaultRows is how many addresses and clients are shown if there is no terminal to fill.
const defaultRows = 10

func (r *topView) print(out io.Writer, s Screen) {
	columns, lines := s.size()
	rows := defaultRows
	if lines > 0 && s.Every > 0 {
		const others = 7 // lines for the headings, the key help and a final empty line
		rows = max((lines-others)/2, 1)
	}
	if r.opts.Limit > 0 {
		rows = r.opts.Limit
	}
	boards := []topTable{{title: "address", entries: r.addresses}, {title: "client", entries: r.peers, showRouter: len(r.routers) > 1}}
	if r.opts.CSV {
		for _, b := range boards {
			b.writeCSV(out, rows)
		}
		return
	}
	var in, left float64
	for _, f := range r.peers {
		in += f.in
		left += f.out
	}
	where := r.routers[0].router
	if len(r.routers) > 1 {
		where = fmt.Sprintf("%d routers", len(r.routers))
	}
	fmt.Fprintf(out, "%s  %s  in %s/s  out %s/s  %s links\n", r.opts.Now().UTC().Format(time.TimeOnly), escapeInvisible(where), formatRate(in), formatRate(left), formatThousands(int64(r.links)))
	for _, b := range boards {
		b.print(out, columns, rows)
	}
}

// A topTable is one of the two tables of --top.
type topTable struct {
	title      string
	entries    []*traffic
	showRouter bool // prefix each name with its router
}

var topHeads = []string{"in/s", "out/s", "undel", "unsett", "send", "recv", "blkd"}

// cells returns the columns that follow the name.
func (f *traffic) cells() []string {
	blocked := "-"
	if f.blocked > 0 {
		blocked = problem.Age(f.blocked)
	}
	return []string{formatRate(f.in), formatRate(f.out), formatThousands(f.undelivered), formatThousands(f.unsettled), strconv.Itoa(f.senders), strconv.Itoa(f.receivers), blocked}
}

func (b *topTable) writeCSV(out io.Writer, rows int) {
	t := table{title: problem.Capitalize(b.title), heads: append([]string{b.title, "router"}, topHeads...)}
	for _, f := range b.entries[:min(rows, len(b.entries))] {
		t.add(append([]string{f.name, f.router}, f.cells()...)...)
	}
	t.writeCSV(out)
}

// print writes the first rows, truncating names so that a line fits into columns; 0 means no limit.
func (b *topTable) print(out io.Writer, columns, rows int) {
	shown := b.entries[:min(rows, len(b.entries))]
	names := make([]string, len(shown))
	cells := make([][]string, len(shown))
	widths := make([]int, len(topHeads))
	for i, head := range topHeads {
		widths[i] = max(len(head), 5)
	}
	longest := len(b.title)
	for i, f := range shown {
		names[i] = escapeInvisible(f.name)
		if b.showRouter {
			names[i] = f.router + ": " + names[i]
		}
		longest = max(longest, utf8.RuneCountInString(names[i]))
		cells[i] = f.cells()
		for j, cell := range cells[i] {
			widths[j] = max(widths[j], len(cell))
		}
	}
	if columns > 0 {
		room := columns
		for _, width := range widths {
			room -= width + 1
		}
		longest = min(longest, max(room, 12))
	}
	line := func(name string, cells []string) {
		var text strings.Builder
		if runes := []rune(name); len(runes) > longest {
			name = string(runes[:longest-1]) + "…"
		}
		text.WriteString(name + strings.Repeat(" ", longest-utf8.RuneCountInString(name)))
		for i, cell := range cells {
			fmt.Fprintf(&text, " %*s", widths[i], cell)
		}
		fmt.Fprintln(out, text.String())
	}
	fmt.Fprintln(out)
	line(b.title, topHeads)
	for i, name := range names {
		line(name, cells[i])
	}
	if len(b.entries) == 0 {
		fmt.Fprintln(out, "none")
	}
	if more := len(b.entries) - len(shown); more > 0 && columns == 0 {
		fmt.Fprintf(out, "and %s more\n", formatThousands(int64(more)))
	}
}

// formatRate formats a rate with one decimal below 10, and as an integer otherwise.
func formatRate(perSecond float64) string {
	if perSecond > 0 && perSecond < 9.95 {
		return strconv.FormatFloat(perSecond, 'f', 1, 64)
	}
	return formatThousands(int64(perSecond + 0.5))
}

func (r *topView) writeJSON(s Screen) error {
	list := func(flows []*traffic, router bool) []any {
		all := []any{}
		if r.opts.Limit > 0 {
			flows = flows[:min(r.opts.Limit, len(flows))]
		}
		for _, f := range flows {
			m := client.Map{
				{Key: "name", Value: f.name}, {Key: "in", Value: f.in}, {Key: "out", Value: f.out},
				{Key: "undeliveredCount", Value: f.undelivered}, {Key: "unsettledCount", Value: f.unsettled},
				{Key: "senders", Value: int64(f.senders)}, {Key: "receivers", Value: int64(f.receivers)}, {Key: "zeroCreditSeconds", Value: f.blocked},
			}
			if router {
				m = append(m, client.Entry{Key: "router", Value: f.router})
			}
			all = append(all, m)
		}
		return all
	}
	return writeDocument(s.Out, s.Every > 0, "top", r.opts, client.Map{{Key: "addresses", Value: list(r.addresses, false)}, {Key: "clients", Value: list(r.peers, true)}})
}
