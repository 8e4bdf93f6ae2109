package report

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"qdrouter/management/client"
)

// sharedTables returns the tables of a router with these values of uptimeSeconds, sharedSerial and sharedError.
func sharedTables(values string) string {
	return `{"router": {"attributeNames": ["uptimeSeconds", "sharedSerial", "sharedError"], "results": [[` + values + `]]}}`
}

// rolloutOf returns the report for the router Hub, which has serial 8 and knows the offline site Away.
// sites has the tables of its edge routers, or "" for one that does not answer.
func rolloutOf(t *testing.T, sites map[string]string, opts Options) string {
	t.Helper()
	var uplinks []string
	routers := map[string]*fakeRouter{}
	for id, tables := range sites {
		uplinks = append(uplinks, fmt.Sprintf(`["edge", "in", %q]`, id))
		if tables != "" {
			routers["_edge/"+id+"/$management"] = fakeOf(t, tables)
		}
	}
	routers["$management"] = fakeOf(t, `{"operations": {"GET-MGMT-NODES": []},
		"router": {"attributeNames": ["id", "mode", "uptimeSeconds", "sharedSerial", "sharedError"], "results": [["Hub", "interior", 1, 8, null]]},
		"knownBroker": {"attributeNames": ["router", "online"], "results": [["Hub", false], ["Away", false], ["Away", false], ["Beyond", true]]},
		"connection": {"attributeNames": ["role", "dir", "container"], "results": [`+strings.Join(uplinks, ",")+`]}}`)
	open := func(_ context.Context, address string) (*client.Agent, error) {
		return client.NewAgent(func(ctx context.Context, r client.Request) (client.Reply, error) {
			if routers[address] == nil {
				return client.Reply{}, client.Failf("Timeout", "no reply")
			}
			return routers[address].call(ctx, r)
		}), nil
	}
	opts.Now, opts.Concurrent = atThree, true
	var out strings.Builder
	if err := Rollout(t.Context(), open, "$management", opts, &out); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

var sitesOfEveryState = map[string]string{
	"New":    sharedTables(`1, 8, null`),
	"Late":   sharedTables(`1, 7, null`),
	"R":      sharedTables(`1, 7, "Router R has refused R.sales"`),
	"S":      sharedTables(`1, 7, "Router S has refused S.sales"`),
	"T":      sharedTables(`1, 7, "Router T has a\nfault"`),
	"Empty":  sharedTables(`1, 0, "Router Empty has no shared file"`),
	"Own":    sharedTables(`1, null, null`),
	"Tenant": sharedTables(`null, null, null`),
	"Old":    `{"router": {"attributeNames": ["uptimeSeconds"], "results": [[1]]}}`,
	"Silent": "",
}

func TestRolloutGroupsBySerialAndError(t *testing.T) {
	const want = `serial 8: 2 routers (Hub, New)
serial 7: 4 routers (Late, R, S, T)
  R: Router R has refused R.sales
    likewise 1 router (S)
  T: Router T has a\nfault
no shared file yet: 1 router (Empty)
  Empty: Router Empty has no shared file
no sharedConfiguration section: 1 router (Own)
Qpid Dispatch, without shared files: 1 router (Old)
not reached: 3 routers (Away, Silent, Tenant)
  Away: it has stopped or is disconnected
  Silent: it does not answer: no reply
  Tenant: this user needs management rights for the whole router
`
	if got := rolloutOf(t, sitesOfEveryState, Options{}); got != want {
		t.Errorf("--rollout prints\n%s\nwant\n%s", got, want)
	}
}

func TestRolloutAsJSON(t *testing.T) {
	var document struct {
		Report  string
		Routers []map[string]any
	}
	text := rolloutOf(t, sitesOfEveryState, Options{JSON: true})
	if err := json.Unmarshal([]byte(text), &document); err != nil || document.Report != "rollout" {
		t.Fatalf("%v in\n%s", err, text)
	}
	got := map[any]string{}
	for _, r := range document.Routers {
		got[r["id"]] = fmt.Sprintf("%v %v %v", r["state"], r["sharedSerial"], r["error"])
	}
	for id, want := range map[string]string{
		"Hub": "applied 8 <nil>", "S": "applied 7 Router S has refused S.sales", "Empty": "missing 0 Router Empty has no shared file",
		"Own": "unconfigured <nil> <nil>", "Old": "unsupported <nil> <nil>", "Away": "unknown <nil> it has stopped or is disconnected",
	} {
		if got[id] != want {
			t.Errorf("router %s is %q, want %q", id, got[id], want)
		}
	}
}

func TestRolloutOfAFleetStaysShort(t *testing.T) {
	const fleet, maxLines, maxBytes = 1000, 25, 3000
	sites := map[string]string{}
	for i := range fleet {
		id := fmt.Sprintf("S%03d", i)
		sites[id] = []string{
			sharedTables(`1, 8, null`), sharedTables(`1, 7, "Router ` + id + ` has refused"`), sharedTables(fmt.Sprintf(`1, 6, "fault %d"`, i)), "",
		}[i%4]
	}
	text := rolloutOf(t, sites, Options{})
	for _, want := range []string{"serial 8: 251 routers (Hub, S000, ", "likewise 249 routers (S005, ", "other errors at 245 routers", "not reached: 251 routers (Away, S003, "} {
		if !strings.Contains(text, want) {
			t.Errorf("--rollout lacks %q:\n%s", want, text)
		}
	}
	if strings.Count(text, "\n") > maxLines || len(text) > maxBytes {
		t.Errorf("--rollout prints more than %d lines or %d bytes:\n%s", maxLines, maxBytes, text)
	}
	if listed := strings.Count(rolloutOf(t, sites, Options{JSON: true}), `"id"`); listed != fleet+2 {
		t.Errorf("--rollout --json lists %d routers, want %d", listed, fleet+2)
	}
}

func TestGeneralShowsTheSharedFileOnlyWhereItIsConfigured(t *testing.T) {
	for values, want := range map[string]string{
		`1, null, null`:   "",
		`1, 7, null`:      "Shared Serial 7",
		`1, 0, "refused"`: "Shared Serial 0 Shared Error refused",
	} {
		var out strings.Builder
		p := &routerView{ctx: t.Context(), agent: client.NewAgent(fakeOf(t, sharedTables(values)).call), out: &out}
		if err := p.printGeneral(false); err != nil {
			t.Fatal(err)
		}
		_, got, _ := strings.Cut(strings.Join(strings.Fields(out.String()), " "), "000:00:00:01")
		if strings.TrimSpace(got) != want {
			t.Errorf("%s: -g prints\n%s\nwant %q after the uptime", values, &out, want)
		}
	}
}

func TestRolloutCutsLongError(t *testing.T) {
	sites := map[string]string{"Loud": sharedTables(`1, 7, "` + strings.Repeat("é", 1<<20) + `"`)}
	for _, opts := range []Options{{}, {JSON: true}} {
		if got := rolloutOf(t, sites, opts); len(got) > 20_000 || !strings.Contains(got, "... (2097152 bytes in all)") {
			t.Errorf("JSON %v: %d bytes, which end with %q", opts.JSON, len(got), got[max(0, len(got)-200):])
		}
	}
}
