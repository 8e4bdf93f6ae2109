package abuse

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// The field cases with more than one router. Single-router cases that say "then A-B" run the same program, with the sender at A and
// the receiver at B.

func runNetworkCase(n *testnet.Network, t *testing.T, name string, args ...string) rig.Report {
	t.Helper()
	for i, arg := range args {
		if arg == "PID" {
			args[i] = fmt.Sprint(n.Nodes["A"].Proc.PID())
		}
	}
	return rig.Python(t, "field.py", append([]string{n.URL("A") + "+" + n.URL("B"), name}, args...)...)
}

// FC U11 and U12 on A-B, and U22 across routers.
func TestNetworkFieldCases(t *testing.T) {
	t.Parallel()
	rig.NeedProton(t)
	n := testnet.New(t, "A-B", testnet.Options{Processes: true, Conf: testnet.Distributions})
	for _, how := range []string{"close", "drop"} {
		t.Run("U11 a settled message, then "+how, func(t *testing.T) {
			testnet.CheckReport(t, runNetworkCase(n, t, "u11_close", how), `{"intact": true, "aborted": 0}`)
		})
	}
	t.Run("U11 the receiver leaves after the first", func(t *testing.T) {
		report := runNetworkCase(n, t, "u11_leave", "50")
		var sum int64
		outcomes, _ := report["outcomes"].(map[string]any)
		for name, k := range outcomes {
			if !slices.Contains([]string{"accepted", "modified", "released"}, name) {
				t.Errorf("outcome %s", name)
			}
			sum += rig.Number(k)
		}
		seconds, _ := report["seconds"].(float64)
		if sum != 50 || seconds > 15 {
			t.Errorf("outcomes %v within %v s, want 50 within 15", outcomes, seconds)
		}
	})
	t.Run("U11 settled, and a new receiver", func(t *testing.T) {
		testnet.CheckReport(t, runNetworkCase(n, t, "u11_settled", "50"), `{"later": 25}`)
	})
	for i, tt := range []struct {
		name, address       string
		receivers, thirsty  int
		count, size, copies int
	}{
		{"half of 40 kB", "abort", 1, 0, 300, 20000, 1},
		{"the first frame only", "abort", 1, 0, 300, 10000, 1},
		{"forwarded while arriving", "abort", 1, 0, 100, 400000, 1},
		{"multicast with a receiver without credit", "multicast/abort", 3, 1, 300, 20000, 3},
	} {
		t.Run("U12 "+tt.name, func(t *testing.T) {
			address := fmt.Sprint(tt.address, i) // the other router may still know the previous receiver, and grant credit for it
			report := runNetworkCase(n, t, "u12", "PID", address, fmt.Sprint(tt.receivers), fmt.Sprint(tt.thirsty),
				fmt.Sprint(tt.count), fmt.Sprint(tt.size))
			checkNoGrowth(t, rig.Number(report["rss_early"]), rig.Number(report["rss_late"]))
			delete(report, "rss_early")
			delete(report, "rss_late")
			want, err := json.Marshal(map[string]any{
				"credit_at_start": 250, "credit_at_end": 250, "whole": slices.Repeat([]any{[]any{"good"}}, tt.copies),
				"partial": 0, "outcomes": map[string]int{"accepted": 1},
			})
			if err != nil {
				t.Fatal(err)
			}
			testnet.CheckReport(t, report, string(want))
		})
	}
}

// FC U15: a consumer moves around the triangle while a sender at C sends continuously. The consumer leaves with a close, by
// dropping its TCP connection, or silently. In the last case, all the sender's credit is spent on the dead receiver until its
// router's idle timeout. Each receiver gets its five messages within 5 s of attaching, or of that timeout. The sender never waits
// longer, and no message arrives twice.
func TestNetworkU15HoppingConsumer(t *testing.T) {
	t.Parallel()
	const (
		address = "balanced/hop"
		idle    = 6 * time.Second
		take    = 5
		credit  = take + 2 // the last are in doubt
	)
	for _, tt := range []struct {
		name  string
		leave func(c *testnet.Consumer, way *testnet.Relay)
		hops  int
		limit time.Duration
	}{
		{"closes", func(c *testnet.Consumer, _ *testnet.Relay) { c.Close() }, rig.Scale(12, 60), 5 * time.Second},
		{"drops its connection", func(_ *testnet.Consumer, way *testnet.Relay) { way.Cut() }, rig.Scale(12, 60), 5 * time.Second},
		{"goes silent", func(_ *testnet.Consumer, way *testnet.Relay) { way.Blackhole() }, rig.Scale(3, 6), idle + 5*time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			n := testnet.New(t, "A-B B-C C-A", testnet.Options{
				RouterAttrs: "    defaultDistribution: unavailable",
				Clients:     fmt.Sprintf("    linkCapacity: 100\n    idleTimeoutSeconds: %.0f\n", idle.Seconds()), Conf: testnet.Distributions})
			ways := map[string]*testnet.Relay{}
			for _, id := range n.IDs {
				ways[id] = testnet.NewRelay(t, func() string { return strings.TrimPrefix(n.URL(id), "amqp://") })
			}
			ctx, cancel := context.WithCancel(t.Context())
			p := n.Producer(t, "C", address)
			var waits sync.WaitGroup
			var longest time.Duration
			outcomes := &testnet.Tally{Count: map[string]any{}}
			sent := make(chan int)
			go func() {
				i := 0
				defer func() { sent <- i }()
				tick := time.NewTicker(time.Millisecond)
				defer tick.Stop()
				for ; ; i++ {
					<-tick.C
					start := time.Now()
					receipt, err := p.S.SendWithReceipt(ctx, testnet.TextMessage(fmt.Sprint(i)), nil)
					if err != nil {
						return
					}
					longest = max(longest, time.Since(start))
					waits.Go(func() {
						if state, err := receipt.Wait(p.G.Ctx); err == nil {
							outcomes.Add(testnet.OutcomeName(state))
						}
					})
				}
			}()
			seen := map[string]bool{}
			for hop := range tt.hops {
				id := n.IDs[hop%3]
				g := n.GoClient(t, id)
				g.URL = "amqp://" + ways[id].Addr
				c := &testnet.Consumer{G: g, At: id, R: g.Receiver(g.Session(), address, &goamqp.ReceiverOptions{Credit: -1})}
				start := time.Now()
				g.Must(c.R.IssueCredit(credit))
				for range take {
					m := c.Take()
					if body := fmt.Sprint(m.Value); seen[body] {
						t.Errorf("message %s arrived twice", body)
					} else {
						seen[body] = true
					}
				}
				if took := time.Since(start); took > tt.limit {
					t.Errorf("hop %d: %d messages at %s took %v, want at most %v", hop, take, id, took, tt.limit)
				}
				tt.leave(c, ways[id])
			}
			cancel()
			count := <-sent
			if longest > tt.limit {
				t.Errorf("the sender waited for %v, want at most %v", longest, tt.limit)
			}
			for _, id := range n.IDs {
				n.WaitAddress(id, address, 0, 0)
			}
			waits.Wait()
			sum := 0
			for _, k := range outcomes.Count {
				sum += int(rig.Number(k))
			}
			if sum != count {
				t.Errorf("%d of %d messages have an outcome: %v", sum, count, outcomes.Count)
			}
			t.Logf("the sender waited for %v at most; outcomes %v", longest.Round(time.Millisecond), outcomes.Count)
		})
	}
}

// FC U21 without edges: one copy for each receiver, and the strongest outcome:
// rejected, accepted, modified, released (RT F35).
func TestNetworkU21MulticastOutcomes(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "A-B B-C C-A", testnet.Options{Conf: testnet.Distributions})
	const address, count = "multicast/x", 100
	var consumers []*testnet.Consumer
	for _, id := range []string{"A", "B", "C", "C", "B"} {
		consumers = append(consumers, n.Consumer(t, id, address))
	}
	// waitAll waits until all routers count all receivers, with one more at the router extra.
	waitAll := func(extra string) {
		t.Helper()
		for id, local := range map[string]int64{"A": 1, "B": 2, "C": 2} {
			if id == extra {
				local++
			}
			n.WaitAddress(id, address, local, 2)
		}
	}
	waitAll("")
	p := n.Producer(t, "A", address)
	answer := map[string]func(c *testnet.Consumer, m *goamqp.Message) error{
		"accept":  func(c *testnet.Consumer, m *goamqp.Message) error { return c.R.AcceptMessage(c.G.Ctx, m) },
		"release": func(c *testnet.Consumer, m *goamqp.Message) error { return c.R.ReleaseMessage(c.G.Ctx, m) },
		"reject":  func(c *testnet.Consumer, m *goamqp.Message) error { return c.R.RejectMessage(c.G.Ctx, m, nil) },
	}
	for _, tt := range []struct{ name, one, others, want string }{
		{"all accept", "accept", "accept", "accepted"},
		{"one rejects", "reject", "accept", "rejected"},
		{"one releases", "release", "accept", "accepted"},
		{"all release", "release", "release", "released"},
		{"all reject", "reject", "reject", "rejected"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for i := range count {
				receipt := p.Send(testnet.TextMessage(fmt.Sprint(i)))
				for k, c := range consumers {
					m := c.Next()
					if m.Value != fmt.Sprint(i) {
						t.Fatalf("receiver %d at %s got %v, want %d", k, c.At, m.Value, i)
					}
					how := tt.others
					if k == i%len(consumers) {
						how = tt.one
					}
					p.G.Must(answer[how](c, m))
				}
				if o := p.Outcome(receipt); o != tt.want {
					t.Fatalf("message %d: outcome %s, want %s", i, o, tt.want)
				}
			}
		})
	}
	testnet.CheckNothingReceived(t, consumers...)

	// One receiver takes its copies and disconnects, and no outcome is decided until then. Its copies count as modified, which
	// outranks released but not accepted.
	for _, tt := range []struct{ name, others, want string }{
		{"one leaves, the others accept", "accept", "accepted"},
		{"one leaves, the others release", "release", "modified"},
		{"one leaves, the others reject", "reject", "rejected"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for k, id := range []string{"A", "B", "C"} {
				leaver, way := consumerByRelay(n, t, id, address)
				waitAll(id)
				var receipts []goamqp.SendReceipt
				for i := range 20 {
					body := fmt.Sprint(k, "/", i)
					receipts = append(receipts, p.Send(testnet.TextMessage(body)))
					for _, c := range append(consumers[:len(consumers):len(consumers)], leaver) {
						m := c.Next()
						if m.Value != body {
							t.Fatalf("the receiver at %s got %v, want %s", c.At, m.Value, body)
						}
						if c != leaver {
							p.G.Must(answer[tt.others](c, m))
						}
					}
				}
				early, done := context.WithTimeout(p.G.Ctx, testnet.Silence)
				if state, err := receipts[0].Wait(early); err == nil {
					t.Errorf("outcome %s before the receiver at %s had left", testnet.OutcomeName(state), id)
				}
				done()
				way.Cut()
				for i, receipt := range receipts {
					if o := p.Outcome(receipt); o != tt.want {
						t.Fatalf("message %d of the receiver at %s: outcome %s, want %s", i, id, o, tt.want)
					}
				}
				waitAll("")
			}
		})
	}
	testnet.CheckNothingReceived(t, consumers...)
}

// consumerByRelay returns a consumer whose connection can be cut.
func consumerByRelay(n *testnet.Network, t *testing.T, id, address string) (*testnet.Consumer, *testnet.Relay) {
	t.Helper()
	way := testnet.NewRelay(t, func() string { return strings.TrimPrefix(n.URL(id), "amqp://") })
	g := n.GoClient(t, id)
	g.URL = "amqp://" + way.Addr
	return &testnet.Consumer{G: g, At: id, R: g.Receiver(g.Session(), address, &goamqp.ReceiverOptions{Credit: 200})}, way
}

// FC U22 across routers.
func TestNetworkU22OddAddresses(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "A-B", testnet.Options{Processes: true})
	good, err := json.Marshal(map[string]any{
		"named": []any{"accepted"}, "anonymous": "accepted", "received": []any{"anonymous", "named"}, "shown": true,
	})
	if err != nil {
		t.Fatal(err)
	}
	for name, got := range runNetworkCase(n, t, "u22") {
		t.Run(name, func(t *testing.T) {
			got, _ := got.(map[string]any)
			if name == "empty" {
				if o := got["anonymous"]; o != "released" && o != "rejected" {
					t.Errorf("outcome %v, want released or rejected", o)
				}
				return
			}
			testnet.CheckReport(t, got, string(good))
		})
	}
}
