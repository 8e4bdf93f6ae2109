package tools

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// Both tools report why a client was refused.
func TestToolsReportFailures(t *testing.T) {
	t.Parallel()
	r := rig.Start(t, rig.Config{Router: "    defaultDistribution: unavailable", Extra: `
connector {
    name: broker
    host: 127.0.0.1
    port: ` + strconv.Itoa(freeport.Get(t)) + `
    role: route-container
}
`})
	causeRefusedLink(t, r.URL(t), "nowhere")
	// The connector fails asynchronously.
	rig.Eventually(t, 20*time.Second, func() bool {
		return strings.Contains(r.Qdstat(t, "--failures"), "Connection refused")
	}, func() string { return "qdstat --failures does not say why the connector fails" })
	for _, args := range []string{"--failures", "-l --json"} {
		out := r.Qdstat(t, strings.Fields(args)...)
		if !strings.Contains(out, "link refused") || !strings.Contains(out, "nowhere") {
			t.Errorf("qdstat %s does not report the refused link:\n%s", args, out)
		}
	}
	if out := r.Qdmanage(t, "", "query", "--type", "router", "recentFailures"); !strings.Contains(out, "link refused") || !strings.Contains(out, "connector failed") {
		t.Errorf("qdmanage does not report the refused link and the failed connector:\n%s", out)
	}
	if out := r.Qdmanage(t, "", "query", "--type", "connector", "lastError"); !strings.Contains(out, "Connection refused") {
		t.Errorf("qdmanage does not report why the connector fails:\n%s", out)
	}
}
