package broker

import (
	"strings"
	"testing"

	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
)

func TestCheckInvariantsReportsEveryViolation(t *testing.T) {
	b, err := New(Options{Name: "b"})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	if err := b.Declare(queue.Definition{Name: "q"}); err != nil {
		t.Fatal(err)
	}
	k := b.lock()
	n := k.nodes["q"]
	n.absent++
	n.transactions++
	n.suspended++
	n.uncommitted.add("u", 7)
	k.openTxns++
	k.quotas.Add("u", quota.Usage{Memory: 9, Queues: 1})
	k.unlock()
	err = b.CheckInvariants()
	for _, want := range []string{"1 absent bindings", "1 transactions", "suspended", "uncommitted", "1 open transactions", `user "u"`, "9 bytes", "1 on-demand queues"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the result lacks %q: %v", want, err)
		}
	}
}
