package catalog

import (
	"testing"

	"qdrouter/internal/queuelink"
)

// QUEUE 8.1: a router that saw the host online without that record would stop waiting for it, wherever a message ends.
func TestAHostCreatesTemporaryNodesBeforeItIsOnline(t *testing.T) {
	host := queuelink.NewHost("R", "store")
	temporaries, online := queuelink.Record{Kind: queuelink.Temporaries, Host: host}, queuelink.Record{Kind: queuelink.Online, Host: host}
	for range 100 { // the order of a map is random
		due := Pending{online: {}, temporaries: {}}
		if taken, _ := due.takeUpdate(func(queuelink.Record) bool { return true }, queuelink.Record.String); len(taken) != 2 || taken[0] != temporaries {
			t.Fatalf("the records are sent as %v", taken)
		}
	}
}
