package console

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"
	"time"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// A Prometheus scrape of 10,000 addresses, each with a sender and a receiver, costs the router less than 100 ms of CPU time. The
// result depends on the machine, so the test needs QDROUTER_FULL=1.
func TestScrapeOfManyAddresses(t *testing.T) {
	if os.Getenv("QDROUTER_FULL") != "1" {
		t.Skip("this test needs an otherwise idle machine; set QDROUTER_FULL=1 to run it")
	}
	r := rig.Start(t, rig.Config{Extra: consoleListener})
	s, ctx := rig.Dial(t, r.URL(t), nil)
	for i := range 10_000 {
		address := fmt.Sprint("shop/orders/", i)
		if _, err := s.NewReceiver(ctx, address, nil); err != nil {
			t.Fatal(err)
		}
		if _, err := s.NewSender(ctx, address, nil); err != nil {
			t.Fatal(err)
		}
	}
	dir, at := t.TempDir(), fmt.Sprint("127.0.0.1:", freeport.Get(t))
	conf := regexp.MustCompile(`router\.example\.com:\d+`).ReplaceAllString(rig.FencedBlocks(rig.ReadFile(t, "docs/operate/monitoring.md"), "yaml")[0], fmt.Sprint("127.0.0.1:", r.Port(t, "web")))
	if err := os.WriteFile(dir+"/conf", []byte(conf+"global: {scrape_interval: 1s}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	prometheus := exec.CommandContext(t.Context(), "prometheus", "--config.file="+dir+"/conf", "--storage.tsdb.path="+dir+"/data", "--web.listen-address="+at)
	if err := prometheus.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { prometheus.Wait() })
	reaches := func(query string, least int) (value int) {
		t.Helper()
		var answer []byte
		rig.Eventually(t, testnet.Patience, func() bool {
			if resp, err := http.Get("http://" + at + "/api/v1/query?query=" + query); err == nil {
				answer, _ = io.ReadAll(resp.Body)
				resp.Body.Close()
			}
			if m := regexp.MustCompile(`,"(\d+)"\]`).FindSubmatch(answer); m != nil {
				value, _ = strconv.Atoi(string(m[1]))
			}
			return value >= least
		}, func() string { return fmt.Sprintf("%s is %s, want %d", query, answer, least) })
		return value
	}
	reaches("sum(qdr_address_consumers)", 10_000)
	const scrapes = "sum_over_time(up[1h])"
	first, before := reaches(scrapes, 1), r.CPU(t)
	last := reaches(scrapes, first+15)
	each := (r.CPU(t) - before) / time.Duration(last-first)
	if t.Logf("a scrape takes %v", each); each >= 100*time.Millisecond {
		t.Error("a scrape takes too much CPU time, want less than 100 ms")
	}
}
