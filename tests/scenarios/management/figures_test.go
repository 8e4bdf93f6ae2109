package management

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"net"
	"net/http"
	"net/http/cookiejar"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

// figures are named counts or rates.
type figures map[string]float64

// expectFigures waits until the figures that read returns are the wanted ones, within a fraction.
func expectFigures(t testing.TB, source string, want figures, tolerance float64, read func() figures) {
	t.Helper()
	var wrong []string
	rig.Eventually(t, Patience, func() bool {
		got := read()
		wrong = nil
		for name, n := range want {
			if math.Abs(got[name]-n) > n*tolerance {
				wrong = append(wrong, fmt.Sprintf("%s is %v, want %v", name, got[name], n))
			}
		}
		return wrong == nil
	}, func() string { return source + ": " + strings.Join(wrong, "; ") })
}

// A monitoredNetwork is a network whose routers serve metrics and the console.
type monitoredNetwork struct {
	t       testing.TB
	web     map[*Router]int
	entry   *Router // for the tools and the console
	browser http.Client
}

// startMonitored gives each router a listener for the console and the metrics, and starts it.
func startMonitored(t testing.TB, entry *Router, routers ...*Router) *monitoredNetwork {
	n := &monitoredNetwork{t: t, web: map[*Router]int{}, entry: entry}
	n.browser.Jar, _ = cookiejar.New(nil)
	if s, ok := t.(*Simulation); ok {
		n.browser.Transport = &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return s.Network.Host(ClientHost).Dial(ctx, address)
		}}
	}
	for _, r := range routers {
		n.web[r] = PlatformOf(t).FreePort()
		r.Sections = append(r.Sections, Section("listener", Attributes{"host": "127.0.0.1", "port": n.web[r], "console": "yes", "saslMechanisms": "ANONYMOUS"}))
	}
	Start(routers...)
	return n
}

func (n *monitoredNetwork) fetch(r *Router, method, path string) []byte {
	request, _ := http.NewRequestWithContext(n.t.Context(), method, fmt.Sprintf("http://127.0.0.1:%d%s", n.web[r], path), strings.NewReader("{}"))
	request.Header.Set("Content-Type", "application/json")
	response, err := n.browser.Do(request)
	if err != nil {
		n.t.Fatal(err)
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		n.t.Fatalf("%s: %s: %s", path, response.Status, body)
	}
	return body
}

// metrics returns the sum of each series over some routers.
func (n *monitoredNetwork) metrics(routers []*Router) figures {
	sums := figures{}
	for _, r := range routers {
		for line := range strings.Lines(string(n.fetch(r, "GET", "/metrics"))) {
			if series, text, _ := strings.Cut(strings.TrimSpace(line), " "); series != "#" {
				value, _ := strconv.ParseFloat(text, 64)
				sums[series] += value
			}
		}
	}
	return sums
}

// sumRows adds the numbers in a list of JSON objects to figures with the names "TITLE NAME KEY".
func (f figures) sumRows(title string, rows any) {
	list, _ := rows.([]any)
	for _, row := range list {
		object := row.(map[string]any)
		for key, value := range object {
			if number, ok := value.(float64); ok {
				f[fmt.Sprint(title, " ", object["name"], " ", key)] += number
				f[fmt.Sprint(title, " * ", key)] += number
			}
		}
	}
}

func (n *monitoredNetwork) summarize(document []byte) figures {
	var all map[string]any
	if err := json.Unmarshal(document, &all); err != nil {
		n.t.Fatalf("%v: %s", err, document)
	}
	f := figures{}
	for title, rows := range all {
		f.sumRows(title, rows)
	}
	return f
}

func (n *monitoredNetwork) console() figures {
	return n.summarize(n.fetch(n.entry, "GET", "/console/api/network"))
}

func (n *monitoredNetwork) tool(command string) []byte {
	words := strings.Fields(command)
	out, err := exec.Command(rig.Program(words[0]), append(words[1:], "-t", "30", "-b", fmt.Sprint("127.0.0.1:", n.entry.Clients))...).Output()
	if err != nil {
		n.t.Fatalf("%s: %v", command, err)
	}
	return out
}

// The metrics, qdstat and the console show what the clients do, over an edge router, a second router and a cluster. One queue has a
// waypoint.
func TestFiguresMatchTheClientsLoad(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, []string{QueueSection("orders"), QueueSection("unread"), QueueSection("idle"), TopicSection("news"),
		Section("exchange", Attributes{"name": "x", "address": "x"}), Section("binding", Attributes{"exchangeName": "x", "nextHopAddress": "orders"})})
	second := Interior(t, "X").Join(c.Members...)
	leaf := Edge(t, "E").Join(second)
	routers := append(c.Members[:3:3], second, leaf)
	n := startMonitored(t, second, routers...)
	leader := c.AwaitLeader()
	leaf.AwaitOnline(leader)
	for r, address := range map[*Router]string{leaf: "orders", second: "news", leader: "news"} {
		l := r.Connect(t).Receiver(address)
		l.ExpectAttached()
		l.AcceptAll()
		l.Grant(1_000_000)
	}
	senders := []*Sender{
		leaf.Connect(t).Sender(Named, "orders"), second.Connect(t).Sender(Named, "orders"), leader.Connect(t).Sender(Named, "orders"),
		leaf.Connect(t).Sender(Named, "unread"), leaf.Connect(t).Sender(Named, "news"),
	}
	const count = 20 // messages of each sender
	for _, l := range senders {
		l.Put(Numbered(count)...)
	}

	address := func(metric, name, label string) string {
		return fmt.Sprintf(`qdr_address_%s{address=%q%s}`, metric, name, label)
	}
	queue := func(metric, name string) string {
		return fmt.Sprintf(`qdr_queue_%s{broker="broker",queue=%q}`, metric, name)
	}
	inMetrics, inConsole := figures{}, figures{}
	inTools := figures{"queues idle consumerCount": 0, "queues orders producerCount": 3, "queues unread msgDepth": count}
	for name, clients := range map[string][3]float64{"orders": {3, 1, 3}, "unread": {1, 0, 0}, "idle": {}, "news": {1, 2, 2}} {
		sending, receiving, out := clients[0], clients[1], clients[2]*count
		maps.Copy(inMetrics, figures{
			address("deliveries_total", name, `,direction="in"`): sending * count, address("deliveries_total", name, `,direction="out"`): out,
			address("outcomes_total", name, `,outcome="accepted"`): out, address("consumers", name, ""): receiving,
			address("blocked_senders", name, ""): 0, address("unsettled", name, ""): 0,
		})
		maps.Copy(inConsole, figures{"addresses " + name + " senders": sending, "addresses " + name + " receivers": receiving, "addresses " + name + " total": sending * count})
		if name != "news" {
			maps.Copy(inMetrics, figures{queue("enqueued_total", name): sending * count, queue("dequeued_total", name): out, queue("consumers", name): receiving})
			maps.Copy(inTools, figures{"queues " + name + " msgTotalEnqueues": sending * count, "queues " + name + " consumerCount": receiving})
			maps.Copy(inConsole, figures{"queues " + name + " enqueued": sending * count, "queues " + name + " messages": sending*count - out})
		}
	}
	expectFigures(t, "the metrics", inMetrics, 0, func() figures { return n.metrics(routers) })

	// The routers' totals include management requests, of which there are none between these readings, and an edge router's heartbeats,
	// which are presettled.
	totals := func() figures {
		all, members := n.metrics(routers), n.metrics(c.Members)
		return figures{
			"unsettled ingress": all["qdr_deliveries_ingress_total"] - all["qdr_presettled_deliveries_total"], "accepted": all["qdr_accepted_deliveries_total"],
			"the members' ingress": members["qdr_deliveries_ingress_total"], "the members' egress": members["qdr_deliveries_egress_total"],
			"from route containers": all["qdr_deliveries_ingress_route_container_total"], "to route containers": all["qdr_deliveries_egress_route_container_total"],
		}
	}
	before := totals()
	for _, l := range senders {
		l.Put(Numbered(count)...)
	}
	expectFigures(t, "the routers' totals", figures{
		"unsettled ingress": 5 * count, "accepted": 5 * count, "the members' ingress": count, "the members' egress": count,
		"from route containers": 0, "to route containers": 0,
	}, 0, func() figures {
		growth := totals()
		for name := range growth {
			growth[name] -= before[name]
		}
		return growth
	})
	for _, counts := range []figures{inTools, inConsole} {
		for name, value := range counts {
			if !strings.HasSuffix(name, "Count") && !strings.HasSuffix(name, "senders") && !strings.HasSuffix(name, "receivers") {
				counts[name] = 2 * value
			}
		}
	}
	expectFigures(t, "qdmanage", inTools, 0, func() figures {
		return n.summarize(fmt.Appendf(nil, `{"queues": %s}`, n.tool("qdmanage query --type queue --network")))
	})
	awaitTool(second, "qdstat --queues", fmt.Sprintf(`\n +orders +broker +0 +0 +[0:]+ +3 +1 +%d +%[1]d `, 6*count))
	n.fetch(second, "POST", "/console/api/login")
	expectFigures(t, "the console", inConsole, 0, n.console)

	const rate = 20 // messages of each sender in a second
	stop := make(chan struct{})
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for next := time.Now(); ; next = next.Add(time.Second / rate) {
			select {
			case <-stop:
				return
			case <-time.After(time.Until(next)):
			}
			for _, l := range senders {
				l.Send(&amqp.Message{Body: "steady"})
			}
		}
	}()
	defer func() { close(stop); <-stopped }()
	expectFigures(t, "qdstat --top", figures{
		"addresses orders in": 3 * rate, "addresses orders out": 3 * rate, "addresses unread in": rate, "addresses unread out": 0,
		"addresses news in": rate, "addresses news out": 2 * rate, "clients * in": 5 * rate, "clients * out": 5 * rate,
	}, 0.2, func() figures { return n.summarize(n.tool("qdstat --top --all-routers --json")) })
	expectFigures(t, "the console's rates", figures{
		"addresses orders rateIn": 3 * rate, "addresses orders rateOut": 3 * rate, "addresses unread rateIn": rate, "addresses unread rateOut": 0,
		"addresses news rateIn": rate, "addresses news rateOut": 2 * rate, "routers * rateIn": 5 * rate, "routers * rateOut": 5 * rate,
	}, 0.2, n.console)
}
