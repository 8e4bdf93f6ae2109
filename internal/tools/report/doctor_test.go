package report

import (
	"strings"
	"testing"
	"time"

	"qdrouter/management/client"
)

// EDGE 5.6: --doctor reports an edge connection that the interior router refuses, for as long as the connection lasts. Refusals on
// earlier connections are ignored.
func TestDoctorReportsRefusedEdges(t *testing.T) {
	v, err := client.ParseJSON([]byte(`{
		"operations": {"GET-MGMT-NODES": []},
		"router": {"attributeNames": ["id", "mode", "recentFailures"], "results": [["E", "interior", [
			{"time": "2026-11-29T18:26:05Z", "count": 1, "what": "connector failed", "reason": "link refused", "where": "b:5671", "connectionId": "7", "container": "B"},
			{"time": "2026-11-29T18:26:04Z", "count": 1, "what": "connector failed", "reason": "gone", "where": "a:5671", "connectionId": "6", "container": "A"}
		]]]},
		"connector": {"attributeNames": ["name", "connectionStatus"], "results": [["up", "SUCCESS"]]},
		"connection": {"attributeNames": ["identity", "role", "dir", "container"], "results": [["7", "edge", "out", "B"], ["8", "normal", "in", "c"]]}
	}`))
	if err != nil {
		t.Fatal(err)
	}
	f := &fakeRouter{tables: v.(client.Map)}
	var out strings.Builder
	healthy, err := Doctor(t.Context(), f.open, "$management", Options{Now: func() time.Time { return time.Unix(1.8e9, 0) }}, &out)
	if err != nil {
		t.Fatal(err)
	}
	const want = "FAIL    Router E is cut off from the network by B at b:5671: link refused\n"
	if healthy || !strings.HasPrefix(out.String(), want) || strings.Contains(out.String(), "gone") {
		t.Errorf("healthy: %v, want %q first:\n%s", healthy, want, &out)
	}
}

// The suggested command is safe to paste into a shell, whatever address a client has chosen.
func TestDoctorQuotesAddresses(t *testing.T) {
	v, err := client.ParseJSON([]byte(`{
		"operations": {"GET-MGMT-NODES": []},
		"router": {"attributeNames": ["id", "mode", "recentFailures"], "results": [["A", "interior", []]]},
		"router.address": {"attributeNames": ["name", "blockedReason"], "results": [["M0it's; $(id)", {"code": "no-consumer", "text": "Nobody"}]]}
	}`))
	if err != nil {
		t.Fatal(err)
	}
	f := &fakeRouter{tables: v.(client.Map)}
	var out strings.Builder
	_, err = Doctor(t.Context(), f.open, "$management", Options{Now: time.Now}, &out)
	if want := `next: qdstat --why 'it'\''s; $(id)'`; err != nil || !strings.Contains(out.String(), want) {
		t.Errorf("%v, want %s in\n%s", err, want, &out)
	}
}
