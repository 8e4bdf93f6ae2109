package report

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"qdrouter/management/client"
)

const eventTables = `{
	"operations": {"GET-MGMT-NODES": []},
	"router": {"attributeNames": ["id", "mode", "eventsForgotten"], "results": [["A", "standalone", 12]]},
	"event": {"attributeNames": ["identity", "time", "count", "what", "reason", "address", "linkDir", "host", "container", "user", "where"], "results": [
		["3", "2026-12-01T22:10:00.5Z", 1, "configuration read", "nothing to change", null, null, null, null, null, null],
		["7", "2026-12-03T03:00:01.250Z", 12, "link refused", "amqp:unauthorized-access: no", "secret", "in", "10.0.0.7:40312", "shop", "anna", "0.0.0.0:5672"],
		["8", "2026-12-03T03:00:02Z", 1, "connection opened", null, null, null, "10.0.0.9:1", "me", "anonymous", "0.0.0.0:5672"],
		["9", "2026-12-03T03:00:03Z", 1, "connection opened", null, null, null, "10.0.0.9:2", "7f4e3c1a-02d6-4b0f-9d0e-3c5a1b2c3d4e", "anonymous", "0.0.0.0:5672"]
	]}
}`

func fakeOf(t *testing.T, tables string) *fakeRouter {
	t.Helper()
	v, err := client.ParseJSON([]byte(tables))
	if err != nil {
		t.Fatal(err)
	}
	return &fakeRouter{tables: v.(client.Map)}
}

func atThree() time.Time { return time.Date(2026, 12, 3, 3, 1, 0, 0, time.UTC) }

// Each line has the time, the kind of event, the peer, the address and the reason. On a terminal it wraps with a hanging indent.
// Later events are appended, once each.
func TestEvents(t *testing.T) {
	f := fakeOf(t, eventTables)
	var out strings.Builder
	stop := errors.New("seen enough")
	looks := 0
	err := Events(t.Context(), f.open, "$management", Options{Now: atThree, Self: "me"}, Screen{
		Every: time.Millisecond, Out: &out, Size: func() (int, int) { return 80, 24 },
		Flush: func() error {
			if looks++; looks == 2 {
				more := strings.Replace(eventTables, `["3",`, `["10", "2026-12-03T03:00:09Z", 1, "router lost", "no way leads to it", null, null, null, "B", null, null], ["3",`, 1)
				*f = *fakeOf(t, more)
			}
			if looks > 3 {
				return stop
			}
			return nil
		},
	})
	const want = `2026-12-03 03:01:00 UTC
A

Events
2026-12-01
  22:10:00  configuration read  nothing to change
2026-12-03
  03:00:01  link refused        shop (user anna) at 10.0.0.7:40312 sending to
                                secret: amqp:unauthorized-access: no (12 times)
  03:00:03  connection opened   7f4e3c1a… at 10.0.0.9:2

12 older events were discarded.
  03:00:09  router lost         B: no way leads to it
`
	if !errors.Is(err, stop) || out.String() != want {
		t.Errorf("%v, got\n%s\nwant\n%s", err, &out, want)
	}
}

// The log of a Dispatch router is shown in place of events, with a note.
func TestEventsOfDispatchRouters(t *testing.T) {
	f := fakeOf(t, `{
		"operations": {"GET-MGMT-NODES": [], "GET-LOG": [
			["ROUTER_CORE", "info", "[C6] Connection Closed", "f.c", 1, 1796266800],
			["ROUTER_CORE", "info", "[C7] Connection Closed", "f.c", 1, 1796266800],
			["ROUTER_CORE", "info", "[C7][L8] Link lost: del=3", "f.c", 1, 1796266800],
			["SERVER", "debug", "noise", "f.c", 1, 1796266801]
		]},
		"router": {"attributeNames": ["id", "mode"], "results": [["old", "standalone"]]}
	}`)
	var out strings.Builder
	if err := Events(context.Background(), f.open, "$management", Options{Now: atThree}, Screen{Out: &out}); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out.String(), "  router_core info    [C7] Connection Closed (2 times)\n\nRouter old runs Qpid Dispatch, which has no events") {
		t.Errorf("got\n%s", &out)
	}
}
