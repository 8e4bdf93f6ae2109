package console

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"qdrouter/internal/testkit/testsize"
	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
	"qdrouter/tools/join"
)

// Prometheus finds a fleet with one entry for a hub's /targets, and the shipped alerts and dashboard work for a site (WEB 2.9).
func TestPrometheusSeesASiteThroughItsHub(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	hub, site, sitesOwnMetrics := startMonitoredFleet(t)
	rig.SendAccepted(t, site.URL(t), "shop1.orders", 3) // which pauses the queue's senders
	p := startPrometheus(t, fmt.Sprintf("  - {job_name: qdrouter, http_sd_configs: [{url: 'http://127.0.0.1:%d/targets'}]}\n", hub.Port(t, "web"))+
		fmt.Sprintf("  - {job_name: direct, static_configs: [{targets: ['%s'], labels: {instance: shop1}}]}\n", sitesOwnMetrics))

	p.await(`up{job="qdrouter"} == 1`, "hub shop1")
	p.await(`up{job="qdrouter",site_group="shops"} == 0`, "shop2")
	p.await(`qdr_queue_messages{job="qdrouter",queue="shop1.orders"} == 3`, "shop1")
	p.await(`qdr_queue_messages{job="qdrouter",queue="sales"} == 0`, "hub")
	p.await(`ALERTS{job="qdrouter",alertname="QdrouterDown"}`, "shop2")
	p.await(`ALERTS{job="qdrouter",alertname="QdrouterQueueFull",queue="shop1.orders"}`, "shop1")
	p.await(`ALERTS{job="qdrouter",alertname="QdrouterQueueNearLimit",queue="shop1.orders"}`, "shop1")
	p.await(`ALERTS{alertname="QdrouterMetricsWithheld"}`, "")

	// A panel or an alert has data through the hub if it has data from a scrape of the site itself.
	p.await(`count_over_time(qdr_build_info{instance="shop1"}[1m]) >= 3`, "shop1 shop1") // for the rates
	withData := 0
	for name, query := range shippedQueries(t) {
		of := func(job string) string {
			return strings.NewReplacer("$job", job, "$instance", "shop1", "$__rate_interval", "1m").Replace(query)
		}
		var direct, forwarded []string
		rig.Eventually(t, testnet.Patience, func() bool {
			direct, forwarded = p.instances(of("direct")), p.instances(of("qdrouter"))
			return len(direct) == 0 || len(forwarded) > 0
		}, func() string { return fmt.Sprintf("%s has no data through the hub: %s", name, of("qdrouter")) })
		if len(direct) > 0 {
			withData++
		}
	}
	if t.Logf("%d queries have data for the site", withData); withData < 40 {
		t.Error("too few queries have data, want at least 40")
	}

	site.Kill()
	p.await(`ALERTS{job="qdrouter",alertname="QdrouterDown"}`, "shop1 shop2")
}

// startMonitoredFleet starts a hub and the site shop1, and returns the address of the site's own HTTP listener. shop2 is listed, but absent.
func startMonitoredFleet(t *testing.T) (hub, site *rig.Router, sitesOwnMetrics string) {
	const listeners = "listener { name: clients; host: 127.0.0.1; port: 0 }\nlistener { name: web; host: 127.0.0.1; port: 0; http: yes }\n"
	dir, port := t.TempDir(), freeport.Get(t)
	keys := map[string]string{}
	for _, name := range []string{"hubs", "shop1", "shop2"} {
		var err error
		if keys[name], err = join.NewKey(filepath.Join(dir, name), io.Discard); err != nil {
			t.Fatal(err)
		}
	}
	hub = rig.StartText(t, fmt.Sprintf("router { id: hub }\nroster { keyFile: %s/hubs; host: 127.0.0.1; port: %d }\n", dir, port)+listeners)
	site = rig.StartText(t, fmt.Sprintf("router { id: shop1 }\nroster { keyFile: %s/shop1; hubs: 127.0.0.1:%d; hubKey: %s }\n", dir, port, keys["hubs"])+listeners)
	shared := writeIn(t, dir, "network.conf", fmt.Sprintf(`hubs { key: %s; addresses: hub=127.0.0.1:%d }
siteGroup { name: shops; sends: sales }
site { name: shop1; key: %s; group: shops }
site { name: shop2; key: %s; group: shops }
queue { name: sales; routers: hubs }
queue { name: ${router}.sales; forwardTo: sales; routers: shops }
queue { name: ${router}.orders; maxCount: 4; flowStopCount: 2; routers: shops }
topic { name: ${router}.prices; routers: shops }
`, keys["hubs"], port, keys["shop1"], keys["shop2"]))
	hub.Qdmanage(t, "", "apply", shared, "--yes")
	return hub, site, fmt.Sprint("127.0.0.1:", site.Port(t, "web"))
}

func writeIn(t *testing.T, dir, name, text string) (path string) {
	path = filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// shippedQueries returns the queries of the dashboard, and one for each metric that an alert uses. They have the dashboard's variables.
func shippedQueries(t *testing.T) map[string]string {
	var board struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal([]byte(rig.ReadFile(t, "packaging/grafana/qdrouter.json")), &board); err != nil {
		t.Fatal(err)
	}
	queries := map[string]string{}
	for _, panel := range board.Panels {
		for i, target := range panel.Targets {
			queries[fmt.Sprintf("query %d of the panel %q", i+1, panel.Title)] = target.Expr
		}
	}
	for _, metric := range regexp.MustCompile(`qdr_\w+`).FindAllString(rig.ReadFile(t, "packaging/prometheus/alerts.yml"), -1) {
		queries["the alerts' metric "+metric] = metric + `{job="$job",instance="$instance"}`
	}
	return queries
}

// A prometheusServer is a running Prometheus that evaluates the shipped alerts.
type prometheusServer struct {
	t       *testing.T
	address string
}

func startPrometheus(t *testing.T, scrapeConfigs string) prometheusServer {
	dir, p := t.TempDir(), prometheusServer{t, fmt.Sprint("127.0.0.1:", freeport.Get(t))}
	conf := writeIn(t, dir, "prometheus.yml", fmt.Sprintf("global: {scrape_interval: 1s, evaluation_interval: 1s}\nrule_files: [%q]\nscrape_configs:\n%s",
		filepath.Join(rig.Root(), "packaging/prometheus/alerts.yml"), scrapeConfigs))
	cmd := exec.CommandContext(t.Context(), "prometheus", "--config.file="+conf, "--storage.tsdb.path="+dir+"/data", "--web.listen-address="+p.address)
	if err := cmd.Start(); err != nil {
		t.Fatalf(`%v: run "make prometheus", or pass -short`, err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the error is the signal
	rig.Eventually(t, testnet.Patience, func() bool {
		resp, err := http.Get("http://" + p.address + "/-/ready")
		if err == nil {
			resp.Body.Close()
		}
		return err == nil && resp.StatusCode == http.StatusOK
	}, func() string { return "Prometheus is not ready" })
	return p
}

// instances returns the label instance of each series in a query's result, sorted.
func (p prometheusServer) instances(query string) (all []string) {
	p.t.Helper()
	resp, err := http.Get("http://" + p.address + "/api/v1/query?query=" + url.QueryEscape(query))
	if err != nil {
		p.t.Fatal(err)
	}
	defer resp.Body.Close()
	var answer struct {
		Error string
		Data  struct {
			Result []struct{ Metric map[string]string }
		}
	}
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil || answer.Error != "" {
		p.t.Fatalf("%s: %v %s", query, err, answer.Error)
	}
	for _, series := range answer.Data.Result {
		all = append(all, series.Metric["instance"])
	}
	slices.Sort(all)
	return all
}

// await waits until the series in a query's result have these instances, which are separated by spaces.
func (p prometheusServer) await(query, want string) {
	p.t.Helper()
	var got string
	rig.Eventually(p.t, testnet.Patience, func() bool {
		got = strings.Join(p.instances(query), " ")
		return got == want
	}, func() string { return fmt.Sprintf("%s has the instances %q, want %q", query, got, want) })
}
