// Command qdusers adds, changes and removes the users in a router's usersFile.
package main

import (
	"os"

	"qdrouter/tools/cli"
	"qdrouter/tools/tool"
)

// version is set by the linker.
var version string

func main() { os.Exit(tool.Qdusers(cli.Version(version)).Main(os.Args[1:], cli.OS())) }
