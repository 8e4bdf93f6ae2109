package tool

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"qdrouter/config"
	"qdrouter/internal/files/safefile"
	"qdrouter/tools/apply"
	"qdrouter/tools/cli"
	"qdrouter/tools/report"
)

// defaultWait is how long a gate waits for the routers, unless --wait-timeout is given.
const defaultWait = cli.Seconds(60)

// gateOptions are the options that qdmanage apply and qdstat --rollout --wait share.
type gateOptions struct {
	all     bool
	timeout cli.Seconds
}

func (o *gateOptions) addTo(flags *pflag.FlagSet) {
	o.timeout = defaultWait
	flags.BoolVar(&o.all, "all", false, "wait for every router, also if it is offline or unchanged")
	flags.Var(&o.timeout, "wait-timeout", "fail if the routers have not applied the shared file within `DURATION` (default 60s)")
	cli.MarkAdded(flags, "all", "wait-timeout")
}

func (o *gateOptions) check() error {
	if o.timeout < 0 {
		return cli.UsageError("argument --wait-timeout: must not be negative")
	}
	return nil
}

// applyOptions are the options of qdmanage apply.
type applyOptions struct {
	gateOptions
	flags       *pflag.FlagSet
	dryRun, yes bool
	serial      int64
}

func newApplyOptions() *applyOptions {
	o := &applyOptions{flags: cli.NewFlags()}
	o.flags.BoolVar(&o.dryRun, "dry-run", false, "print the plan, and change nothing")
	o.flags.BoolVar(&o.yes, "yes", false, "apply the plan without asking, even if it deletes messages")
	o.flags.Int64Var(&o.serial, "serial", 0, "number the file `N` instead of by the time; for hubs that are behind their sites")
	cli.MarkAdded(o.flags, "dry-run", "yes", "serial")
	o.addTo(o.flags)
	return o
}

// run runs qdmanage apply.
func (o *applyOptions) run(ctx context.Context, args []string, connection *cli.Connection, s cli.Streams) error {
	switch {
	case len(args) != 1:
		return cli.UsageError("apply takes one argument, the shared file")
	case o.flags.Changed("serial") && (o.serial < 1 || o.serial > config.MaxSerial):
		return cli.UsageError(fmt.Sprintf("argument --serial: must be from 1 to %d", int64(config.MaxSerial)))
	}
	if err := o.check(); err != nil {
		return err
	}
	conn, address, err := connection.Dial(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	data, err := safefile.ReadArgument(args[0], config.MaxSharedSize)
	if err == nil && len(data) == 0 {
		err = fmt.Errorf("%s is empty", args[0])
	}
	if err != nil {
		return err
	}
	err = apply.Run(ctx, conn.Open, address, apply.Options{Path: args[0], Data: data, Serial: o.serial, DryRun: o.dryRun, All: o.all,
		Confirm: func() (bool, error) { return o.confirm(ctx, s) }, Timeout: o.timeout.Duration(), Flush: s.Flush,
		Report: report.Options{Now: time.Now, Concurrent: true}}, s.Out)
	if errors.Is(err, apply.ErrInterrupted) { // the interrupt also ends a program that reads the output, such as tee
		fmt.Fprintln(s.Err, "\nThe file is published, and its rollout continues. To follow it, run this command again.")
		return cli.ErrFound
	}
	if errors.Is(err, apply.ErrFailed) {
		return cli.ErrFound
	}
	return err
}

// confirm asks on the terminal, unless --yes has answered. After an interrupt, its goroutine runs until the process exits.
func (o *applyOptions) confirm(ctx context.Context, s cli.Streams) (bool, error) {
	if o.yes {
		return true, nil
	}
	if !s.InTerminal {
		return false, errors.New("there is no terminal on which to confirm this plan: add --yes to apply it")
	}
	fmt.Fprint(s.Err, "Apply? Type yes: ")
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(s.In).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case word := <-answer:
		return word == "yes" || word == "y", nil
	case <-ctx.Done():
		return false, nil
	}
}
