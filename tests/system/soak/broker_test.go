package soak

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

const (
	outage  = 3 * time.Second // time between two kills of the broker, unless its links take longer
	relinks = 6 * time.Second // time limit for the autolinks of a restarted broker (CFG L14)
	grown   = 24 << 20        // bytes by which a router's memory may vary under load
)

// brokerSoakTime returns the duration of the broker soak: 15 s, or QDROUTER_SOAK up to one minute.
func brokerSoakTime(t *testing.T) time.Duration {
	if os.Getenv("QDROUTER_SOAK") == "" {
		return 15 * time.Second
	}
	return min(soakTime(t), time.Minute)
}

// Two routers have autolinks to a broker that is repeatedly killed and restarted under load. Every accepted message arrives, the
// autolinks become active again in time, and the routers use no more resources after the last round than after the second.
func TestBrokerSoak(t *testing.T) {
	t.Parallel()
	b := rig.StartBroker(t, "q")
	section := testnet.BrokerConnector("broker", fmt.Sprint(b.Port())) +
		testnet.AutoLinkSection("out", 0, "broker", "q") + testnet.AutoLinkSection("in", 1, "broker", "q")
	n := testnet.New(t, "A-B", testnet.Options{Processes: true, Conf: "address {\n    prefix: q\n    waypoint: yes\n}\n" + section})
	relinked := func(since time.Time) {
		t.Helper()
		for _, id := range n.IDs {
			n.WaitAutoLinks(id, "out 0 active", "in 1 active")
		}
		if d := time.Since(since); d > relinks {
			t.Errorf("the autolinks were active %v after the broker was back", d.Round(time.Millisecond))
		}
	}
	relinked(time.Now())

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	producing, stop := context.WithCancel(ctx)
	defer stop()
	// Both flows use the same queue. A message's number identifies its flow.
	flows := []*testnet.Flow{testnet.NewFlow(n, "A", "B", "q"), testnet.NewFlow(n, "B", "A", "q")}
	flows[1].First = 1 << 30
	var senders, receivers sync.WaitGroup
	for _, f := range flows {
		senders.Go(func() { f.Send(ctx, producing) })
		receivers.Go(func() { f.Receive(ctx) })
	}
	defer func() {
		cancel()
		senders.Wait()
		receivers.Wait()
	}()

	var early map[string]resourceUsage
	end := time.Now().Add(brokerSoakTime(t))
	rounds := 0
	for ; rounds < 3 || time.Now().Before(end); rounds++ {
		killed := time.Now()
		b.Kill()
		b.Start(t)
		relinked(time.Now())
		if rounds == 1 { // all one-time allocations are done
			awaitPrivateLinks(n, 1) // each client has one link, at its own router
			early = map[string]resourceUsage{}
			for _, id := range n.IDs {
				early[id] = usageOf(n, id)
			}
		}
		select {
		case <-time.After(time.Until(killed.Add(outage))): // the load of one round
		case <-ctx.Done():
		}
	}
	for _, id := range n.IDs {
		var late resourceUsage
		was := early[id] // its files may include the connection of the query
		rig.Eventually(t, testnet.Patience, func() bool {
			late = usageOf(n, id)
			return late.links == was.links && late.files <= was.files && (rig.Raced() || late.memory <= was.memory+grown)
		}, func() string { return fmt.Sprintf("router %s holds %+v, and held %+v after two rounds", id, late, was) })
		t.Logf("router %s held %+v, holds %+v", id, was, late)
	}
	stop()
	finished := make(chan struct{})
	go func() { senders.Wait(); close(finished) }()
	select {
	case <-finished:
	case <-time.After(testnet.Patience):
		t.Fatal("senders still wait for outcomes or for credit")
	}
	received := func(id int) (k int) {
		for _, f := range flows {
			f.Mu.Lock()
			k += f.Received[id]
			f.Mu.Unlock()
		}
		return k
	}
	missing := 0
	rig.Eventually(t, testnet.Patience, func() bool {
		missing = 0
		for _, f := range flows {
			for i := range f.Sent {
				if received(f.First+i) == 0 {
					missing++
				}
			}
		}
		return missing == 0 && b.Depth(t, "q") == 0
	}, func() string {
		return fmt.Sprintf("%d accepted messages have not arrived, the queue has %d", missing, b.Depth(t, "q"))
	})
	sent, twice := 0, 0
	for _, f := range flows {
		sent += len(f.Sent)
		for i := range f.Sent {
			if received(f.First+i) > 1 {
				twice++
			}
		}
		t.Logf("from %s: %d messages; outcomes %v; connections ended with %v", f.From, len(f.Sent), f.Total, f.Errors)
	}
	t.Logf("%d broker kills; %d messages, %d of them more than once", rounds, sent, twice)
	if sent == 0 {
		t.Error("no messages were sent")
	}
	n.WaitHealthy("A")
}

// resourceUsage is a router's use of resources.
type resourceUsage struct {
	links, files, goroutines int
	memory                   int64 // resident bytes
	own                      int64 // resident bytes, without file-backed pages
}

func usageOf(n *testnet.Network, id string) (h resourceUsage) {
	n.T.Helper()
	for _, row := range n.Query(id, "router.link", "connectionId", "linkType") {
		if row["linkType"] == "endpoint" {
			h.links++
		}
	}
	for _, row := range n.Query(id, "allocator", "typeName", "heldByThreads") {
		if row["typeName"] == "goroutine" {
			h.goroutines = int(rig.Number(row["heldByThreads"]))
		}
	}
	proc := n.Nodes[id].Proc
	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", proc.PID()))
	if err != nil {
		n.T.Fatal(err)
	}
	h.files, h.memory = len(files), proc.Resident(n.T)
	return h
}

// awaitPrivateLinks waits until each autolink of the network has so many.
func awaitPrivateLinks(n *testnet.Network, want int) {
	for _, id := range n.IDs {
		rig.Eventually(n.T, testnet.Patience, func() bool {
			rows := n.Query(id, "router.config.autoLink", "privateLinks")
			return !slices.ContainsFunc(rows, func(row map[string]any) bool { return int(rig.Number(row["privateLinks"])) != want })
		}, func() string { return fmt.Sprintf("the autolinks of %s lack their %d private links", id, want) })
	}
}
