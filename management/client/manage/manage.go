// Package manage runs the operations of qdmanage. It forwards to
// qdrouter/internal/tools/manage, so that existing importers keep compiling.
package manage

import "qdrouter/internal/tools/manage"

type (
	// Options are the options of qdmanage that shape the request and the output.
	Options = manage.Options
	// A Task is an operation with its arguments.
	Task = manage.Task
)

// Operations are the operations that every agent supports.
var Operations = manage.Operations

// Parse builds a Task from an operation and its arguments.
func Parse(args []string, opts Options) (*Task, error) { return manage.Parse(args, opts) }

// Own returns the operations that are specific to an entity type, in schema order.
func Own() []string { return manage.Own() }
