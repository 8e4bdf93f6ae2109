package server

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/internal/testkit/testsize"
	"qdrouter/tests/freeport"
)

// Debian's Prometheus scrapes a router with every kind of activity, and each panel of the Grafana dashboard has data.
func TestEveryPanelHasData(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	program, err := exec.LookPath("prometheus")
	if err != nil {
		t.Fatal(`prometheus is not installed: run "make prometheus", or pass -short`)
	}
	_, _, profile := tlsFiles(t)
	r := start(t, profile+listenerL+httpListener("web")+section("queue", "name: orders", "maxCount: 10", "flowStopCount: 2")+
		section("broker", "dataDir: "+t.TempDir())+section("topic", "name: news")+
		section("connector", "host: 127.0.0.1", fmt.Sprint("port: ", freeport.Get(t))))
	member := start(t, section("router", "id: A")+httpListener("web")+section("broker", "dataDir: "+t.TempDir())+
		section("brokerCluster", "name: c", fmt.Sprint("members: A=127.0.0.1:", freeport.Get(t)))+section("replicationBridge", "name: bridge", "source: site"))
	newTopicClient(t, r, "l", "app").subscribe("news",
		&goamqp.ReceiverOptions{Name: "audit", SourceDurability: goamqp.DurabilityUnsettledState, SourceExpiryPolicy: goamqp.ExpiryPolicyNever})
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	s := r.session(ctx, t)
	sender := func(address string) *goamqp.Sender {
		sender, err := s.NewSender(ctx, address, nil)
		if err != nil {
			t.Fatal(err)
		}
		return sender
	}
	if _, err := s.NewReceiver(ctx, "held", nil); err != nil { // and nothing is settled
		t.Fatal(err)
	}
	if _, err := sender("held").SendWithReceipt(ctx, goamqp.NewMessage([]byte("x")), nil); err != nil {
		t.Fatal(err)
	}
	orders := sender("orders")
	for range 3 {
		if err := orders.Send(ctx, goamqp.NewMessage([]byte("x")), nil); err != nil {
			t.Fatal(err)
		}
	}
	sender("nobody")
	hub, edge := startAcrossAnEdge(t)

	dir, port := t.TempDir(), freeport.Get(t)
	conf := fmt.Sprintf("global:\n  scrape_interval: 1s\nscrape_configs:\n  - job_name: qdrouter\n    static_configs:\n      - targets: ['%s', '%s', '%s', '%s']\n",
		r.Addr("web"), member.Addr("web"), hub.Addr("web"), edge.Addr("web"))
	if err := os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(conf), 0o600); err != nil {
		t.Fatal(err)
	}
	at := fmt.Sprintf("127.0.0.1:%d", port)
	prometheus := exec.Command(program, "--config.file="+dir+"/prometheus.yml", "--storage.tsdb.path="+dir+"/data", "--web.listen-address="+at)
	if err := prometheus.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		prometheus.Process.Kill()
		_ = prometheus.Wait()
	}()

	text, err := os.ReadFile("../packaging/grafana/qdrouter.json")
	if err != nil {
		t.Fatal(err)
	}
	var board struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal(text, &board); err != nil {
		t.Fatal(err)
	}
	c, queries := browser(t, nil), 0
	for _, panel := range board.Panels {
		for _, target := range panel.Targets {
			queries++
			query := strings.NewReplacer("$job", ".+", "$instance", ".+", "$__rate_interval", "10s").Replace(target.Expr)
			if panel.Title == "Consumers by address" { // each counts once, although both routers have a link for it
				query = "count((" + query + `) == 1 and on (address) count by (address) (qdr_address_consumers > 0) == 2) == 2`
			}
			answer := ""
			for end := time.Now().Add(testTimeout); !strings.Contains(answer, `"value":`); time.Sleep(100 * time.Millisecond) {
				if time.Now().After(end) {
					t.Errorf("panel %q has no data: %s: %s", panel.Title, query, answer)
					break
				}
				answer = get(c, "http://"+at+"/api/v1/query?query="+url.QueryEscape(query))
			}
		}
	}
	if queries < 20 {
		t.Errorf("the dashboard has %d queries, want at least 20", queries)
	}
}

func get(c *http.Client, page string) string {
	resp, err := c.Get(page)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	var text strings.Builder
	resp.TransferEncoding = nil // chunks would split lines
	_ = resp.Write(&text)
	return text.String()
}
