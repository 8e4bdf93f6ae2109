package tool

import (
	"context"
	"errors"
	"time"

	"qdrouter/amqp"
	"qdrouter/management/client"
	"qdrouter/tools/cli"
	"qdrouter/tools/report"
)

// defaultTopInterval is the refresh interval of --top on a terminal.
const defaultTopInterval = 2 * time.Second

// Qdstat returns the command that shows the status of a router, or of every router of a network (MG 13).
func Qdstat(version string) *cli.Command {
	var connection cli.Connection
	options := report.Options{Now: time.Now, Concurrent: true}

	common := cli.NewFlags()
	verbose := common.CountP("verbose", "v", "show more columns")

	display := cli.NewFlags()
	chosen := make([]*bool, len(report.Reports))
	for i, r := range report.Reports {
		chosen[i] = display.BoolP(r.Name, r.Short, false, r.Usage)
		if r.Added {
			cli.MarkAdded(display, r.Name)
		}
	}

	why := display.String("why", "", "explain why messages for `ADDRESS` are not delivered; queries all routers")
	doctor := display.Bool("doctor", false, "run health checks on the whole network; the exit status is 1 if one fails")
	events := display.Bool("events", false, "show recent events: connections, refusals, failures and configuration changes")
	top := display.Bool("top", false, "show the busiest addresses and clients; on a terminal, refresh until interrupted")
	trace := display.String("trace", "", "show the routes and round-trip times to the receivers of `ADDRESS`; see --send")
	rollout := display.Bool("rollout", false, "show which serial of the shared file each router has, and its error; includes edge routers")
	tapped := display.String("tap", "", "show each delivery of `ADDRESS` as it happens, at all routers, until interrupted")
	cli.MarkAdded(display, "why", "doctor", "events", "top", "trace", "rollout", "tap")
	tapping := newTapOptions()

	target := cli.NewFlags()
	target.BoolVar(&options.AllRouters, "all-routers", false, "show every interior router, one after the other; --events and --top include edge routers too")
	connection.TargetFlags(target)

	output := cli.NewFlags()
	var limit cli.Number
	output.Var(&limit, "limit", "request at most `LIMIT` rows (0 or absent: all)")
	output.BoolVar(&options.CSV, "csv", false, "print tables as comma-separated values")

	output.BoolVar(&options.JSON, "json", false, "print one JSON document, with every attribute, instead of tables")
	var watch cli.Seconds
	output.Var(&watch, "watch", "refresh the report every `SECONDS` seconds, with rates, until interrupted")
	send := output.Bool("send", false, "with --trace: send one test message to the address; it is delivered like any other")
	cli.MarkAdded(output, "json", "watch", "send")

	var gate gateOptions
	waiting := cli.NewFlags()
	serial := waiting.Int64("wait", 0, "wait until every hub and connected router has applied `SERIAL` or a later one; the exit status is 1 otherwise")
	cli.MarkAdded(waiting, "wait")
	gate.addTo(waiting)

	return &cli.Command{
		Name:      "qdstat",
		Version:   version,
		Values:    connection.Values(),
		RawOutput: true,
		Groups: []cli.Group{
			{Flags: common},
			{Title: "Display", Intro: "Choose what to show.", Exclusive: true, Flags: display},
			{Title: "Target", Intro: "Choose the router to query. The default is the connected router.", Exclusive: true, Flags: target},
			{Flags: output},
			{Title: "Tap Options", Intro: "With --tap. --json prints one object for each line.", Flags: tapping.flags},
			{Title: "Rollout Options", Intro: "With --rollout.", Flags: waiting},
			{Title: "Connection Options", Intro: cli.ConnectionHelp, Flags: connection.Flags()},
		},
		Run: func(ctx context.Context, _ []string, s cli.Streams) error {
			connection.Warnings = s.Err
			switch {
			case options.JSON && options.CSV:
				return cli.UsageError("argument --json: not allowed with argument --csv")
			case output.Changed("watch") && watch.Duration() <= 0:
				return cli.UsageError("argument --watch: must be more than 0 seconds")
			case output.Changed("watch") && (*doctor || display.Changed("why") || display.Changed("trace")):
				return cli.UsageError("argument --watch: not allowed with arguments --why, --doctor and --trace")
			case output.Changed("watch") && *rollout:
				return cli.UsageError("argument --watch: not allowed with argument --rollout")
			case waiting.Changed("wait") && (!*rollout || *serial < 1):
				return cli.UsageError("argument --wait: needs a serial of at least 1, and the argument --rollout")
			case !waiting.Changed("wait") && (waiting.Changed("all") || waiting.Changed("wait-timeout")):
				return cli.UsageError("arguments --all and --wait-timeout: only with argument --wait")
			case gate.check() != nil:
				return gate.check()
			case display.Changed("trace") && *trace == "":
				return cli.UsageError("argument --trace: the address is empty")
			case *send && (connection.Router != "" || connection.EdgeRouter != ""):
				return cli.UsageError("argument --send: not allowed with arguments -r and -d: the message is sent from the connected router")
			case *send && *trace == "":
				return cli.UsageError("argument --send: only with argument --trace")
			case display.Changed("why") && *why == "":
				return cli.UsageError("argument --why: the address is empty")
			}
			if err := tapping.parse(display.Changed("tap"), *tapped, output); err != nil {
				return err
			}
			options.Limit = int(limit)
			options.Verbose = *verbose > 0
			options.Compact = s.Terminal
			if s.ErrTerminal {
				options.Progress = newProgressLine(s.Err).update
			}
			shown := report.Reports[0]
			for i, r := range report.Reports {
				if *chosen[i] {
					shown = r
				}
			}
			conn, address, err := connection.Dial(ctx)
			if err != nil {
				return err
			}
			defer conn.Close()
			options.Self, options.Bus, options.Login = conn.ContainerID(), connection.Bus(), connection.Login()
			switch {
			case *why != "":
				return report.Why(ctx, conn.Open, address, *why, options, s.Out)
			case *trace != "":
				var sender report.Sender
				if *send {
					sender = func(ctx context.Context, address string) (string, error) { return sendTestMessage(ctx, conn, address) }
				}
				return report.Trace(ctx, conn.Open, address, *trace, options, sender, s.Out)
			case *rollout:
				if *serial > 0 {
					err = report.AwaitRollout(ctx, conn.Open, address, report.Gate{Serial: *serial, All: gate.all, Timeout: gate.timeout.Duration()}, options, s.Out)
				} else {
					err = report.Rollout(ctx, conn.Open, address, options, s.Out)
				}
				if errors.Is(err, report.ErrRolloutFailed) {
					return cli.ErrFound
				}
				return err
			case *doctor:
				well, err := report.Doctor(ctx, conn.Open, address, options, s.Out)
				if err == nil && !well {
					return cli.ErrFound
				}
				return err
			}
			screen := report.Screen{Every: watch.Duration(), Out: s.Out, Flush: s.Flush, Terminal: s.Terminal, Size: s.Size, Keys: s.Keys}
			switch {
			case *tapped != "":
				tapping.request.Notes = s.Err
				return report.Tap(ctx, conn.Open, address, tapping.request, options, screen)
			case *events:
				return report.Events(ctx, conn.Open, address, options, screen)
			case *top:
				if s.Size != nil && !output.Changed("watch") && !options.JSON {
					screen.Every = defaultTopInterval
				}
				return report.Top(ctx, conn.Open, address, options, screen)
			}
			if output.Changed("watch") {
				return shown.Watch(ctx, conn.Open, address, options, screen)
			}
			return shown.Run(ctx, conn.Open, address, options, s.Out)
		},
	}
}

// testMessageTimeout limits the wait for credit and for the outcome of the test message.
const testMessageTimeout = 5 * time.Second

// sendTestMessage sends the test message of --trace --send to an address, and returns its outcome as text.
func sendTestMessage(ctx context.Context, conn *client.Conn, address string) (outcome string, err error) {
	ctx, cancel := context.WithTimeout(ctx, testMessageTimeout)
	defer cancel()
	m := amqp.Message{Properties: &amqp.Properties{To: amqp.Some(address), Subject: amqp.Some("qdstat --trace")}, Body: "a test message of qdstat --trace"}
	state, err := conn.Send(ctx, address, m.Append(nil))
	if err != nil {
		return "", err
	}
	switch code, _ := amqp.StateCode(state); code {
	case amqp.CodeAccepted:
		return "accepted", nil
	case amqp.CodeRejected:
		if why, _ := amqp.DecodeRejected(state); why != nil {
			return "rejected (" + why.Error() + ")", nil
		}
		return "rejected", nil
	case amqp.CodeReleased:
		return "released", nil
	}
	return "returned as modified", nil
}
