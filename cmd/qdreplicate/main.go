// Command qdreplicate shows the copies of queues between sites, and has one site take the place of another.
package main

import (
	"os"

	"qdrouter/internal/tools/cli"
	"qdrouter/internal/tools/tool"
)

// version is set by the linker.
var version string

func main() { os.Exit(tool.Qdreplicate(cli.Version(version)).Main(os.Args[1:], cli.OS())) }
