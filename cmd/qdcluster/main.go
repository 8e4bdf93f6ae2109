// Command qdcluster shows the cluster that has a router's queues, and runs it, as qpid-cluster did that of the C++ broker.
package main

import (
	"fmt"
	"io"
	"os"

	"qdrouter/broker/cluster"
	"qdrouter/internal/tools/cli"
	"qdrouter/internal/tools/tool"
)

// version is set by the linker.
var version string

func main() {
	stores := tool.Stores{Check: check, MarkClean: markClean, Restore: restore, Salvage: salvage}
	os.Exit(tool.Qdcluster(cli.Version(version), stores).Main(os.Args[1:], cli.OS()))
}

func check(out io.Writer, dir string) error {
	r, err := cluster.Inspect(dir)
	if err != nil {
		return err
	}
	if fmt.Fprint(out, r); r.Damaged > 0 {
		return fmt.Errorf("%s is damaged; to recover the readable messages, run: qdcluster store --salvage %[1]s --into NEWDIR", dir)
	}
	return nil
}

func markClean(out io.Writer, dir string) error {
	r, err := cluster.MarkClean(dir)
	switch {
	case err != nil:
	case r.Cluster == "":
		fmt.Fprintln(out, "The store is clean already, and part of no cluster.")
	default:
		fmt.Fprintf(out, "The store is clean, with %d messages: all up to entry %d. Start the other members with an empty dataDir.\n", r.Messages, r.Last)
	}
	return err
}
