package tool

import (
	"context"

	"qdrouter/tools/cli"
	"qdrouter/tools/manage"
)

// runExport runs qdmanage export. It reports errors on stderr, because its output is usually
// redirected to a configuration file.
func runExport(ctx context.Context, args []string, o manage.ExportOptions, connection *cli.Connection, s cli.Streams) error {
	if err := o.Check(args); err != nil {
		return err
	}
	conn, address, err := connection.Dial(ctx)
	if err != nil {
		return reportOnStderr(err, s)
	}
	defer conn.Close()
	agent, err := conn.Open(ctx, address)
	if err == nil {
		err = manage.Export(ctx, agent, o, s.Out, s.Err)
	}
	return reportOnStderr(err, s)
}
