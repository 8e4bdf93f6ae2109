package report

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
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
	f, coverage, err := feed.Open(ctx, &tapNetwork{open: open, search: open.reusing(), agent: agent, opts: opts}, req.Selection)
	if err != nil {
		return err
	}
	defer f.Close()
	noteUntapped(req.Notes, feed.Coverage{}, coverage)
	if len(coverage.Tapped) == 0 {
		return errors.New("no router can be tapped")
	}
	fmt.Fprintln(req.Notes, coverageText(req.Address, coverage), "A line appears when its message is settled.")
	ticker := time.NewTicker(f.Interval())
	defer ticker.Stop()
	for printed, isBlind := 0, false; ; {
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
		if err := disconnection(u); err != nil && ctx.Err() == nil {
			return err
		}
		if u.Err != nil && !isBlind && ctx.Err() == nil {
			fmt.Fprintln(req.Notes, escapeInvisible(fmt.Sprintf("The routers cannot be listed now, so none that joins or returns is tapped: %v.", u.Err)))
		}
		isBlind = u.Err != nil
		for _, g := range u.Gaps {
			fmt.Fprintln(req.Notes, escapeInvisible(g.String()))
		}
		if u.Coverage != nil {
			noteUntapped(req.Notes, coverage, *u.Coverage)
			if !slices.Equal(coverage.Tapped, u.Coverage.Tapped) {
				fmt.Fprintln(req.Notes, coverageText(req.Address, *u.Coverage))
			}
			coverage = *u.Coverage
		}
		if ctx.Err() != nil || (req.Count > 0 && printed == req.Count) {
			return nil
		}
	}
}

// disconnection returns the error in an update that shows that the tool's own connection has ended, or nil.
func disconnection(u feed.Update) error {
	failures := []error{u.Err}
	if u.Coverage != nil {
		failures = slices.AppendSeq(failures, maps.Values(u.Coverage.Untapped))
	}
	for _, err := range failures {
		if err != nil && isDisconnected(err) {
			return err
		}
	}
	return nil
}

// noteUntapped names the routers that are not tapped now, unless that was so before.
func noteUntapped(notes io.Writer, before, now feed.Coverage) {
	for _, id := range slices.Sorted(maps.Keys(now.Untapped)) {
		if before.Untapped[id] == nil {
			fmt.Fprintln(notes, escapeInvisible(fmt.Sprintf("Router %s is not tapped: %v.", id, now.Untapped[id])))
		}
	}
}

func coverageText(address string, c feed.Coverage) string {
	return fmt.Sprintf("Tapping %s at %d of %d routers.", tapWord(address), len(c.Tapped), len(c.Tapped)+len(c.Untapped))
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
	ttl := ""
	if l.TTL != nil {
		ttl = fmt.Sprint(*l.TTL, "ms")
	}
	for _, field := range [][2]string{{"error", l.Error}, {"durable", yesOrNo(l.Durable)}, {"ttl", ttl}, {"group", l.Group}, {"subject", l.Subject}} {
		if field[1] != "" {
			text += "  " + field[0] + "=" + tapWord(field[1])
		}
	}
	if l.Properties != "" {
		text += "  properties=" + escapeInvisible(l.Properties)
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
