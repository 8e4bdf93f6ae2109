package tool

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"qdrouter/config"
	"qdrouter/tools/bench"
	"qdrouter/tools/cli"
	"qdrouter/tools/manage"
)

// benchOptions are the options that only qdmanage bench has.
type benchOptions struct {
	bench.Options
	flags *pflag.FlagSet
	size  string
}

func newBenchOptions() *benchOptions {
	o := &benchOptions{flags: cli.NewFlags()}
	f := o.flags
	f.Var(&o.Duration, "duration", "send for `DURATION` (default 10s, unless --count is given)")
	f.Float64Var(&o.Rate, "rate", 0, "send `N` messages per second in all (default: the highest rate)")
	f.StringVar(&o.size, "size", "100", "send bodies of `BYTES`, such as 100 or 64K (default 100)")
	f.IntVar(&o.Senders, "senders", 1, "open `N` sending connections (default 1)")
	f.IntVar(&o.Receivers, "receivers", 1, "open `N` receiving connections (default 1)")
	f.StringVar(&o.ReceiverBus, "receiver-bus", "", "connect the receivers to the router at `URL`")
	f.BoolVar(&o.Queue, "queue", false, "create a queue for the run, and delete it afterwards")
	f.BoolVar(&o.Presettled, "presettled", false, "send without waiting for outcomes")
	f.BoolVar(&o.Request, "request", false, "answer each message, and time the round trip")
	f.IntVar(&o.InFlight, "in-flight", 0, "let a sender wait for at most `N` outcomes or replies")
	f.IntVar(&o.Credit, "credit", 1000, "give each receiver a prefetch of `N` (default 1000)")
	f.StringVar(&o.Prefix, "address-prefix", "bench", "start the fresh address with `PREFIX` (default bench)")
	f.BoolVar(&o.AllowShared, "allow-shared", false, "allow an ADDRESS or a topic, which other applications may use")
	f.BoolVar(&o.Fanout, "fanout", false, "expect every message at every receiver")
	f.VisitAll(func(flag *pflag.Flag) { cli.MarkAdded(f, flag.Name) })
	return o
}

// run runs qdmanage bench. sets have all its options, and messages the values of those that it
// shares with send and receive.
func (o *benchOptions) run(ctx context.Context, args []string, messages manage.MessageOptions, sets []*pflag.FlagSet, connection *cli.Connection, s cli.Streams) error {
	for _, arg := range args {
		if strings.HasPrefix(arg, "-") {
			return cli.UsageError("unknown option " + arg)
		}
	}
	if len(args) > 1 || slices.Contains(args, "") {
		return cli.UsageError("bench takes at most one argument, an address that is not empty")
	}
	var wrong string
	o.Size, wrong = (&config.Attribute{Amount: true}).ParseInteger(o.size)
	if wrong != "" {
		return cli.UsageError("argument --size: must be a number of bytes, such as 100 or 64K")
	}
	o.Address, o.Count, o.Durable, o.JSON = strings.Join(args, ""), messages.Count, messages.Durable, messages.JSON
	o.Given = func(option string) bool {
		return slices.ContainsFunc(sets, func(f *pflag.FlagSet) bool { return f.Changed(option) })
	}
	if err := o.Check(); err != nil {
		return err
	}
	// A job's timeout or a closed terminal must not leave the queue behind either.
	ctx, stop := untilTerminated(ctx)
	defer stop()
	err := bench.Run(ctx, o.Options, connection, s)
	if errors.Is(err, cli.ErrFound) || errors.Is(err, cli.ErrDataLost) {
		return err
	}
	return reportOnStderr(err, s)
}
