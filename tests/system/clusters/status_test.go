package clusters

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"testing"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// A member serves no queues until all members have joined, or while it has no majority. qdstat shows the reason, and the metrics
// show the state.
func TestMemberReportsClusterStatus(t *testing.T) {
	t.Parallel()
	sections := testnet.ClusterSections(t)
	start := func(id string) *rig.Router {
		return rig.StartText(t, "router {\n    id: "+id+"\n}\n"+rig.ListenerSection("clients", "normal")+sections[id]+
			"listener {\n    name: web\n    host: 127.0.0.1\n    port: 0\n    http: yes\n}\n")
	}
	a, b := start("A"), start("B")
	says := func(status string, stalled, ready int) {
		t.Helper()
		want := regexp.MustCompile(fmt.Sprintf(`(?m)^ +A +c1 +%s|^qdr_cluster_(stalled\{.*\} %d|members_ready\{.*\} %d)$`, status, stalled, ready))
		got := ""
		rig.Eventually(t, testnet.Patience, func() bool {
			answer, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/metrics", a.Port(t, "web")))
			if err != nil {
				t.Fatal(err)
			}
			defer answer.Body.Close()
			metrics, _ := io.ReadAll(answer.Body)
			got = a.Qdstat(t, "--cluster") + string(metrics)
			return len(want.FindAllString(got, -1)) == 3
		}, func() string { return fmt.Sprintf("want each of %s in\n%s", want, got) })
		testnet.WaitUntil(t, "no queues without a majority", func() bool { return stalled == 0 || len(a.Query(t, "queue", "name")) == 0 })
	}
	says("STARTING .*2 of 3 members are up", 1, 0)
	c := start("C")
	says("(ACTIVE|READY)", 0, 3)
	b.Kill()
	c.Kill()
	says("STALLED .*no majority", 1, 0)
}
