package tool

import (
	"github.com/spf13/pflag"

	"qdrouter/address"
	"qdrouter/internal/tap"
	"qdrouter/tools/cli"
	"qdrouter/tools/report"
)

// tapOptions are the options of qdstat that only --tap uses.
type tapOptions struct {
	flags    *pflag.FlagSet
	outcomes string
	request  report.TapRequest
}

func newTapOptions() *tapOptions {
	o := &tapOptions{flags: cli.NewFlags()}
	o.flags.BoolVar(&o.request.Replies, "with-replies", false, "also show the messages to the reply addresses")
	o.flags.StringVar(&o.outcomes, "outcome", "", "show only these `OUTCOMES`, such as rejected,released")
	o.flags.IntVar(&o.request.Count, "count", 0, "stop after `COUNT` lines")
	o.flags.BoolVar(&o.request.Bodies, "with-bodies", false, "show the first 256 bytes of each body")
	cli.MarkAdded(o.flags, "with-replies", "outcome", "count", "with-bodies")
	return o
}

// parse completes the request for the address of --tap. isTap reports whether that option is given,
// and output has qdstat's options for the form of a report.
func (o *tapOptions) parse(isTap bool, written string, output *pflag.FlagSet) (err error) {
	if !isTap {
		o.flags.VisitAll(func(f *pflag.Flag) {
			if f.Changed {
				err = cli.UsageError("argument --" + f.Name + ": only with argument --tap")
			}
		})
		return err
	}
	for _, name := range []string{"limit", "csv", "watch"} {
		if output.Changed(name) {
			return cli.UsageError("argument --" + name + ": not allowed with argument --tap")
		}
	}
	name, err := address.Parse(written)
	switch {
	case err != nil:
		return cli.UsageError("argument --tap: " + err.Error())
	case name.IsZero():
		return cli.UsageError("argument --tap: the address is empty")
	case o.flags.Changed("count") && o.request.Count <= 0:
		return cli.UsageError("argument --count: must be more than 0")
	}
	o.request.Address = name.String()
	if o.flags.Changed("outcome") {
		if o.request.Outcomes, err = tap.ParseOutcomes(o.outcomes); err != nil {
			return cli.UsageError("argument --outcome: " + err.Error())
		}
	}
	return nil
}
