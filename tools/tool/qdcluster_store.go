package tool

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/spf13/pflag"

	"qdrouter/internal/backupfile"
	"qdrouter/management/client"
	"qdrouter/tools/cli"
)

// Stores are the operations on the dataDir of a stopped router. Each prints its own report. The program provides them, so
// that the other tools do not link the store.
type Stores struct {
	Check, MarkClean func(out io.Writer, dir string) error
	// Restore and Salvage create a store in dir from a backup file and from a damaged dataDir.
	Restore, Salvage func(out io.Writer, from, dir string) error
}

// storeFlags are the options of "qdcluster store".
type storeFlags struct{ check, markClean, restore, salvage, into string }

func addStoreFlags(flags *pflag.FlagSet) *storeFlags {
	f := new(storeFlags)
	flags.StringVar(&f.check, "check", "", "with 'store': verify the dataDir `DIR` of a stopped router, or a backup file, and report its contents")
	flags.StringVar(&f.markClean, "mark-clean", "", "with 'store': detach the dataDir `DIR` from its cluster, so that it can bootstrap a new one")
	flags.StringVar(&f.restore, "restore", "", "with 'store' and --into: restore the backup `FILE`")
	flags.StringVar(&f.salvage, "salvage", "", "with 'store' and --into: copy the readable messages of the damaged dataDir `DIR`, and report what is lost")
	flags.StringVar(&f.into, "into", "", "the new dataDir `DIR` for --restore or --salvage, which must be empty or missing")
	cli.MarkAdded(flags, "check", "mark-clean", "restore", "salvage", "into")
	return f
}

// runStore implements "qdcluster store".
func (t *clusterTool) runStore(stores Stores, args []string, f *storeFlags) (err error) {
	actions := slices.DeleteFunc([]string{f.check, f.markClean, f.restore, f.salvage}, func(value string) bool { return value == "" })
	out := t.streams.Out
	switch {
	case !slices.Equal(args, []string{"store"}) || len(actions) != 1:
		return cli.UsageError("Run 'qdcluster store' with one of --check DIR, --mark-clean DIR, --restore FILE and --salvage DIR, on the machine that has the files")
	case (f.restore != "" || f.salvage != "") != (f.into != ""):
		return cli.UsageError("--restore and --salvage need --into DIR, and the other options do not take it")
	case f.restore != "":
		err = stores.Restore(out, f.restore, f.into)
	case f.salvage != "":
		err = stores.Salvage(out, f.salvage, f.into)
	case f.check != "" && isFile(f.check):
		err = checkBackup(out, f.check)
	case f.check != "":
		err = stores.Check(out, f.check)
	case !t.confirm("The store in " + f.markClean + " will leave its cluster permanently; data stored only on other members will be missing from it"):
		return errCanceled
	default:
		err = stores.MarkClean(out, f.markClean)
	}
	if err != nil && !errors.Is(err, cli.ErrDataLost) {
		return client.Failf("StoreError", "%s", err)
	}
	return err
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

func checkBackup(out io.Writer, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	header, summary, err := backupfile.Read(f, backupfile.Visitor{})
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	fmt.Fprintf(out, "The backup is complete: %s\n%s", path, backupfile.Describe(header, summary))
	if summary.Damaged > 0 {
		return fmt.Errorf("%s was taken from a store with damaged records", path)
	}
	return nil
}
