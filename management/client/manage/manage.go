// Package manage runs the operations of qdmanage. It forwards to
// qdrouter/internal/tools/manage, so that existing importers keep compiling.
package manage

import (
	"context"
	"io"

	"qdrouter/internal/tools/manage"
	"qdrouter/management/client"
	"qdrouter/management/client/cli"
)

type (
	// Options are the options of qdmanage that shape the request and the output.
	Options manage.Options
	// A Task is an operation with its arguments.
	Task manage.Task
)

// Operations are the operations that every agent supports.
var Operations = manage.Operations

// Parse builds a Task from an operation and its arguments. Any error is a cli.UsageError.
func Parse(args []string, opts Options) (*Task, error) {
	t, err := manage.Parse(args, manage.Options(opts))
	if err != nil {
		return nil, cli.UsageError(err.Error())
	}
	return (*Task)(t), nil
}

// Run executes the task and prints its result to out. in is the standard input. If one request of a list fails, Run reports on
// notes how many had succeeded.
func (t *Task) Run(ctx context.Context, agent *client.Agent, in io.Reader, out, notes io.Writer) error {
	return (*manage.Task)(t).Run(ctx, agent, in, out, notes)
}

// Own returns the operations that are specific to an entity type, in schema order.
func Own() []string { return manage.Own() }
