// Package tool defines the commands of the tools. It forwards to
// qdrouter/internal/tools/tool, so that existing importers keep compiling.
package tool

import (
	"context"
	"errors"

	internalcli "qdrouter/internal/tools/cli"
	"qdrouter/internal/tools/tool"
	"qdrouter/management/client/cli"
)

// Stores are the operations of qdcluster on the dataDir of a stopped router.
type Stores tool.Stores

// Qdcluster returns the command that inspects and administers a broker cluster.
func Qdcluster(version string, stores Stores) *cli.Command {
	return export(tool.Qdcluster(version, tool.Stores(stores)))
}

// Qdmanage returns the command that reads and changes the management entities of a router.
func Qdmanage(version string) *cli.Command { return export(tool.Qdmanage(version)) }

// Qdreplicate returns the command that shows and promotes the replicas of queues between sites.
func Qdreplicate(version string) *cli.Command { return export(tool.Qdreplicate(version)) }

// Qdstat returns the command that shows the status of a router or a network.
func Qdstat(version string) *cli.Command { return export(tool.Qdstat(version)) }

// Qdusers returns the command that edits the usersFile of a router.
func Qdusers(version string) *cli.Command { return export(tool.Qdusers(version)) }

// export converts a command to the types of package cli.
func export(c *internalcli.Command) *cli.Command {
	to := &cli.Command{
		Name: c.Name, Intro: c.Intro, Version: c.Version,
		Arguments: c.Arguments, RawOutput: c.RawOutput, Values: c.Values, First: c.First,
		Run: func(ctx context.Context, args []string, s cli.Streams) error {
			err := c.Run(ctx, args, internalcli.Streams(s))
			if usage, ok := errors.AsType[internalcli.UsageError](err); ok {
				return cli.UsageError(usage)
			}
			return err
		},
	}
	for _, g := range c.Groups {
		to.Groups = append(to.Groups, cli.Group(g))
	}
	return to
}
