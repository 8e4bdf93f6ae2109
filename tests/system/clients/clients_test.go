package clients

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// A client runs one scenario with the AMQP library it is named after.
type client struct {
	name string
	run  func(t *testing.T, url, scenario string, args ...string) rig.Report
}

var clients = []client{
	{"proton-reactor", func(t *testing.T, url, scenario string, args ...string) rig.Report {
		t.Helper()
		return rig.Python(t, "reactor.py", append([]string{url, scenario}, args...)...)
	}},
	{"proton-blocking", func(t *testing.T, url, scenario string, args ...string) rig.Report {
		t.Helper()
		return rig.Python(t, "blocking.py", append([]string{url, scenario}, args...)...)
	}},
	{"rhea", func(t *testing.T, url, scenario string, args ...string) rig.Report {
		t.Helper()
		return rig.Node(t, "client.js", append([]string{url, scenario}, args...)...)
	}},
	{"go-amqp", func(t *testing.T, url, scenario string, args ...string) rig.Report {
		t.Helper()
		return goAMQP(t, url, scenario, args...)
	}},
}

var scenarios = []testnet.Scenario{
	{Name: "unsettled", Row: "send and receive", Want: `{"received": 20, "presettled": 0, "outcomes": {"accepted": 20}}`},
	{Name: "presettled", Row: "settled by the sender", Want: `{"received": 20, "presettled": 20, "outcomes": {}}`},
	// RT F72: condition and description, and both flags and the annotations of modified, reach the sender.
	{Name: "rejected", Row: "reject, with condition and description", Want: `{"received": 20, "presettled": 0, "outcomes": {"rejected": 20},
		"condition": "test:refused", "description": "not today"}`},
	{Name: "released", Row: "release", Want: `{"received": 20, "presettled": 0, "outcomes": {"released": 20}}`},
	{Name: "modified", Row: "modify, with annotations", Want: `{"received": 20, "presettled": 0, "outcomes": {"modified": 20},
		"failed": true, "undeliverable": true, "annotations": {"why": "later"}}`},

	{Name: "at-most-once", Want: `{"received": 20, "presettled": 20, "outcomes": {}}`},
	// RT F75: settled deliveries for a receiver that asks for them, accepted towards the sender.
	{Name: "settled-for-receiver", Row: "receive settled messages only", Want: `{"received": 20, "presettled": 20, "outcomes": {"accepted": 20}}`},
	// RT 2.9: the receiver disconnects without settling, and the sender resends.
	{Name: "at-least-once", Row: "at least once: a receiver leaves with a message", Want: `{"received": 2, "outcomes": {"modified": 1, "accepted": 1}}`},
	// RT F70: the receiver accepts, the sender settles, then the receiver.
	{Name: "exactly-once", Row: "exactly once: the receiver settles second", Want: `{"received": 20, "accepted_unsettled": 20, "settled_by_sender": 20}`,
		// The router answers first (RT E13), and go-amqp closes a link that does not get the mode it asked for.
		But: map[string]string{"go-amqp": `{"refused": "receiver settlement mode \"second\" requested, received \"first\" from server"}`}},

	{Name: "large", Row: "a message of 10 MB", Want: `{"received": 1, "presettled": 0, "outcomes": {"accepted": 1}, "bytes": 10485760, "intact": true}`},
	// RT E50.
	{Name: "drain", Row: "drain", Want: `{"received": 3, "drained": 7, "credit_after_drain": 0, "received_later": 1}`,
		// go-amqp does not report how much credit was drained.
		But: map[string]string{"go-amqp": `{"received": 3, "received_later": 1}`}},
	// RT E33: the form of a dynamic address.
	{Name: "request-response", Row: "request and response", Want: `{"replies": ["ONE", "TWO", "THREE"], "reply_to": "amqp:/_topo/0/R/temp.*"}`},
	// RT E44, E45, E47.
	{Name: "credit", Row: "credit follows the consumers", Want: `{"without_consumer": 0, "with_consumer": 250, "consumer_left": 250,
		"outcome_without_consumer": "released", "drained": 249, "credit_after_drain": 0, "with_consumer_again": 250}`,
		But: map[string]string{
			// No call of the blocking API answers a drain.
			"proton-blocking": `{"without_consumer": 0, "with_consumer": 250, "consumer_left": 250,
				"outcome_without_consumer": "released", "drain_wanted_of": 249}`,
			// go-amqp does not expose credit; a send either proceeds or blocks.
			"go-amqp": `{"without_consumer": "waits", "with_consumer": "sends", "outcome_without_consumer": "released"}`,
		}},
}

// The table in docs/reference/details/tested-clients.md matches the scenarios of TestClients.
func TestClientsPage(t *testing.T) {
	names := map[string]string{"proton-reactor": "Proton Python, `MessagingHandler`", "proton-blocking": "Proton Python, `BlockingConnection`"}
	heads, rule := "| ", "| ---"
	for _, c := range clients {
		heads, rule = heads+" | "+cmp.Or(names[c.name], c.name), rule+" | ---"
	}
	table := heads + " |\n" + rule + " |\n"
	for _, s := range scenarios {
		if s.Row == "" {
			continue
		}
		table += "| " + s.Row
		for _, c := range clients {
			mark := "✓"
			if strings.Contains(s.But[c.name], "refused") {
				mark = "✗ ³"
			}
			table += " | " + mark
		}
		table += " |\n"
	}
	if !strings.Contains(rig.ReadFile(t, "docs/reference/details/tested-clients.md"), "\n\n"+table+"\n") {
		t.Errorf("docs/reference/details/tested-clients.md has not this table:\n%s", table)
	}
}

func TestClients(t *testing.T) {
	t.Parallel()
	r := rig.Start(t, rig.Config{})
	before := r.Counts(t)
	for _, c := range clients {
		t.Run(c.name, func(t *testing.T) {
			for i, s := range scenarios {
				t.Run(s.Name, func(t *testing.T) {
					want := s.Want
					if other, ok := s.But[c.name]; ok {
						want = other
					}
					address := fmt.Sprintf("clients/%s.%d", c.name, i)
					testnet.CheckReport(t, c.run(t, r.URL(t), s.Name, address), want)
				})
			}
		})
	}
	r.CheckHealthy(t, before)
}

// Fifty clients of four libraries run at the same time. Those of each library form a ring: each sends to the next and receives from
// the previous one.
func TestFiftyConcurrentClients(t *testing.T) {
	r := rig.Start(t, rig.Config{})
	before := r.Counts(t)
	numbers := map[string]int{"proton-reactor": 15, "proton-blocking": 10, "rhea": 10, "go-amqp": 15}
	t.Run("together", func(t *testing.T) {
		for _, c := range clients {
			t.Run(c.name, func(t *testing.T) {
				t.Parallel()
				n := numbers[c.name]
				report := c.run(t, r.URL(t), "ring", "ring/"+c.name, fmt.Sprint(n))
				testnet.CheckReport(t, report, fmt.Sprintf(`{"clients": %d, "received": %d, "outcomes": {"accepted": %d}}`, n, 20*n, 20*n))
			})
		}
	})
	r.CheckHealthy(t, before)
}
