package tool

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"qdrouter/internal/base/safetext"
	"qdrouter/management/client"
	"qdrouter/tools/cli"
	"qdrouter/tools/manage"
)

// runMessageOperation runs qdmanage send or receive. Unlike the operations of 1.19, they report errors on stderr, where a pipeline
// cannot mistake them for messages.
func runMessageOperation(ctx context.Context, args []string, o manage.MessageOptions, connection *cli.Connection, s cli.Streams) error {
	parse := manage.ParseSend
	if strings.EqualFold(args[0], "receive") {
		parse = manage.ParseReceive
	}
	run, err := parse(args[1:], o)
	if err != nil {
		return err
	}
	// A signal must not kill the process: without an orderly close, each prefetched message
	// would use up a delivery attempt. With SIGPIPE caught, a write to a closed pipe fails instead.
	ctx, stop := untilTerminated(ctx)
	defer stop()
	brokenPipe := make(chan os.Signal, 1)
	signal.Notify(brokenPipe, syscall.SIGPIPE)
	defer signal.Stop(brokenPipe)

	conn, _, err := connection.Dial(ctx)
	if err == nil {
		defer conn.Close()
		err = run(ctx, conn, s)
	}
	return reportOnStderr(err, s)
}

// untilTerminated returns a context that ends at SIGTERM, or when the terminal is closed, unless the
// process runs under nohup.
func untilTerminated(ctx context.Context) (context.Context, context.CancelFunc) {
	if signal.Ignored(syscall.SIGHUP) {
		return signal.NotifyContext(ctx, syscall.SIGTERM)
	}
	return signal.NotifyContext(ctx, syscall.SIGTERM, syscall.SIGHUP)
}

// reportOnStderr prints an error, if there is one, and returns the error for the exit status.
func reportOnStderr(err error, s cli.Streams) error {
	if err == nil {
		return nil
	}
	if !errors.Is(err, context.Canceled) {
		fmt.Fprintf(s.Err, "%s: %s\n", client.Class(err), safetext.EscapeLines(safetext.Redact(err.Error())))
	}
	return cli.ErrFound
}
