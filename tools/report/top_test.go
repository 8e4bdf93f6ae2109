package report

import (
	"context"
	"strings"
	"testing"
	"time"

	"qdrouter/management/client"
)

const topTables = `{
	"operations": {"GET-MGMT-NODES": []},
	"router": {"attributeNames": ["id", "mode"], "results": [["A", "standalone"]]},
	"connection": {"attributeNames": ["identity", "host", "container", "user", "role"], "results": [
		["1", "10.0.0.1:1", "billing", "anna", "normal"], ["2", "10.0.0.2:1", "shop", "anonymous", "normal"],
		["3", "10.0.0.3:1", "broker", null, "route-container"], ["4", "10.0.0.4:1", "me", null, "normal"]
	]},
	"router.link": {"attributeNames": ["identity", "linkType", "linkDir", "connectionId", "owningAddr", "deliveryCount", "undeliveredCount",
			"unsettledCount", "zeroCreditSeconds"], "results": [
		["1", "endpoint", "in", "2", "M0orders", COUNT, 0, 5, 0],
		["2", "endpoint", "out", "3", "M0orders", COUNT, 0, 0, 0],
		["3", "endpoint", "in", "3", "M1orders", COUNT, 0, 0, 0],
		["4", "endpoint", "out", "1", "M1orders", COUNT, 1200, 250, 0],
		["5", "endpoint", "in", "2", "M0held/by/a/consumer/that/does/not/settle/what/it/was/given", 7, 0, 0, 90],
		["6", "endpoint", "in", "4", "M0$management", COUNT, 0, 0, 0],
		["7", "inter-router", "out", "9", null, COUNT, 0, 0, 0]
	]}
}`

// Rows are sorted by rate, then by backlog. Messages that pass through a broker are counted once, and a long name is truncated to
// fit the numbers.
func TestTop(t *testing.T) {
	now := atThree()
	looks := 0
	open := func(context.Context, string) (*client.Agent, error) {
		return client.NewAgent(func(ctx context.Context, r client.Request) (client.Reply, error) {
			count := "1000"
			if strings.HasSuffix(r.Properties.Text("entityType"), "router.link") {
				if looks++; looks == 2 {
					now, count = now.Add(2*time.Second), "5000"
				}
			}
			return fakeOf(t, strings.ReplaceAll(topTables, "COUNT", count)).call(ctx, r)
		}), nil
	}
	var out strings.Builder
	err := Top(t.Context(), open, "$management", Options{Now: func() time.Time { return now }, Self: "me"},
		Screen{Out: &out, Size: func() (int, int) { return 72, 24 }})
	const want = `03:01:02  A  in 4,000/s  out 4,000/s  7 links

address                        in/s out/s undel unsett  send  recv  blkd
orders                        2,000 2,000 1,200    250     2     2     -
held/by/a/consumer/that/does…     0     0     0      0     1     0   90s

client                         in/s out/s undel unsett  send  recv  blkd
broker at 10.0.0.3:1          2,000 2,000     0      0     1     1     -
billing (user anna) at 10.0.…     0 2,000 1,200    250     0     1     -
shop at 10.0.0.2:1            2,000     0     0      0     2     0   90s
`
	if err != nil || out.String() != want {
		t.Errorf("%v, got\n%s\nwant\n%s", err, &out, want)
	}
}

// A key press re-sorts immediately, and the terminal mode is restored on exit.
func TestTopByKeys(t *testing.T) {
	open := func(context.Context, string) (*client.Agent, error) {
		return client.NewAgent(fakeOf(t, strings.ReplaceAll(topTables, "COUNT", "1")).call), nil
	}
	for key, first := range map[byte]string{'u': "billing", 'b': "shop"} {
		keys, restored := make(chan byte, 2), false
		keys <- key
		keys <- 'q'
		var out strings.Builder
		err := Top(t.Context(), open, "$management", Options{Now: atThree}, Screen{Out: &out, Every: time.Hour, Flush: func() error { return nil },
			Keys: func() (<-chan byte, func()) { return keys, func() { restored = true } }})
		if err != nil || !restored || !strings.Contains(out.String(), "blkd\r\n"+first) {
			t.Errorf("%c: %v, restored %v, want %s first in\n%s", key, err, restored, first, &out)
		}
	}
}
