package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"time"

	"qdrouter/internal/base/safetext"
	"qdrouter/tools/cli"
	"qdrouter/tools/load"
)

// A report is the result of a run, with the keys of --json.
type report struct {
	Status    string `json:"status"` // complete, interrupted or failed
	Error     string `json:"error,omitempty"`
	Address   string `json:"address"`
	Size      int    `json:"size"`
	Senders   int    `json:"senders"`
	Receivers int    `json:"receivers"`

	Seconds           float64   `json:"seconds"`
	MessagesPerSecond float64   `json:"messagesPerSecond"`
	BytesPerSecond    float64   `json:"bytesPerSecond"`
	Latency           latencies `json:"latencyMicroseconds"`

	Sent      int64  `json:"sent"`
	Unsent    int64  `json:"unsent"` // messages that were due at --rate, and were never sent
	Accepted  int64  `json:"accepted"`
	Rejected  int64  `json:"rejected"`
	Released  int64  `json:"released"`
	Modified  int64  `json:"modified"`
	Unsettled int64  `json:"unsettled"`
	Rejection string `json:"rejection,omitempty"`

	Received int64 `json:"received"`
	Lost     int64 `json:"lost"`
	InFlight int64 `json:"inFlight"` // messages that have not arrived, but are not known to be lost
	Repeated int64 `json:"repeated"`
	Foreign  int64 `json:"foreign"`

	config load.Config
}

type latencies struct {
	P50  float64 `json:"p50"`
	P90  float64 `json:"p90"`
	P99  float64 `json:"p99"`
	P999 float64 `json:"p999"`
	Max  float64 `json:"max"`
}

// newReport returns the report of a run that has ended with an error, or with nil.
func newReport(c load.Config, r load.Result, ended error) *report {
	micros := func(d time.Duration) float64 { return float64(d/100) / 10 }
	l := r.Latency
	p := &report{
		Status: "complete", Address: c.Address, Size: c.Size, Senders: c.Senders, Receivers: c.Receivers, Seconds: r.Elapsed.Seconds(),
		Latency: latencies{micros(l.P50), micros(l.P90), micros(l.P99), micros(l.P999), micros(l.Max)},
		Sent:    r.Sent, Unsent: r.Unsent, Accepted: r.Accepted, Rejected: r.Rejected, Released: r.Released, Modified: r.Modified, Unsettled: r.Unsettled, Rejection: safetext.Redact(r.Rejection),
		Received: r.Received, InFlight: r.Missing, Repeated: r.Repeated, Foreign: r.Foreign, config: c,
	}
	// A router that hangs, or still owes outcomes, may yet deliver the missing messages.
	if errors.Is(ended, load.ErrStalled) && r.Answered && r.Unsettled == 0 {
		p.Lost, p.InFlight = r.Missing, 0
	}
	switch {
	case errors.Is(ended, context.Canceled):
		p.Status = "interrupted"
	case ended != nil:
		p.Status, p.Error = "failed", safetext.Redact(ended.Error())
	case r.Refused() > 0:
		p.Status, p.Error = "failed", "not every message was accepted"
	case r.Repeated > 0:
		p.Status, p.Error = "failed", "messages were repeated"
		if c.Receivers > 1 && !c.Fanout && !c.Request && !c.Stores.AtReceivers.Load() {
			p.Error += "; if the address is multicast, add --fanout"
		}
	case r.Unsent > 0:
		p.Status, p.Error = "failed", "the senders were blocked, or too slow for --rate"
	}
	delivered := r.Received
	if c.Receivers == 0 {
		delivered = r.Accepted
	}
	if p.Seconds > 0 {
		rate := float64(delivered) / p.Seconds
		p.MessagesPerSecond, p.BytesPerSecond = math.Round(rate*1000)/1000, math.Round(rate*float64(c.Size))
	}
	return p
}

// exit returns the error that selects the exit status.
func (p *report) exit() error {
	switch {
	case p.Lost > 0:
		return cli.ErrDataLost
	case p.Status != "complete":
		return cli.ErrFound
	}
	return nil
}

func (p *report) writeJSON(out io.Writer) error {
	encoder := json.NewEncoder(out)
	encoder.SetIndent("", "  ")
	return encoder.Encode(p)
}

func (p *report) writeText(out io.Writer) error {
	var b strings.Builder
	row := func(title, format string, args ...any) {
		fmt.Fprintf(&b, "%-10s%s\n", title, safetext.Escape(fmt.Sprintf(format, args...))) // a peer's text must not add rows
	}
	unit, until := "messages", "arrival"
	if p.config.Request {
		unit, until = "replies", "reply"
	} else if p.Receivers == 0 {
		until = "outcome"
	}
	row("Address", "%s", p.Address)
	row("Sent", "%d in %.2f s, with %d bytes each", p.Sent, p.Seconds, p.Size)
	if p.Unsent > 0 {
		row("Unsent", "%d were due, but were never sent", p.Unsent)
	}
	asked := ""
	if p.config.Rate > 0 {
		asked = fmt.Sprintf(" (--rate %s)", formatRate(p.config.Rate))
	}
	row("Rate", "%s %s/s%s, %.2f MB/s", formatRate(p.MessagesPerSecond), unit, asked, p.BytesPerSecond/1e6)
	if l := p.Latency; l.Max > 0 {
		row("Latency", "p50 %.3f, p90 %.3f, p99 %.3f, p99.9 %.3f, max %.3f ms until the %s", l.P50/1e3, l.P90/1e3, l.P99/1e3, l.P999/1e3, l.Max/1e3, until)
	}
	if !p.config.Presettled {
		row("Outcomes", "%d accepted, %d rejected, %d released, %d modified, %d unsettled", p.Accepted, p.Rejected, p.Released, p.Modified, p.Unsettled)
	}
	if p.Rejection != "" {
		row("Rejection", "%s", p.Rejection)
	}
	if p.Receivers > 0 {
		row("Arrivals", "%d received, %d lost, %d repeated", p.Received, p.Lost, p.Repeated)
	}
	if p.InFlight > 0 {
		row("In flight", "%d had not arrived when the run was cut short", p.InFlight)
	}
	if p.Foreign > 0 {
		row("Foreign", "%d from other applications", p.Foreign)
	}
	row("Status", "%s", strings.TrimSuffix(p.Status+": "+p.Error, ": "))
	_, err := io.WriteString(out, b.String())
	return err
}

// formatRate returns a rate with at least three significant digits.
func formatRate(rate float64) string {
	if rate >= 100 {
		return fmt.Sprintf("%.0f", rate)
	}
	return fmt.Sprintf("%.3g", rate)
}

// escape returns the text of an error, safe for a terminal.
func escape(err error) string { return safetext.EscapeLines(safetext.Redact(err.Error())) }

// A progressLine shows the counts of a run in one line of a terminal.
type progressLine struct {
	out   io.Writer
	width int           // the length of the longest text so far
	sent  int64         // the number of sent messages at the previous update
	at    time.Duration // the time of the previous update
}

func (l *progressLine) update(c load.Counts, at time.Duration) {
	rate := float64(c.Sent-l.sent) / (at - l.at).Seconds()
	text := fmt.Sprintf("%.0f s: %d sent (%s/s), %d received, %d refused", at.Seconds(), c.Sent, formatRate(rate), c.Received, c.Refused())
	l.sent, l.at, l.width = c.Sent, at, max(l.width, len(text))
	fmt.Fprintf(l.out, "\r%-*s", l.width, text)
}

func (l *progressLine) erase() {
	if l.width > 0 {
		fmt.Fprintf(l.out, "\r%*s\r", l.width+len("^C"), "")
	}
}
