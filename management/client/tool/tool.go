// Package tool defines the commands of the tools. It forwards to
// qdrouter/internal/tools/tool, so that existing importers keep compiling.
package tool

import (
	"qdrouter/internal/tools/cli"
	"qdrouter/internal/tools/tool"
)

// Stores are the operations of qdcluster on the dataDir of a stopped router.
type Stores = tool.Stores

// Qdcluster returns the command that inspects and administers a broker cluster.
func Qdcluster(version string, stores Stores) *cli.Command { return tool.Qdcluster(version, stores) }

// Qdmanage returns the command that reads and changes the management entities of a router.
func Qdmanage(version string) *cli.Command { return tool.Qdmanage(version) }

// Qdreplicate returns the command that shows and promotes the replicas of queues between sites.
func Qdreplicate(version string) *cli.Command { return tool.Qdreplicate(version) }

// Qdstat returns the command that shows the status of a router or a network.
func Qdstat(version string) *cli.Command { return tool.Qdstat(version) }

// Qdusers returns the command that edits the usersFile of a router.
func Qdusers(version string) *cli.Command { return tool.Qdusers(version) }
