// Command qdcluster inspects and administers the cluster that replicates a router's queues, as qpid-cluster did for the Qpid C++
// broker.
package main

import (
	"fmt"
	"io"
	"os"

	"qdrouter/broker/cluster"
	"qdrouter/internal/base/safetext"
	"qdrouter/tools/cli"
	"qdrouter/tools/tool"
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
	fmt.Fprint(out, r)
	if r.Damaged > 0 {
		return fmt.Errorf("%s is damaged; to recover the readable messages, run: %s", dir,
			safetext.NewCommand("qdcluster", "store").Option("--salvage", dir).Option("--into", "NEWDIR"))
	}
	return nil
}

func markClean(out io.Writer, dir string) error {
	r, err := cluster.MarkClean(dir)
	switch {
	case err != nil:
	case r.Cluster == "":
		fmt.Fprintln(out, "The store is already clean: it does not belong to a cluster.")
	default:
		fmt.Fprintf(out, "The store is clean, with %d messages, up to log entry %d. Start the other members with an empty dataDir.\n", r.Messages, r.Last)
		if r.Incomplete {
			fmt.Fprintln(out, "Warning: It has quarantined damaged messages. Keep the stores of the other members, which may still have them.")
		}
	}
	return err
}
