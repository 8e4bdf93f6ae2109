package main

import (
	"fmt"
	"io"
	"strconv"
	"text/tabwriter"

	"qdrouter/broker/cluster"
	"qdrouter/broker/store"
	"qdrouter/internal/backupfile"
	"qdrouter/tools/cli"
)

func restore(out io.Writer, file, dir string) error {
	header, summary, err := store.Restore(file, dir)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "The backup is restored: %s\n%s", dir, backupfile.Describe(header, summary))
	fmt.Fprintln(out, "Start a single router on it, or the first member of a new cluster whose other members have an empty dataDir.")
	if summary.Damaged > 0 {
		fmt.Fprintln(out, "The backup was taken from a store with damaged records. Their messages are lost.")
		return cli.ErrDataLost
	}
	return nil
}

func salvage(out io.Writer, from, dir string) error {
	r, err := store.Salvage(from, dir)
	if err != nil {
		return err
	}
	if cluster.HasLog(from) {
		r.Losses = append(r.Losses, "This is a cluster member's store, and its Raft log was not applied. Later messages may be lost, "+
			"and consumed ones may return. If other members are intact, start this one with an empty dataDir instead.")
	}
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "Queue\tRecovered\tPossibly consumed\tLost")
	for _, q := range r.Queues {
		lost := strconv.Itoa(q.Lost)
		if q.MoreLost && q.Lost > 0 {
			lost += " or more"
		} else if q.MoreLost {
			lost = "unknown"
		}
		name := strconv.Quote(q.Name)
		fmt.Fprintf(table, "%s\t%d\t%d\t%s\n", name[1:len(name)-1], q.Messages, q.MaybeConsumed, lost)
	}
	table.Flush()
	for _, text := range r.Losses {
		fmt.Fprintln(out, "Warning:", text)
	}
	for _, text := range r.Notes {
		fmt.Fprintln(out, "Note:", text)
	}
	if !r.Complete() {
		fmt.Fprintf(out, "The new store is in %s. Data is lost or may be delivered again, as listed above.\n", dir)
		return cli.ErrDataLost
	}
	fmt.Fprintf(out, "The new store is in %s. No loss was found.\n", dir)
	return nil
}
