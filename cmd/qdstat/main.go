// Command qdstat shows the status of a router, or of every router of a network (MG 13).
package main

import (
	"os"
	"runtime"

	"qdrouter/tools/cli"
	"qdrouter/tools/tool"
)

// version is set by the linker.
var version string

func main() {
	// qdstat and the router take turns, so a second CPU gains nothing. One CPU costs a tenth less time, which matters because
	// qdstat often runs on the router's host.
	runtime.GOMAXPROCS(1)
	os.Exit(command().Main(os.Args[1:], cli.OS()))
}

func command() *cli.Command { return tool.Qdstat(cli.Version(version)) }
