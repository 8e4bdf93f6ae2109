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
	"qdrouter/management/client"
	"qdrouter/management/client/feed"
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
		next := f.Next
		select {
		case <-ctx.Done():
			next = f.Rest
		case <-ticker.C:
		}
		u := next()
		for _, l := range u.Lines {
			if opts.JSON {
				fmt.Fprintf(s.Out, "%s\n", client.AppendJSON(nil, feed.Object(&l), client.OneLine))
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
			fmt.Fprintln(req.Notes, escapeInvisible(g.String()))
		}
		if ctx.Err() != nil || (req.Count > 0 && printed == req.Count) {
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
	restricted := map[string]bool{}
	for _, p := range network.routers {
		for _, id := range p.restrictedEdges {
			restricted[id] = id != network.first.router
		}
	}
	var routers []feed.Router
	missing := network.unreachable
	for _, p := range network.routers {
		if p.edge && restricted[p.router] {
			missing = append(missing, unreachableRouter{id: p.router, reason: feed.ErrRestricted.Error()})
		} else {
			routers = append(routers, feed.Router{ID: p.router, Agent: p.agent})
		}
	}
	f, refusals := feed.Open(ctx, routers, req.Selection)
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
	if len(consumers) == 0 && l.InTransaction && l.Outcome == "accepted" {
		consumers = append(consumers, "(commit)")
	} else if len(consumers) == 0 {
		consumers = append(consumers, "(none)")
	}
	text := fmt.Sprintf("%s  %-7s  %s  from=%s  to=%s  id=%s  correlation-id=%s  reply-to=%s  %s  %.1fms", l.Time.UTC().Format("15:04:05.000"), feed.Kind(l),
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
