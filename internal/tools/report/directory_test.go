package report

import (
	"strings"
	"testing"
	"time"

	"qdrouter/management/client"
)

func routerWith(t *testing.T, operations, tables string) *fakeRouter {
	t.Helper()
	v, err := client.ParseJSON([]byte(`{"operations": {"GET-MGMT-NODES": []` + operations + `},
		"router": {"attributeNames": ["id", "mode", "recentFailures"], "results": [["E", "edge", []]]},
		"router.address": {"attributeNames": ["name", "blockedReason"], "results": []}, ` + tables + `}`))
	if err != nil {
		t.Fatal(err)
	}
	return &fakeRouter{tables: v.(client.Map)}
}

const offlineBroker = `"knownBroker": {"attributeNames": ["name", "router", "broker", "online", "offlineSeconds", "awaitedCount"],
	"results": [["A:my broker", "A", "my broker", false, 30, 2], ["B:idle", "B", "idle", false, 30, 0]]}`

func TestDoctorSuggestsAStepForAnAwaitedBroker(t *testing.T) {
	for want, tables := range map[string]string{
		"next: qdmanage -d E forget --name 'A:my broker'   #": offlineBroker,
		"at least 30s, so clients wait for 2 of its queues, topics and templates\n        next: qdstat -d E --cluster": offlineBroker +
			`, "brokerCluster": {"attributeNames": ["name", "broker", "status"], "results": [["c", "my broker", "STALLED"]]}`,
		"has not reached a site with its replicas, so its clients wait\n        next: repeat this check": `"knownBroker": {
			"attributeNames": ["name", "router", "broker", "starting", "awaitedCount"], "results": [["A:main", "A", "main", true, 2]]}`,
	} {
		var out strings.Builder
		healthy, err := Doctor(t.Context(), routerWith(t, "", tables).open, "$management", Options{Now: time.Now}, &out)
		if got := out.String(); err != nil || healthy || !strings.Contains(got, want) || strings.Contains(got, "idle") {
			t.Errorf("healthy: %v, %v\n%s\nwant %q", healthy, err, got, want)
		}
	}
}

// A name that is live at no broker has no awaited broker to forget, and needs no client to be explained.
func TestWhyExplainsAFormerQueue(t *testing.T) {
	const text = "The queue q is unavailable: it is a replica or a former queue at router A"
	f := routerWith(t, `, "READ": {"blockedReason": {"code": "broker-down", "router": "A", "text": "`+text+`"}}`, offlineBroker)
	var out strings.Builder
	err := Why(t.Context(), f.open, "$management", "q", Options{Now: time.Now}, &out)
	if got := out.String(); err != nil || !strings.HasPrefix(got, "q: "+text+".\n") || strings.Contains(got, "forget") {
		t.Errorf("%v\n%s", err, got)
	}
}

// During an election, or while a path is missing, a cluster is offline although a member knows a leader.
func TestNoAdviceToForgetARunningCluster(t *testing.T) {
	const text = "The queue q is unavailable. If that broker is gone permanently, run: qdmanage forget --name A:b"
	for member, gone := range map[string]bool{`"ACTIVE", "1"`: false, `"ACTIVE", "2"`: true, `"REMOVED", "1"`: true} {
		f := routerWith(t, `, "READ": {"blockedReason": {"code": "broker-down", "router": "A", "text": "`+text+`"}}`, `"knownBroker": {
			"attributeNames": ["name", "identity", "router", "broker", "online", "awaitedCount"], "results": [["A:b", "cluster-1", "A", "b", false, 1]]},
			"brokerMember": {"attributeNames": ["name", "cluster", "status"], "results": [["E", "c", "ACTIVE"]]},
			"brokerCluster": {"attributeNames": ["name", "broker", "status", "clusterID"], "results": [["c", "b", `+member+`]]}`)
		var why, doctor strings.Builder
		if err := Why(t.Context(), f.open, "$management", "q", Options{Now: time.Now}, &why); err != nil {
			t.Fatal(err)
		}
		if _, err := Doctor(t.Context(), f.open, "$management", Options{Now: time.Now}, &doctor); err != nil {
			t.Fatal(err)
		}
		for _, got := range []string{why.String(), doctor.String()} {
			if strings.Contains(got, "forget") != gone || strings.Contains(got, "--cluster") == gone {
				t.Errorf("with the member %s:\n%s", member, got)
			}
		}
	}
}
