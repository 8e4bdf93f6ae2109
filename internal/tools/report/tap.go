package report

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
	"unicode"

	"qdrouter/internal/base/safetext"
	"qdrouter/internal/tap"
	"qdrouter/internal/tap/feed"
	"qdrouter/management/client"
)

// A TapRequest says what [Tap] shows, and where.
type TapRequest struct {
	tap.Selection
	Count int       // the number of lines after which Tap returns; 0 = no limit
	Notes io.Writer // gets what is tapped, and why lines are missing
}

// Tap prints a line for each delivery of an address in the whole network, until ctx ends or it has
// printed req.Count lines (MG 4.15). It fails if no router can be tapped.
func Tap(ctx context.Context, open Open, agent string, req TapRequest, opts Options, s Screen) error {
	f, err := openFeed(ctx, open, agent, req, opts)
	if err != nil {
		return err
	}
	defer f.Close()
	ticker := time.NewTicker(f.Interval())
	defer ticker.Stop()
	for printed := 0; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		u := f.Next()
		for _, l := range u.Lines {
			if opts.JSON {
				fmt.Fprintf(s.Out, "%s\n", client.AppendJSON(nil, tapObject(&l), client.OneLine))
			} else {
				fmt.Fprintln(s.Out, opts.tapText(&l, req.Bodies))
			}
			if printed++; printed == req.Count {
				break
			}
		}
		if err := s.Flush(); err != nil {
			return err
		}
		for _, g := range u.Gaps {
			if g.Err != nil && isDisconnected(g.Err) {
				return g.Err
			}
			fmt.Fprintln(req.Notes, escapeInvisible(gapText(g)))
		}
		if req.Count > 0 && printed == req.Count {
			return nil
		}
	}
}

// openFeed taps the routers of the network, and names those that it cannot tap.
func openFeed(ctx context.Context, open Open, agent string, req TapRequest, opts Options) (*feed.Feed, error) {
	network, err := newSurvey(ctx, open, agent, opts)
	if err != nil {
		return nil, err
	}
	var routers []feed.Router
	for _, p := range network.routers {
		routers = append(routers, feed.Router{ID: p.router, Agent: p.agent})
	}
	f, refusals := feed.Open(ctx, routers, req.Selection)
	missing := network.unreachable
	for i, err := range refusals {
		if err != nil {
			missing = append(missing, unreachableRouter{id: routers[i].ID, reason: err.Error()})
		}
	}
	for _, r := range missing {
		fmt.Fprintln(req.Notes, escapeInvisible(fmt.Sprintf("Router %s is not tapped: %s.", r.id, r.reason)))
	}
	if f.Tapped() == 0 {
		f.Close()
		return nil, errors.New("no router can be tapped")
	}
	fmt.Fprintf(req.Notes, "Tapping %s at %d of %d routers. A line appears when its message is settled.\n", tapWord(req.Address), f.Tapped(), f.Tapped()+len(missing))
	return f, nil
}

func gapText(g feed.Gap) string {
	switch {
	case g.Router == "":
		return fmt.Sprintf("Skipped %d lines: %s.", g.Skipped, g.Reason)
	case g.Skipped > 0:
		return fmt.Sprintf("Router %s has skipped %d lines: %s.", g.Router, g.Skipped, g.Reason)
	}
	return fmt.Sprintf("Lines of router %s are missing: %s.", g.Router, g.Reason)
}

// tapWord returns a client's text as one word of a line: quoted if it could be mistaken for several,
// and "-" if it is empty.
func tapWord(text string) string {
	isSpecial := func(r rune) bool { return unicode.IsSpace(r) || r == '"' || r == ',' || safetext.Invisible(r) }
	switch {
	case text == "":
		return "-"
	case text == "-" || strings.ContainsFunc(text, isSpecial):
		return escapeInvisible(strconv.Quote(text))
	}
	return text
}

// tapText formats a line for people.
func (o Options) tapText(l *tap.Line, withBody bool) string {
	sender, consumers := "-", make([]string, 0, len(l.Consumers))
	if l.Sender != nil {
		sender = o.tapClient(*l.Sender)
	}
	for _, c := range l.Consumers {
		consumers = append(consumers, o.tapClient(c))
	}
	if l.ToQueue {
		consumers = append(consumers, "(queue)")
	} else {
		for _, id := range l.Onward {
			consumers = append(consumers, "(via:"+tapWord(id)+")")
		}
	}
	if more := l.Copies - len(consumers); more > 0 && len(l.Consumers) == tap.MaxConsumers {
		consumers = append(consumers, fmt.Sprintf("(+%d)", more))
	}
	if len(consumers) == 0 {
		consumers = append(consumers, "(none)")
	}
	text := fmt.Sprintf("%s  %-7s  %s  from=%s  to=%s  id=%s  correlation-id=%s  reply-to=%s  %s  %.1fms", l.Time.UTC().Format("15:04:05.000"), tapKind(l),
		tapWord(l.Address), sender, strings.Join(consumers, ","), tapWord(l.MessageID), tapWord(l.CorrelationID), tapWord(l.ReplyTo), tapWord(l.Outcome), l.Took.Seconds()*1000)
	for _, field := range [][2]string{{"error", l.Error}, {"subject", l.Subject}} {
		if field[1] != "" {
			text += "  " + field[0] + "=" + tapWord(field[1])
		}
	}
	if withBody {
		text += "  body=" + tapWord(l.Body)
	}
	return text
}

// tapKind says in one word which step of a message's way a line describes.
func tapKind(l *tap.Line) string {
	switch {
	case l.IsReply:
		return "reply"
	case l.ToQueue:
		return "enqueue"
	case l.FromQueue:
		return "dequeue"
	}
	return "message"
}

// tapClient formats a client as USER:CONTAINER@ROUTER. The user is left out if it is anonymous, and
// --verbose adds the host.
func (o Options) tapClient(c tap.Client) string {
	text := abbreviate(c.Container)
	if o.Verbose {
		text = c.Container + "/" + c.Host
	}
	if c.User != "" && c.User != "anonymous" {
		text = c.User + ":" + text
	}
	return tapWord(text + "@" + c.Router)
}

// tapObject returns a line as the JSON object of --json, whose keys are a stable interface.
func tapObject(l *tap.Line) client.Map {
	orNull := func(text string) any {
		if text == "" {
			return nil
		}
		return text
	}
	object := func(c tap.Client) client.Map {
		return client.Map{{Key: "router", Value: c.Router}, {Key: "container", Value: c.Container}, {Key: "user", Value: orNull(c.User)}, {Key: "host", Value: orNull(c.Host)}}
	}
	var sender any
	if l.Sender != nil {
		sender = object(*l.Sender)
	}
	consumers, via := []any{}, []any{}
	for _, c := range l.Consumers {
		consumers = append(consumers, object(c))
	}
	for _, id := range l.Onward {
		via = append(via, id)
	}
	return client.Map{
		{Key: "time", Value: l.Time.UTC().Format("2006-01-02T15:04:05.000Z")}, {Key: "kind", Value: tapKind(l)}, {Key: "address", Value: l.Address},
		{Key: "sender", Value: sender}, {Key: "consumers", Value: consumers}, {Key: "via", Value: via},
		{Key: "messageId", Value: orNull(l.MessageID)}, {Key: "correlationId", Value: orNull(l.CorrelationID)},
		{Key: "replyTo", Value: orNull(l.ReplyTo)}, {Key: "subject", Value: orNull(l.Subject)},
		{Key: "outcome", Value: l.Outcome}, {Key: "error", Value: orNull(l.Error)},
		{Key: "tookMicroseconds", Value: l.Took.Microseconds()}, {Key: "body", Value: orNull(l.Body)},
	}
}
