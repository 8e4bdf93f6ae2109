package soak

import (
	"fmt"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"qdrouter/tests/internal/testnet"
)

// 60 interior routers in a ring with chords come up as processes on one machine, and each can send to the last of 3,000 queues.
func TestLargeNetworkSoak(t *testing.T) {
	if soakTime(t) == 0 {
		t.Skip("60 router processes run only under make soak")
	}
	const routers, queues = 60, 3000
	sections := fmt.Sprintf("broker {\n    dataDir: %s\n}\n", t.TempDir())
	for i := range queues {
		sections += fmt.Sprintf("queue {\n    name: q%d\n}\n", i)
	}
	n := testnet.New(t, "R1-R0", testnet.Options{Processes: true, PerRouter: map[string]string{"R0": sections}})
	for i := 2; i < routers; i++ {
		id := fmt.Sprint("R", i)
		to := []string{fmt.Sprint("R", i-1), fmt.Sprint("R", (i-1)/2)}
		if i == routers-1 {
			to = append(to, "R0")
		}
		n.Add(id, "", to...)
		// In a storm of advertisements, a router exits at this limit before the machine runs out of memory.
		limit := unix.Rlimit{Cur: 256 << 20, Max: 256 << 20}
		if err := unix.Prlimit(n.Nodes[id].Proc.PID(), unix.RLIMIT_DATA, &limit, nil); err != nil {
			t.Fatal(err)
		}
	}
	n.WaitRoutes(n.IDs...)
	var cpu time.Duration
	var memory int64
	for _, id := range n.IDs {
		g := n.GoClient(t, id)
		receipt, err := g.Sender(g.Session(), fmt.Sprint("q", queues-1)).SendWithReceipt(g.Ctx, testnet.TextMessage(id), nil)
		g.Must(err)
		if _, outcome := g.OutcomeOf(receipt); outcome != "accepted" {
			t.Errorf("the message from %s was %s, want accepted", id, outcome)
		}
		if id != "R0" {
			cpu += n.Nodes[id].Proc.CPU(t)
			memory += n.Nodes[id].Proc.RSS(t)
		}
	}
	t.Logf("each router without queues: %v of CPU, %d MiB", cpu/(routers-1), memory/(routers-1)>>20)
}
