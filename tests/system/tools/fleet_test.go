package tools

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/config"
	"qdrouter/internal/relevance"
	"qdrouter/management/client"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
	"qdrouter/tools/report"
)

// A meteredConn counts the bytes that a tool receives.
type meteredConn struct {
	net.Conn
	received *atomic.Int64
}

func (c meteredConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.received.Add(int64(n))
	return n, err
}

func dialMetered(t *testing.T, addr string, received *atomic.Int64) *client.Conn {
	t.Helper()
	conn, err := client.Dial(t.Context(), client.Options{Connect: func(context.Context) (net.Conn, error) {
		nc, err := net.Dial("tcp", addr)
		return meteredConn{nc, received}, err
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	return conn
}

// explain returns the output of --why at the hub, and the bytes that it took. Unless filtered is set, the routers return all rows, as
// older ones do.
func explain(t *testing.T, n *testnet.Network, address string, filtered bool) (string, int64) {
	t.Helper()
	var received atomic.Int64
	conn := dialMetered(t, n.Nodes["Hub"].AddrOf("clients"), &received)
	defer conn.Close()
	open := func(ctx context.Context, address string) (*client.Agent, error) {
		agent, err := conn.Open(ctx, address)
		if err != nil || filtered {
			return agent, err
		}
		return agent.With(relevance.Property, ""), nil
	}
	var out strings.Builder
	if err := report.Why(t.Context(), open, "$management", address, report.Options{Now: time.Now, Concurrent: true}, &out); err != nil {
		t.Fatal(err)
	}
	return out.String(), received.Load()
}

func TestWhyIsTheSameWithoutTheFilter(t *testing.T) {
	t.Parallel()
	section := testnet.ConfSection
	n := testnet.New(t, "Shop>Hub", testnet.Options{PerRouter: map[string]string{
		"Hub": section("queue", "name: sales") + section("topic", "name: news") + section("subscription", "topic: news", "name: audit") +
			section("topicTemplate", "prefix: prices") + section("topic", "name: prices/fruit") + section("address", "prefix: parked", "waypoint: yes"),
		"Shop": section("queue", "name: shop.sales", "forwardTo: sales") + section("queue", "name: shop.lost", "forwardTo: nowhere"),
	}})
	for _, address := range []string{"orders", "news::audit", "prices/#", "parked/a", "sales"} {
		n.Consumer(t, "Shop", address)
	}
	n.Consumer(t, "Hub", "parked/a")
	for address, want := range map[string]string{
		"orders": "receiver", "/orders": "receiver", "ordres": "Did you mean orders", "Sales": "which is a queue", "News": "which is a topic",
		"sales": "queue sales", "shop.sales": "forwards to sales", "nowhere": "nowhere", "news": "audit", "news::audit": "audit",
		"prices/fruit": "Subscriptions", "parked/a": "Routers disagree",
	} {
		var filtered, complete string
		rig.Eventually(t, testnet.Patience, func() bool { // the ages in the text may differ
			filtered, _ = explain(t, n, address, true)
			complete, _ = explain(t, n, address, false)
			return filtered == complete && strings.Contains(filtered, want)
		}, func() string {
			return fmt.Sprintf("want %q in\n%s\nand the same without the filter:\n%s", want, filtered, complete)
		})
	}
}

func TestWhyDoesNotFetchOtherAddresses(t *testing.T) {
	t.Parallel()
	const others = 500
	n := testnet.New(t, "Shop>Hub", testnet.Options{})
	_, before := explain(t, n, "orders", true)
	g := n.GoClient(t, "Shop")
	session := g.Session()
	for i := range others {
		g.Receiver(session, fmt.Sprint("device/", i), nil)
	}
	if _, after := explain(t, n, "orders", true); after > before+others {
		t.Errorf("--why takes %d bytes, and %d with %d other addresses", before, after, others)
	}
}

// QUEUE 2: a site that watched every broker after each diagnosis would be told of every change in the fleet.
func TestDiagnosisStartsNoWatches(t *testing.T) {
	t.Parallel()
	queue := func(name string) string { return testnet.ConfSection("queue", "name: "+name) }
	n := testnet.New(t, "S1>Hub S2>Hub", testnet.Options{PerRouter: map[string]string{"Hub": queue("hub"), "S1": queue("one"), "S2": queue("two")}})
	rig.Eventually(t, testnet.Patience, func() bool { return len(n.Query("Hub", "knownBroker", "name")) == 3 }, func() string { return "the hub lacks a broker" })
	if out := n.WaitHealthy("Hub"); !strings.Contains(out, "routers checked: Hub, S1, S2\n") || strings.Contains(out, "\r") {
		t.Errorf("--doctor prints %q", out)
	}
	agent, err := dialMetered(t, n.Nodes["S1"].AddrOf("clients"), new(atomic.Int64)).Open(t.Context(), "$management")
	if err != nil {
		t.Fatal(err)
	}
	watched, err := agent.With("omitUnused", true).Query(t.Context(), config.LongName("knownBroker"), []string{"router"}, 0)
	if err != nil {
		t.Fatal(err)
	}
	var routers []any
	for row := range watched.All() {
		routers = append(routers, row[0])
	}
	if got := fmt.Sprint(routers); got != "[Hub S1]" {
		t.Errorf("S1 watches the brokers of %s, want those of Hub and S1", got)
	}
}
