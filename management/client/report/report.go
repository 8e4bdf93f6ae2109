// Package report produces the reports of qdstat. It forwards to
// qdrouter/internal/tools/report, so that existing importers keep compiling.
package report

import (
	"context"
	"io"

	"qdrouter/internal/tools/report"
)

type (
	// A Key is one per-router key of the JSON document.
	Key report.Key
	// Open returns the management agent at an address.
	Open report.Open
	// Options control how a report is shown.
	Options report.Options
	// A Report is one of the displays of qdstat.
	Report report.Report
	// A Screen is the output of a report that refreshes.
	Screen report.Screen
	// A Sender sends one test message to an address and returns its outcome.
	Sender report.Sender
)

// Reports lists the reports in the order of the help text; the first is the default.
var Reports = func() (all []Report) {
	for _, r := range report.Reports {
		all = append(all, Report(r))
	}
	return all
}()

// Keys returns the per-router keys of the report's JSON document, other than "id".
func (r Report) Keys() (keys []Key) {
	for _, k := range report.Report(r).Keys() {
		keys = append(keys, Key(k))
	}
	return keys
}

// Run writes the report about the router whose agent is at address.
func (r Report) Run(ctx context.Context, open Open, address string, opts Options, out io.Writer) error {
	return report.Report(r).Run(ctx, report.Open(open), address, report.Options(opts), out)
}

// Watch redraws the report, with rates, until ctx ends or a draw fails.
func (r Report) Watch(ctx context.Context, open Open, address string, opts Options, s Screen) error {
	return report.Report(r).Watch(ctx, report.Open(open), address, report.Options(opts), report.Screen(s))
}

// Doctor runs the health checks of --doctor on the whole network, and reports whether all passed.
func Doctor(ctx context.Context, open Open, agent string, opts Options, out io.Writer) (healthy bool, err error) {
	return report.Doctor(ctx, report.Open(open), agent, report.Options(opts), out)
}

// Events shows recent events, oldest first.
func Events(ctx context.Context, open Open, agent string, opts Options, s Screen) error {
	return report.Events(ctx, report.Open(open), agent, report.Options(opts), report.Screen(s))
}

// Top shows the addresses and clients with the highest message rates.
func Top(ctx context.Context, open Open, agent string, opts Options, s Screen) error {
	return report.Top(ctx, report.Open(open), agent, report.Options(opts), report.Screen(s))
}

// Trace shows the routes from a router to the receivers of an address.
func Trace(ctx context.Context, open Open, agent, address string, opts Options, send Sender, out io.Writer) error {
	return report.Trace(ctx, report.Open(open), agent, address, report.Options(opts), report.Sender(send), out)
}

// Why explains why messages for an address are not delivered.
func Why(ctx context.Context, open Open, agent, address string, opts Options, out io.Writer) error {
	return report.Why(ctx, report.Open(open), agent, address, report.Options(opts), out)
}
