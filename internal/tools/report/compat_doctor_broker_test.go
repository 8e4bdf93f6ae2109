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

func TestDoctorReportsCopiedStores(t *testing.T) {
	v, err := client.ParseJSON([]byte(`{
		"operations": {"GET-MGMT-NODES": []},
		"router": {"attributeNames": ["id", "mode", "recentFailures"], "results": [["A", "interior", []]]},
		"brokerCluster": {"attributeNames": ["name", "broker", "clusterID"], "results": [["c", "deposed", "id"], ["c", "leader", "id"]]},
		"brokerMember": {"attributeNames": ["cluster", "status"], "results": [["c", "ACTIVE"]]},
		"broker": {"attributeNames": ["name", "storeId"], "results": [
			["original", "S"], ["copy", "S"], ["restored", "S.1"], ["memory", null], ["follower", null], ["deposed", "T"], ["leader", "T"]]}
	}`))
	if err != nil {
		t.Fatal(err)
	}
	f := &fakeRouter{tables: v.(client.Map)}
	var out strings.Builder
	healthy, err := Doctor(t.Context(), f.open, "$management", Options{Now: time.Now}, &out)
	const want = "Brokers copy of router A and original of router A have the same store id"
	if got := out.String(); err != nil || healthy || strings.Count(got, "FAIL") != 1 || !strings.Contains(got, want) {
		t.Errorf("healthy: %v, %v\n%s", healthy, err, got)
	}
}

func TestDoctorReportsQuotas(t *testing.T) {
	v, err := client.ParseJSON([]byte(`{
		"operations": {"GET-MGMT-NODES": []},
		"router": {"attributeNames": ["id", "mode", "recentFailures"], "results": [["A", "interior", []]]},
		"broker": {"attributeNames": ["name", "memoryLimit", "maxDiskPerTenant", "maxQueuesPerUser", "quotaUsage"], "results": [
			["b", 2097152, 102400, 10, {
				"tenant \"acme/\"": {"memory": 10, "disk": 102400, "queues": 10}, "tenant \"beta/\"": {"memory": 1048576, "disk": 10, "queues": 1},
				"ann": {"memory": 10, "disk": 102400, "queues": 9}, "bob": {"memory": 700000, "disk": 0, "queues": 7}}]]}
	}`))
	if err != nil {
		t.Fatal(err)
	}
	f := &fakeRouter{tables: v.(client.Map)}
	var out strings.Builder
	if _, err := Doctor(t.Context(), f.open, "$management", Options{Now: time.Now}, &out); err != nil {
		t.Fatal(err)
	}
	got := strings.Join(strings.Fields(out.String()), " ")
	for _, want := range []string{`tenant "acme/" has used 100`, "(maxDiskPerTenant)", `tenant "beta/" has used 1`, "(maxMemoryPerTenant)", "ann has used 9 of 10 (maxQueuesPerUser)"} {
		if !strings.Contains(got, want) || strings.Count(got, "has used") != 3 {
			t.Fatalf("want three findings and %q in:\n%s", want, &out)
		}
	}
}
