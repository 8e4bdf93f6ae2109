package testnet

import (
	"encoding/json"
	"reflect"
	"sync"
	"testing"

	"qdrouter/tests/internal/rig"
)

// BrokerScenarios are the scenarios of tests/clients/python/broker.py and their reports. A link route to the broker must not change
// the reports.
var BrokerScenarios = []Scenario{
	{Name: "selector", Want: `{"filters": {"selector": "colour = 'blue'"}, "received": [1, 3, 5]}`},
	{Name: "drain", Want: `{"received": 3, "drained": 7, "credit": 0}`},
	{Name: "transactions", Want: `{"log": ["aborted", "committed", "a", "b", "aborted", "a", "b", "committed"]}`},
	{Name: "dynamic", Want: `{"dynamic": true, "named": true, "properties": {"lifetime-policy": "Described(ulong(43), [])"}}`},
}

// A Scenario is an exchange that every client performs in the same way, and so with the same report. The field But has the
// reports of libraries that cannot observe all of it.
type Scenario struct {
	Name string
	Row  string            // its row in docs/reference/details/tested-clients.md, if any
	Want string            // the report, as JSON
	But  map[string]string // a different report, by client name
}

// CheckReport compares a report with the expected JSON.
func CheckReport(t *testing.T, got rig.Report, want string) {
	t.Helper()
	var w rig.Report
	if err := json.Unmarshal([]byte(want), &w); err != nil {
		t.Fatalf("%s: %v", want, err)
	}
	if !reflect.DeepEqual(got, w) {
		g, err := json.Marshal(got)
		if err != nil {
			t.Fatal(err)
		}
		w, err := json.Marshal(w)
		if err != nil {
			t.Fatal(err)
		}
		t.Errorf("report\n got %s\nwant %s", g, w)
	}
}

// Tally counts outcomes by name. It is safe for concurrent use.
type Tally struct {
	mu    sync.Mutex
	Count map[string]any
}

// Add counts one outcome.
func (o *Tally) Add(name string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	n, _ := o.Count[name].(float64)
	o.Count[name] = n + 1
}
