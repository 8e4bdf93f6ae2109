package outbox

import (
	"sync"
	"testing"

	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/txn"
)

// QUEUE 5.2.
func TestWorkWaitsOnlyForAShardThatCanCommit(t *testing.T) {
	boundTo := func(host queuelink.Host) func(*txn.Transaction) {
		return func(x *txn.Transaction) { x.AddWork(host, "input", nil) }
	}
	for name, c := range map[string]struct {
		prepare func(*txn.Transaction)
		waits   bool
	}{
		"new transaction":            {func(*txn.Transaction) {}, false},
		"an acknowledgement waits":   {func(x *txn.Transaction) { x.AwaitAcknowledgement("input") }, true},
		"its shard has a link":       {boundTo("linked"), false},
		"its shard has no link yet":  {boundTo("attaching"), true},
		"its broker is not a shard":  {boundTo("other"), false},
		"the transaction has failed": {func(x *txn.Transaction) { boundTo("attaching")(x); x.Fail("refused") }, false},
	} {
		s := &Buffer{groups: groupRouting{shards: []directory.Shard{{Host: "linked"}, {Host: "attaching"}}}}
		x := txn.NewClient(&sync.Mutex{}).Declare(nil)
		c.prepare(x)
		if got := s.HoldsWorkOf(x, func(host queuelink.Host) bool { return host == "linked" }); got != c.waits {
			t.Errorf("%s: the message waits: %t, want %t", name, got, c.waits)
		}
	}
}
