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
	Key = report.Key
	// Open returns the management agent at an address.
	Open = report.Open
	// Options control how a report is shown.
	Options = report.Options
	// A Report is one of the displays of qdstat.
	Report = report.Report
	// A Screen is the output of a report that refreshes.
	Screen = report.Screen
	// A Sender sends one test message to an address and returns its outcome.
	Sender = report.Sender
)

// Reports lists the reports in the order of the help text; the first is the default.
var Reports = report.Reports

// Doctor runs the health checks of --doctor on the whole network, and reports whether all passed.
func Doctor(ctx context.Context, open Open, agent string, opts Options, out io.Writer) (healthy bool, err error) {
	return report.Doctor(ctx, open, agent, opts, out)
}

// Events shows recent events, oldest first.
func Events(ctx context.Context, open Open, agent string, opts Options, s Screen) error {
	return report.Events(ctx, open, agent, opts, s)
}

// Top shows the addresses and clients with the highest message rates.
func Top(ctx context.Context, open Open, agent string, opts Options, s Screen) error {
	return report.Top(ctx, open, agent, opts, s)
}

// Trace shows the routes from a router to the receivers of an address.
func Trace(ctx context.Context, open Open, agent, address string, opts Options, send Sender, out io.Writer) error {
	return report.Trace(ctx, open, agent, address, opts, send, out)
}

// Why explains why messages for an address are not delivered.
func Why(ctx context.Context, open Open, agent, address string, opts Options, out io.Writer) error {
	return report.Why(ctx, open, agent, address, opts, out)
}
