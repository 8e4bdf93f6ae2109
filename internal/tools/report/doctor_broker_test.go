package report

import (
	"strings"
	"testing"
	"time"

	"qdrouter/management/client"
)

func TestDoctorReportsFullAndFailedBrokers(t *testing.T) {
	v, err := client.ParseJSON([]byte(`{
		"operations": {"GET-MGMT-NODES": []},
		"router": {"attributeNames": ["id", "mode", "recentFailures"], "results": [["A", "interior", []]]},
		"broker": {"attributeNames": ["name", "state", "lastError"], "results": [
			["b1", "full", null], ["b2", "failed", "input/output error"], ["b3", "running", null], ["b4", "following", "elsewhere"]]}
	}`))
	if err != nil {
		t.Fatal(err)
	}
	f := &fakeRouter{tables: v.(client.Map)}
	var out strings.Builder
	healthy, err := Doctor(t.Context(), f.open, "$management", Options{Now: time.Now}, &out)
	got := out.String()
	if err != nil || healthy || strings.Count(got, "FAIL") != 2 ||
		!strings.Contains(got, "Broker b1 of router A is full") || !strings.Contains(got, "Broker b2 of router A has failed: input/output error") {
		t.Errorf("healthy: %v, %v\n%s", healthy, err, got)
	}
}
