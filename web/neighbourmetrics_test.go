package web

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/router"
)

func TestNeighbourSeriesAreFewAndUnique(t *testing.T) {
	traffic := &router.ConnectionTraffic{RoundTrip: time.Second, Sent: 5}
	conns := []router.ConnectionInfo{{Container: "client"}}
	for i := range 10 * maxEdges {
		conns = append(conns, router.ConnectionInfo{Container: fmt.Sprint(i), Role: router.RoleEdge, Traffic: traffic})
	}
	interior := router.ConnectionInfo{Container: "B", Role: router.RoleInterRouter, Traffic: traffic}
	got := neighbourSamples(append(conns, interior, interior), maxEdges)[maxEdges*len(neighbourMetrics):]
	if len(got) != len(neighbourMetrics) || got[0].Value != 1 || got[1].Value != 10 {
		t.Errorf("the samples after those of the edge routers are %v, want those of B, with 1 s and 10 bytes", got)
	}
}
