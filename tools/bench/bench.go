// Package bench is qdmanage bench. It checks the options, prepares and removes the address of a run
// of package load, and reports the result.
package bench

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/management/client"
	"qdrouter/tools/cli"
	"qdrouter/tools/load"
)

// Run measures with checked options, and prints the result. It returns [cli.ErrDataLost] or
// [cli.ErrFound] if that shows a loss or another fault. When ctx ends, it stops sending, and still
// prints the result and cleans up.
func Run(ctx context.Context, o Options, connection *cli.Connection, s cli.Streams) (err error) {
	// A management connection explains a failed login, which the connections of the load do not.
	conn, agentAddress, err := connection.Dial(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	config := o.config()
	config.Patience = conn.Options().Timeout
	config.DialSender, config.DialReceiver = dialerLike(conn), dialerLike(conn)
	var receiversAgent *agent
	if o.ReceiverBus != "" {
		options := connection.At(o.ReceiverBus)
		options.Router, options.EdgeRouter = "", "" // -r and -d select only the router of --queue
		other, otherAddress, err := options.Dial(ctx)
		if err != nil {
			return fmt.Errorf("--receiver-bus: %w", err)
		}
		other.Close() // the agent connects again if it is needed
		config.DialReceiver, receiversAgent = dialerLike(other), &agent{other, otherAddress, options}
	}
	config.Address, config.Stores = o.Address, new(load.Stores)
	config.Inspect = func() error { return o.checkFanout(config.Address, config.Stores) }
	var result load.Result
	if o.Address == "" {
		config.Address = o.Prefix + "." + strings.ToLower(rand.Text()[:16])
		fresh := &freshAddress{name: address.Plain(config.Address), home: agent{conn, agentAddress, connection}, receivers: receiversAgent, stores: config.Stores}
		config.Inspect = func() error {
			return cmp.Or(fresh.inspect(context.WithoutCancel(ctx), o.AllowShared), o.checkFanout(fresh.name, config.Stores))
		}
		defer func() {
			if left := fresh.remove(context.WithoutCancel(ctx), result.Received > 0); left != nil {
				s.Flush() // only now, because a write to a closed pipe ends the process
				fmt.Fprintln(s.Err, escape(left))
				err = cmp.Or(err, cli.ErrFound)
			}
		}()
		if o.Queue {
			if err := fresh.createQueue(ctx, o.Durable); err != nil {
				return fmt.Errorf("cannot create the queue: %w", err)
			}
		}
	}
	run, err := load.Start(ctx, config)
	if err != nil {
		return explain(err, config.Address)
	}
	ended := watch(ctx, run, s)
	result = run.Close()
	r := newReport(config, result, explain(ended, config.Address))
	if o.JSON {
		err = r.writeJSON(s.Out)
	} else {
		err = r.writeText(s.Out)
	}
	return cmp.Or(err, r.exit())
}

// dialerLike returns a dialer with the router and the login of conn.
func dialerLike(conn *client.Conn) load.Dialer {
	return func(ctx context.Context) (*client.Stream, error) { return client.DialStream(ctx, conn.Options()) }
}

// explain adds the likely causes to the errors of a run in which nothing moves.
func explain(err error, address string) error {
	switch {
	case errors.Is(err, load.ErrNoCredit):
		return client.Failf("Timeout", "%w (--timeout): the router knows no receiver or queue for %s, the queue is full, or the user is over its rate limit", err, address)
	case errors.Is(err, load.ErrStalled):
		return client.Failf("Timeout", "%w (--timeout)", err)
	}
	return err
}

// grace is how long an interrupted run waits for its messages in flight.
const grace = 2 * time.Second

// watch waits for the end of a run, and shows its progress on a terminal. It returns
// context.Canceled if ctx has interrupted the run.
func watch(ctx context.Context, run *load.Run, s cli.Streams) error {
	waiting, abandon := context.WithCancel(context.WithoutCancel(ctx))
	defer abandon()
	ended := make(chan error, 1)
	go func() { ended <- run.Wait(waiting) }()
	progress := progressLine{out: s.Err}
	defer progress.erase()
	var ticks <-chan time.Time
	if s.ErrTerminal {
		ticks = time.Tick(500 * time.Millisecond)
	}
	for interrupt := ctx.Done(); ; {
		select {
		case err := <-ended:
			return cmp.Or(err, ctx.Err())
		case <-ticks:
			progress.update(run.Progress())
		case <-interrupt:
			interrupt = nil
			run.StopSending()
			time.AfterFunc(grace, abandon)
		}
	}
}
