package abuse

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// tests/clients/python/field.py runs and describes the field cases of this file. Their counts are reduced to keep the suite fast;
// QDROUTER_FULL=1 restores them.

// runFieldCase starts a router, runs one case against it, and makes the final health checks. The word PID in args is replaced by
// the router's process id.
func runFieldCase(t *testing.T, c rig.Config, name string, args ...string) (*rig.Router, rig.Report) {
	t.Helper()
	r := rig.Start(t, c)
	before := r.Counts(t)
	args = append([]string{r.URL(t), name}, args...)
	for i, arg := range args {
		if arg == "PID" {
			args[i] = fmt.Sprint(r.PID())
		}
	}
	report := rig.Python(t, "field.py", args...)
	r.CheckHealthy(t, before)
	return r, report
}

// slack is the growth of resident memory that is not a leak, in addition to the 5% that the field cases allow. It covers memory
// that Go's collector retains.
const slack = 8 << 20

// checkNoGrowth checks that memory use after many repetitions is about the same as after a few.
func checkNoGrowth(t *testing.T, few, many int64) {
	t.Helper()
	if many > few+max(few/20, slack) && !rig.Raced() {
		t.Errorf("resident memory went from %d to %d KiB over the repetitions", few>>10, many>>10)
	}
}

// reportedRSS returns the resident sizes in a report's field "rss".
func reportedRSS(t *testing.T, report rig.Report) []int64 {
	t.Helper()
	list, _ := report["rss"].([]any)
	var sizes []int64
	for _, v := range list {
		sizes = append(sizes, rig.Number(v))
	}
	if len(sizes) == 0 {
		t.Fatalf("report has no memory sizes: %v", report)
	}
	return sizes
}

// FC U10: sessions are torn down under load. The receiver sees none of the unfinished messages, the connection stays open, and
// memory does not grow.
func TestU10SessionsTornDownUnderLoad(t *testing.T) {
	const want = `{"error": null, "whole": ["good"], "outcomes": {"accepted": 1}}`
	for _, end := range []string{"end", "close"} {
		t.Run(end, func(t *testing.T) {
			_, report := runFieldCase(t, rig.Config{}, "u10", "PID", "10", "100", end)
			sizes := reportedRSS(t, report)
			checkNoGrowth(t, sizes[1], sizes[9])
			delete(report, "rss")
			testnet.CheckReport(t, report, want)
		})
	}
	t.Run("while attaches are refused", func(t *testing.T) {
		_, report := runFieldCase(t, rig.Config{
			Router: "defaultDistribution: unavailable",
			Extra:  "address {\n    prefix: s\n    distribution: balanced\n}\n",
		}, "u10_refused", "10", "100")
		testnet.CheckReport(t, report, want)
	})
}

// FC U11 on one router: the tail of a large message.
func TestU11TailOfALargeMessage(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"close", "drop"} {
		t.Run("a settled message, then "+how, func(t *testing.T) {
			_, report := runFieldCase(t, rig.Config{}, "u11_close", how)
			testnet.CheckReport(t, report, `{"intact": true, "aborted": 0}`)
		})
	}
	t.Run("the receiver leaves after the first", func(t *testing.T) {
		_, report := runFieldCase(t, rig.Config{}, "u11_leave", "50")
		var sum int64
		outcomes, _ := report["outcomes"].(map[string]any)
		for name, n := range outcomes {
			if !slices.Contains([]string{"accepted", "modified", "released"}, name) {
				t.Errorf("outcome %s", name)
			}
			sum += rig.Number(n)
		}
		if sum != 50 {
			t.Errorf("%d outcomes, want 50: %v", sum, outcomes)
		}
		if accepted, received := rig.Number(outcomes["accepted"]), rig.Number(report["received"]); accepted < received {
			t.Errorf("%d accepted of the %d received and accepted before the receiver left", accepted, received)
		}
		if seconds, _ := report["seconds"].(float64); seconds > 15 {
			t.Errorf("outcomes took %v s, want at most 15", seconds)
		}
	})
	t.Run("settled, and a new receiver", func(t *testing.T) {
		_, report := runFieldCase(t, rig.Config{}, "u11_settled", "50")
		testnet.CheckReport(t, report, `{"later": 25}`)
	})
}

// FC U12 on one router: aborted deliveries. No receiver sees any of them, the
// good message arrives, credit is as at the start, memory is flat.
func TestU12AbortedDeliveries(t *testing.T) {
	tests := []struct {
		name, address       string
		receivers, thirsty  int
		count, size, copies int
	}{
		{"half of 40 kB", "abort", 1, 0, rig.Scale(1000, 10000), 20000, 1},
		{"the first frame only", "abort", 1, 0, rig.Scale(1000, 10000), 10000, 1},
		{"forwarded while arriving", "abort", 1, 0, rig.Scale(100, 1000), 400000, 1},
		{"multicast with a receiver without credit", "multicast/abort", 3, 1, rig.Scale(1000, 10000), 20000, 3},
		{"multicast forwarded while arriving", "multicast/abort", 3, 1, rig.Scale(100, 1000), 400000, 3},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			_, report := runFieldCase(t, rig.Config{Extra: testnet.Distributions}, "u12", "PID", tt.address,
				fmt.Sprint(tt.receivers), fmt.Sprint(tt.thirsty), fmt.Sprint(tt.count), fmt.Sprint(tt.size))
			checkNoGrowth(t, rig.Number(report["rss_early"]), rig.Number(report["rss_late"]))
			delete(report, "rss_early")
			delete(report, "rss_late")
			whole := slices.Repeat([]any{[]any{"good"}}, tt.copies)
			want, err := json.Marshal(map[string]any{
				"credit_at_start": 250, "credit_at_end": 250, "whole": whole, "partial": 0,
				"outcomes": map[string]int{"accepted": 1},
			})
			if err != nil {
				t.Fatal(err)
			}
			testnet.CheckReport(t, report, string(want))
		})
	}
}

// FC U14: anonymous and named senders to addresses without a consumer.
func TestU14NoConsumer(t *testing.T) {
	t.Parallel()
	c := rig.Config{Router: "defaultDistribution: unavailable", Extra: testnet.Distributions}
	t.Run("anonymous", func(t *testing.T) {
		_, report := runFieldCase(t, c, "u14_anonymous", "2000", "unsettled")
		testnet.CheckReport(t, report, `{"detached": false, "conditions": {"amqp:not-found": 500}, "outcomes": {
			"closest": {"released": 500}, "balanced": {"released": 500}, "multicast": {"released": 500},
			"unknown": {"rejected": 500}}}`)
	})
	t.Run("anonymous and settled", func(t *testing.T) {
		// An unavailable address would detach the sender (RT E60a).
		_, report := runFieldCase(t, rig.Config{Extra: testnet.Distributions}, "u14_anonymous", "2000", "settled")
		if report["detached"] != false {
			t.Error("the sender was detached")
		}
		if n := rig.Number(report["dropped"]); n != 2000 {
			t.Errorf("%d counted as dropped, want 2000", n)
		}
	})
	t.Run("named", func(t *testing.T) {
		_, report := runFieldCase(t, c, "u14_named")
		testnet.CheckReport(t, report, `{
			"closest": {"outcomes": {"released": 1}, "credit": 249},
			"balanced": {"outcomes": {"released": 1}, "credit": 249},
			"multicast": {"outcomes": {"released": 1}, "credit": 249},
			"unknown": {"error": "amqp:not-found", "target": null}}`)
	})
}

// FC U19: the outcomes of 20 messages when their receiver dies after prefetching 10 and accepting one (RT 2.9, F54).
func TestU19PrefetchAndSuddenDeath(t *testing.T) {
	t.Parallel()
	_, report := runFieldCase(t, rig.Config{}, "u19")
	outcomes, _ := report["outcomes"].(map[string]any)
	n := func(name string) int64 { return rig.Number(outcomes[name]) }
	second := rig.Number(report["to_second"])
	if n("modified") != 9 || n("accepted") != 1+second || n("released") != 10-second || len(outcomes) > 3 {
		t.Errorf("outcomes %v with %d to the second receiver; want 1 accepted, 9 modified, and the other 10 released or accepted by the second",
			outcomes, second)
	}
	if report["delivered_again"] != false {
		t.Error("the accepted message was delivered again")
	}
}

// FC U22 on one router: unusual addresses. Each one carries a message from a named and from an anonymous sender, and is displayed
// in full. The empty address is not silently dropped, and the log line for the long one is truncated.
func TestU22OddAddresses(t *testing.T) {
	t.Parallel()
	r, report := runFieldCase(t, rig.Config{Extra: "log {\n    module: ROUTER_CORE\n    enable: info+\n}\n"}, "u22")
	good, err := json.Marshal(map[string]any{
		"named": []any{"accepted"}, "anonymous": "accepted", "received": []any{"anonymous", "named"}, "shown": true,
	})
	if err != nil {
		t.Fatal(err)
	}
	for name, got := range report {
		t.Run(name, func(t *testing.T) {
			got, _ := got.(map[string]any)
			if name == "empty" {
				if outcome := got["anonymous"]; outcome != "released" && outcome != "rejected" {
					t.Errorf("outcome %v, want released or rejected", outcome)
				}
				return
			}
			testnet.CheckReport(t, got, string(good))
		})
	}
	const longest = 2047 + 100 // bytes: the text (CFG G7), plus time, module and level
	for _, line := range r.Log() {
		if len(line) > longest {
			t.Errorf("a log line of %d bytes is too long; it starts with %s", len(line), line[:200])
		}
	}
}

// FC U30: many links, churn, and clients that vanish.
func TestU30ManyLinks(t *testing.T) {
	t.Run("links", func(t *testing.T) {
		r := rig.Start(t, rig.Config{})
		before := r.Counts(t)
		connections, links := 10, rig.Scale(200, 1000)
		report := rig.Python(t, "field.py", r.URL(t), "u30_links", fmt.Sprint(r.PID()), fmt.Sprint(connections), fmt.Sprint(links))
		n := int64(connections * links)
		if got := rig.Number(report["right"]); got != n {
			t.Errorf("%d receivers got their message, want %d; outcomes %v", got, n, report["outcomes"])
		}
		if seconds, _ := report["seconds"].(float64); seconds > 30 {
			t.Errorf("took %v s, want at most 30", seconds)
		}
		r.CheckHealthy(t, before)
		if rig.Raced() {
			return
		}
		start, full := rig.Number(report["rss_start"]), rig.Number(report["rss_links"])
		if grown := full - start; grown > n*20_000 {
			t.Errorf("%d links take %d KiB, want under 20 kB each", n, grown>>10)
		}
		var now int64
		rig.Eventually(t, time.Minute, func() bool {
			now = r.RSS(t)
			return now <= start+max(start/5, slack)
		}, func() string {
			return fmt.Sprintf("memory is %d KiB, was %d at the start and %d with the links", now>>10, start>>10, full>>10)
		})
	})
	t.Run("churn", func(t *testing.T) {
		_, report := runFieldCase(t, rig.Config{}, "u30_churn", "PID", fmt.Sprint(rig.Scale(200, 400)), "100")
		sizes := reportedRSS(t, report)
		const warm = 80 // rounds, whose garbage fills the heap up to its first collection
		checkNoGrowth(t, slices.Max(sizes[:warm]), slices.Max(sizes[warm:]))
		if report["error"] != nil {
			t.Errorf("connection failed: %v", report["error"])
		}
	})
	t.Run("vanish", func(t *testing.T) {
		n := rig.Scale(100, 2000)
		_, report := runFieldCase(t, rig.Config{Listener: "idleTimeoutSeconds: 2"}, "u30_vanish", fmt.Sprint(n))
		testnet.CheckReport(t, report, fmt.Sprintf(`{"vanished": %d, "back": true}`, n))
	})
}
