package broker_test

import (
	"os"
	"path/filepath"
	"testing"

	"qdrouter/broker/cluster"
)

// A member does not go on beside a copy that it has got and could not put in place. It does that at its next start.
func TestCopyThatIsNotPutInPlace(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 2)
	obstacle := filepath.Join(f.all["n2"].dir, "snapshot.json.new")
	if err := os.Mkdir(obstacle, 0o700); err != nil {
		t.Fatal(err)
	}
	f.start()
	f.state("n2", cluster.Failed)
	f.stop("n2")
	os.Remove(obstacle)
	f.start("n2")
	f.sendOne(newLedger(), 1)
	f.agree()
}
