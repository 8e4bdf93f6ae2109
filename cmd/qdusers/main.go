// Command qdusers adds, changes and removes those who may log in to a router, in the
// file that the usersFile of its configuration names.
package main

import (
	"os"

	"qdrouter/internal/tools/cli"
	"qdrouter/internal/tools/tool"
)

// version is set by the linker.
var version string

func main() { os.Exit(tool.Qdusers(cli.Version(version)).Main(os.Args[1:], cli.OS())) }
