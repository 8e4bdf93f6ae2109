package report

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"qdrouter/management/client"
)

// An event is one line of --events.
type event struct {
	router string
	time   time.Time
	what   string
	text   string
	object client.Map // all attributes, for the JSON document
}

// An eventFeed polls routers for events, and remembers its position in each router's history.
type eventFeed struct {
	*survey
	events    []event           // events since the previous poll, oldest first
	forgotten int64             // number of events that the routers have discarded
	fromLog   []string          // routers without events, whose log is shown instead
	lastEvent map[string]int64  // by router: the id of the newest event seen
	lastLine  map[string]string // by router in fromLog: the newest log line seen
	day       string            // date of the last line printed
}

// surveyTargets returns a survey of the whole network with --all-routers, and otherwise of one router.
func surveyTargets(ctx context.Context, open Open, agent string, opts Options) (*survey, error) {
	if opts.AllRouters {
		return newSurvey(ctx, open, agent, opts)
	}
	return surveyOne(ctx, open, agent, opts)
}

// Events shows recent events, oldest first. If s.Every is positive, it keeps polling at that interval and appends new events.
func Events(ctx context.Context, open Open, agent string, opts Options, s Screen) error {
	asked, err := surveyTargets(ctx, open, agent, opts)
	if err != nil {
		return err
	}
	c := &eventFeed{survey: asked, lastEvent: map[string]int64{}, lastLine: map[string]string{}, day: opts.Now().UTC().Format(time.DateOnly)}
	for first := true; ; first = false {
		if err := c.poll(); err != nil {
			return err
		}
		switch {
		case opts.JSON:
			err = c.writeJSON(s)
		case opts.CSV:
			c.writeCSV(s.Out)
		default:
			c.print(s, first)
		}
		if err != nil || s.Every <= 0 {
			return err
		}
		if err := s.Flush(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(s.Every):
		}
	}
}

// poll fetches the new events of all routers.
func (c *eventFeed) poll() error {
	c.events, c.fromLog, c.forgotten = nil, nil, 0
	for _, p := range c.routers {
		if err := c.pollRouter(p); err != nil && (len(c.routers) == 1 || isDisconnected(err)) {
			return err
		}
	}
	slices.SortStableFunc(c.events, func(a, b event) int { return a.time.Compare(b.time) })
	if n := c.opts.Limit; n > 0 && len(c.events) > n {
		c.events = c.events[len(c.events)-n:]
	}
	return nil
}

// isDisconnected reports whether the tool has lost its own connection, so that no router can answer any more.
func isDisconnected(err error) bool {
	class := client.Class(err)
	return class == "ConnectionClosed" || class == "ConnectionException"
}

func (c *eventFeed) pollRouter(p *routerView) error {
	own, err := p.query("router", []string{"eventsForgotten"}, 0)
	if err != nil {
		return err
	}
	if !own.has("eventsForgotten") {
		c.fromLog = append(c.fromLog, p.router)
		return c.addLogLines(p)
	}
	c.forgotten += own.first().number("eventsForgotten")
	events, err := p.query("event", nil, 0)
	if err == nil {
		c.addEvents(events, p.router)
	}
	return err
}

// addEvents records the events of a router that are new, except those caused by this tool's own connection.
func (c *eventFeed) addEvents(events *rows, router string) {
	last := c.lastEvent[router]
	for e := range events.all() {
		id, _ := strconv.ParseInt(e.text("identity"), 10, 64)
		if id <= last {
			continue
		}
		c.lastEvent[router] = id
		if c.opts.Self != "" && e.text("container") == c.opts.Self {
			continue
		}
		at, _ := time.Parse(time.RFC3339, e.text("time"))
		c.events = append(c.events, event{router, at, e.text("what"), c.eventText(e), e.jsonObject()})
	}
}

// eventText describes an event: the peer, the address and the reason.
func (c *eventFeed) eventText(e row) string {
	var parts []string
	who := peerIdentity{e.text("host"), e.text("container"), e.text("user")}
	if who != (peerIdentity{}) {
		parts = append(parts, c.opts.peerLabel(who))
	}
	a := e.text("address")
	does := map[string]string{"in": "sending to ", "out": "receiving from "}[e.text("linkDir")]
	if a == "" { // not a link, or an anonymous link
		does, _, _ = strings.Cut(does, " ")
	}
	if does+a != "" {
		parts = append(parts, does+a)
	}
	text := strings.Join(parts, " ")
	if text == "" {
		text = e.text("where")
	}
	if why := e.text("reason"); why != "" {
		text = strings.TrimPrefix(text+": "+why, ": ")
	}
	if n := e.number("count"); n > 1 {
		text += fmt.Sprintf(" (%d times)", n)
	}
	return text
}

// collapseRepeats merges consecutive lines that differ only in their time and connection number.
func collapseRepeats(lines []event) (some []event) {
	without := func(h event) string {
		if _, rest, ok := strings.Cut(h.text, "] "); ok && strings.HasPrefix(h.text, "[C") {
			return h.what + rest
		}
		return h.what + h.text
	}
	for i := 0; i < len(lines); {
		first := i
		for i++; i < len(lines) && without(lines[i]) == without(lines[first]); i++ {
		}
		last := lines[i-1]
		if n := i - first; n > 1 {
			last.text += fmt.Sprintf(" (%d times)", n)
		}
		some = append(some, last)
	}
	return some
}

func (c *eventFeed) print(s Screen, first bool) {
	several := len(c.routers) > 1
	if first {
		(&routerView{opts: c.opts, out: s.Out}).printDate()
		if !several {
			fmt.Fprintln(s.Out, escapeInvisible(c.routers[0].router))
		}
		fmt.Fprintln(s.Out, "\nEvents")
	}
	names := 0
	for _, p := range c.routers {
		names = max(names, utf8.RuneCountInString(p.router))
	}
	for _, h := range c.events {
		at := h.time.UTC()
		if day := at.Format(time.DateOnly); day != c.day {
			fmt.Fprintln(s.Out, day)
			c.day = day
		}
		head := "  " + at.Format(time.TimeOnly) + "  "
		if several {
			head += fmt.Sprintf("%-*s  ", names, escapeInvisible(h.router))
		}
		printHanging(s, head+fmt.Sprintf("%-18s  ", h.what), escapeInvisible(h.text))
	}
	if !first {
		return
	}
	if len(c.events) == 0 {
		fmt.Fprintln(s.Out, "  none yet")
	}
	var notes []string
	if c.forgotten > 0 {
		notes = append(notes, fmt.Sprintf("%d older events were discarded.", c.forgotten))
	}
	for _, id := range c.fromLog {
		notes = append(notes, fmt.Sprintf("Router %s runs Qpid Dispatch, which has no events: its latest log lines are shown instead.", id))
	}
	for _, r := range c.unreachable {
		notes = append(notes, fmt.Sprintf("Router %s was not queried: %s.", r.id, r.reason))
	}
	for i, note := range notes {
		if i == 0 {
			fmt.Fprintln(s.Out)
		}
		printHanging(s, "", escapeInvisible(note))
	}
}

// printHanging prints head followed by text. On a terminal, it wraps text with a hanging indent.
func printHanging(s Screen, head, text string) {
	const narrowest = 24 // do not wrap into fewer columns than this
	indent := utf8.RuneCountInString(head)
	columns, _ := s.size()
	room := columns - indent
	if room < narrowest || strings.Contains(text, "run: qd") { // a line break would change a suggested command
		fmt.Fprintln(s.Out, head+text)
		return
	}
	for utf8.RuneCountInString(text) > room {
		runes := []rune(text)
		cut := room
		for i := room; i > room/2; i-- {
			if runes[i] == ' ' {
				cut = i
				break
			}
		}
		fmt.Fprintln(s.Out, head+string(runes[:cut]))
		head, text = strings.Repeat(" ", indent), strings.TrimLeft(string(runes[cut:]), " ")
	}
	fmt.Fprintln(s.Out, head+text)
}

func (c *eventFeed) writeCSV(out io.Writer) {
	t := table{title: "Events", heads: []string{"time", "router", "what", "details"}}
	for _, h := range c.events {
		t.add(h.time.UTC().Format(time.RFC3339), h.router, h.what, h.text)
	}
	if len(t.rows) > 0 {
		t.writeCSV(out)
	}
}

// writeJSON writes the events of one poll as a JSON document.
func (c *eventFeed) writeJSON(s Screen) error {
	events, unasked := []any{}, []any{}
	for _, h := range c.events {
		events = append(events, append(client.Map{{Key: "router", Value: h.router}}, h.object...))
	}
	for _, r := range c.unreachable {
		unasked = append(unasked, fmt.Sprintf("router %s was not queried: %s", r.id, r.reason))
	}
	return writeDocument(s.Out, s.Every > 0, "events", c.opts, client.Map{
		{Key: "events", Value: events}, {Key: "forgotten", Value: c.forgotten}, {Key: "fromLog", Value: textList(c.fromLog)}, {Key: "notKnown", Value: unasked},
	})
}
