// Command qdreplicate shows the replicas of queues between sites, and promotes them for a site failover.
package main

import (
	"os"

	"qdrouter/tools/cli"
	"qdrouter/tools/tool"
)

// version is set by the linker.
var version string

func main() { os.Exit(tool.Qdreplicate(cli.Version(version)).Main(os.Args[1:], cli.OS())) }
