package server

import (
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"qdrouter/broker/cluster"
	"qdrouter/internal/problem"
	"qdrouter/security/certs/testca"
	"qdrouter/tests/freeport"
)

// matchesIn returns the first group of every match of pattern in the files that match the globs, except test files.
func matchesIn(t *testing.T, pattern string, globs ...string) map[string]bool {
	t.Helper()
	found := map[string]bool{}
	for _, glob := range globs {
		paths, _ := filepath.Glob(glob)
		for _, path := range paths {
			if strings.HasSuffix(path, "_test.go") {
				continue
			}
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range regexp.MustCompile(pattern).FindAllSubmatch(text, -1) {
				found[string(m[1])] = true
			}
		}
	}
	if len(found) == 0 {
		t.Fatalf("%v contains no match of %s", globs, pattern)
	}
	return found
}

// scrapeEveryMetric returns the pages of a cluster's leader and follower that have every feature with metrics.
func scrapeEveryMetric(t *testing.T) (pages []string) {
	collector := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(collector.Close)
	_, _, profile := tlsFiles(t)
	members := fmt.Sprintf("members: A=127.0.0.1:%d,B=127.0.0.1:%d", freeport.Get(t), freeport.Get(t))
	var routers []*testServer
	for _, id := range []string{"A", "B"} {
		conf := section("router", "id: "+id) + profile + listenerL + httpListener("web") + section("tracing", "endpoint: "+collector.URL) +
			section("brokerCluster", "name: c", "broker: clustered", members) + section("vhost", "hostname: v") +
			section("policy", "enableVhostPolicy: no")
		for _, name := range []string{"clustered", "single"} {
			conf += section("broker", "name: "+name, "dataDir: "+t.TempDir()) + section("queue", "name: q-"+name, "broker: "+name, "maxCount: 10") +
				section("topic", "name: t-"+name, "broker: "+name) +
				section("replicationBridge", "name: to-"+name, "source: site-"+name, "broker: "+name)
		}
		routers = append(routers, start(t, conf))
	}
	must(routers[0].session(t.Context(), t).NewSender(t.Context(), "a", nil))(t)
	eventually(t, "a leader with the queue, and a follower", func() bool {
		for i, r := range routers {
			if _, ok := r.Broker("clustered").Queue("q-clustered"); ok && routers[1-i].Cluster("clustered").Status().State == cluster.Ready {
				return true
			}
		}
		return false
	})

	hub, edge := startAcrossAnEdge(t)
	eventually(t, "the metrics of a neighbour", func() bool {
		_, text, _ := hub.get(browser(t, nil), "web", "http", "/metrics/detailed?family=neighbour")
		return strings.Contains(text, `qdr_neighbour_saturated{neighbour="E"} 0`)
	})

	tenants := start(t, httpListener("web")+section("listener", "host: 127.0.0.1", "port: 0", "multiTenant: yes", "policyVhost: acme"))
	tenants.problems.Note(problem.MissingTarget.New(problem.Warning, "acme/a", "text").Of("acme/a"))

	follower := startRefusingFollower(t)

	for _, r := range append(routers, hub, edge, tenants, follower) {
		for _, path := range []string{"/metrics", "/metrics/detailed?family=address&family=connection&family=link"} {
			status, text, _ := r.get(browser(t, nil), "web", "http", path)
			if status != http.StatusOK {
				t.Fatalf("%s: status %d\n%s", path, status, text)
			}
			pages = append(pages, text)
		}
	}
	return pages
}

// Every metric that the source defines is served by a cluster's leader or follower, and passes promlint, which is what "promtool
// check metrics" runs. The only exceptions are the names that docs/reference/details/observability.md lists.
func TestEveryMetricPassesPromtool(t *testing.T) {
	t.Parallel()
	exceptions := map[string]bool{"qdr_certificate_days_left": true}
	for _, name := range []string{"connections", "links", "addresses", "routers", "link_routes", "auto_links", "deliveries_stuck", "links_blocked"} {
		exceptions["qdr_"+name+"_total"] = true // gauges of 1.19
	}
	documented := matchesIn(t, "`(qdr_\\w+)`", "../docs/reference/details/observability.md")
	for name := range exceptions {
		if !documented[name] {
			t.Errorf("docs/reference/details/observability.md does not list the exception %s", name)
		}
	}

	unseen := matchesIn(t, `"(qdr_\w+)"`, "*.go", "../web/*.go")
	for _, text := range scrapeEveryMetric(t) {
		problems, err := promlint.New(strings.NewReader(text)).Lint()
		if err != nil {
			t.Fatalf("%v\n%s", err, text)
		}
		for _, p := range problems {
			if !exceptions[p.Metric] {
				t.Errorf("%s: %s", p.Metric, p.Text)
			}
		}
		for name := range unseen {
			if strings.Contains(text, "# TYPE "+name+" ") {
				delete(unseen, name)
			}
		}
	}
	for name := range unseen {
		t.Errorf("%s was not linted: extend the configuration in scrapeEveryMetric so that it is served", name)
	}
}

func TestCertificateExpiryMetric(t *testing.T) {
	t.Parallel()
	first, later := time.Now().AddDate(1, 0, 0), time.Now().AddDate(2, 0, 0)
	for name, expiry := range map[string]struct{ ca, own time.Time }{
		"the CA expires first":          {first, later},
		"the certificate expires first": {later, first},
	} {
		t.Run(name, func(t *testing.T) {
			_, dir, profile := tlsFiles(t)
			ca := testca.Authority(t, x509.Certificate{Subject: pkix.Name{CommonName: "CA"}, NotAfter: expiry.ca})
			ca.Write(t, dir, "ca")
			ca.Issue(t, x509.Certificate{DNSNames: []string{"localhost"}, NotAfter: expiry.own}).Write(t, dir, "server")
			r := start(t, profile+httpListener("web"))
			if got := sumOf(t, `qdr_certificate_expiry_timestamp_seconds{profile="p"}`, r); int64(got) != first.Unix() {
				t.Errorf("the expiry is %d, want %d", int64(got), first.Unix())
			}
		})
	}
}

// startAcrossAnEdge starts two routers, and passes one message each way: to the address up, and to the address down.
func startAcrossAnEdge(t *testing.T) (hub, edge *testServer) {
	uplink := []string{"name: uplink", "role: edge", "host: 127.0.0.1", fmt.Sprint("port: ", freeport.Get(t))}
	hub = start(t, section("router", "id: H", "mode: interior")+section("listener", uplink...)+listenerL+httpListener("web")+section("queue", "name: q"))
	edge = start(t, section("router", "id: E", "mode: edge")+section("connector", uplink...)+listenerL+httpListener("web"))
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	for address, ends := range map[string][2]*testServer{"up": {edge, hub}, "down": {hub, edge}} {
		receiver := must(ends[1].session(ctx, t).NewReceiver(ctx, address, nil))(t)
		sender := must(ends[0].session(ctx, t).NewSender(ctx, address, nil))(t)
		must(sender.SendWithReceipt(ctx, goamqp.NewMessage([]byte("x")), nil))(t)
		must(receiver.Receive(ctx, nil))(t)
	}
	return hub, edge
}

// startRefusingFollower returns a router that has refused its source's text, because it has no broker.
func startRefusingFollower(t *testing.T) *testServer {
	file := filepath.Join(t.TempDir(), "network.conf")
	if err := os.WriteFile(file, []byte("version { serial: 7 }\nqueue { name: q; routers: F }\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	uplink := []string{"name: uplink", "role: edge", "host: 127.0.0.1", fmt.Sprint("port: ", freeport.Get(t))}
	start(t, section("router", "id: S", "mode: interior")+section("listener", uplink...)+section("sharedConfiguration", "file: "+file))
	follower := start(t, section("router", "id: F", "mode: edge", "stateDir: "+t.TempDir())+section("connector", uplink...)+httpListener("web")+
		section("sharedConfiguration", "from: S"))
	eventually(t, "the refused serial", func() bool {
		return sumOf(t, `qdr_shared_configuration_refused_serial{reason="invalid"}`, follower) == 7
	})
	return follower
}

// sumOf returns the sum of a series over routers.
func sumOf(t *testing.T, series string, routers ...*testServer) (sum float64) {
	for _, r := range routers {
		_, text, _ := r.get(browser(t, nil), "web", "http", "/metrics")
		if _, rest, found := strings.Cut(text, "\n"+series+" "); found {
			sum += must(strconv.ParseFloat(strings.Fields(rest)[0], 64))(t)
		}
	}
	return sum
}

func TestAnAddressCountsOnceAcrossAnEdge(t *testing.T) {
	t.Parallel()
	hub, edge := startAcrossAnEdge(t)
	for _, address := range []string{"up", "down"} {
		for series, want := range map[string]float64{
			`qdr_address_deliveries_total{address=%q,direction="in"}`: 2, `qdr_address_edge_ingress_total{address=%q}`: 1,
			`qdr_address_consumers{address=%q}`: 2, `qdr_address_edge_consumers{address=%q}`: 1,
		} {
			series = fmt.Sprintf(series, address)
			eventually(t, fmt.Sprint(series, " = ", want), func() bool { return sumOf(t, series, hub, edge) == want })
		}
	}
}

func TestMetricsReportALostConnectorAndBroker(t *testing.T) {
	t.Parallel()
	hub, edge := startAcrossAnEdge(t)
	await := func(up int) {
		eventually(t, fmt.Sprint("the state ", up), func() bool {
			_, text, _ := edge.get(browser(t, nil), "web", "http", "/metrics")
			return strings.Contains(text, fmt.Sprint(`qdr_connector_up{connector="uplink"} `, up)) &&
				strings.Contains(text, fmt.Sprint(`qdr_known_broker_reachable{broker="broker",router="H"} `, up)) &&
				strings.Contains(text, `qdr_problems{kind="connector-down",severity="critical"} 1`) == (up == 0)
		})
	}
	await(1)
	hub.shutDown()
	await(0)
}

func TestTenantsProblemsAreAlsoCountedApart(t *testing.T) {
	const tenants = `qdr_tenant_problems{kind="missing-target",severity="warning"} 2`
	const all = `qdr_problems{kind="missing-target",severity="warning"} 5`
	for _, tenancy := range []string{
		section("listener", "host: 127.0.0.1", "port: 0", "multiTenant: yes", "policyVhost: acme"),
		section("listener", "host: 127.0.0.1", "port: 0", "multiTenant: yes") + section("policy", "enableVhostPolicy: yes") + section("vhost", "hostname: acme"),
	} {
		r := start(t, section("listener", "name: web", "host: 127.0.0.1", "port: 0", "http: yes")+tenancy)
		for _, owner := range []string{"acme/a", "acme/", "acme", "orders/a", ""} {
			r.problems.Note(problem.MissingTarget.New(problem.Warning, owner, "text").Of(owner))
		}
		_, text, _ := r.get(browser(t, nil), "web", "http", "/metrics")
		for _, want := range []string{tenants, all} {
			if !strings.Contains(text, want) {
				t.Errorf("with %s: /metrics lacks %s", tenancy, want)
			}
		}
	}
}
