package server

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/broker/cluster"
	"qdrouter/internal/testkit/testsize"
	"qdrouter/tests/freeport"
)

// awaitExit waits until Run has returned by itself.
func (r *testServer) awaitExit(ctx context.Context) {
	r.t.Helper()
	select {
	case err := <-r.done:
		if err != nil {
			r.t.Errorf("Run: %v", err)
		}
	case <-ctx.Done():
		r.t.Fatal("the drained server did not stop")
	}
}

// leaveUnsettled passes a message from one client to another, which does not settle it.
func (r *testServer) leaveUnsettled(ctx context.Context, t *testing.T) (accept func() error, receipt goamqp.SendReceipt) {
	t.Helper()
	receiver, err := r.session(ctx, t).NewReceiver(ctx, "work", nil)
	if err != nil {
		t.Fatal(err)
	}
	sender, err := r.session(ctx, t).NewSender(ctx, "work", nil)
	if err != nil {
		t.Fatal(err)
	}
	if receipt, err = sender.SendWithReceipt(ctx, goamqp.NewMessage([]byte("job")), nil); err != nil {
		t.Fatal(err)
	}
	m, err := receiver.Receive(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	return func() error { return receiver.AcceptMessage(ctx, m) }, receipt
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	return ctx
}

// A draining router is not ready and admits no client, but lets a delivery in flight settle before it stops.
func TestDrainLetsDeliveriesSettle(t *testing.T) {
	t.Parallel()
	ctx, r := testContext(t), start(t, listenerL+httpListener("web"))
	accept, receipt := r.leaveUnsettled(ctx, t)
	if _, err := r.Drain(0); err != nil {
		t.Fatal(err)
	}
	r.awaitLog("Drain: closing 2 client connections")

	if status, body, _ := r.get(browser(t, nil), "web", "http", "/readyz"); status != http.StatusServiceUnavailable || !strings.Contains(body, "draining") {
		t.Errorf("/readyz: %d %q, want 503 and the reason", status, body)
	}
	if status, body, _ := r.get(browser(t, nil), "web", "http", "/healthz"); status != http.StatusOK {
		t.Errorf("/healthz: %d %q, want 200", status, body)
	}
	if r.Addr("l") != nil {
		t.Error("the client listener is still open")
	}
	if c, err := r.websocketClient("web", nil); err == nil {
		c.Close()
		t.Error("a WebSocket client was admitted")
	}
	if err := r.CreateListener(parse(t, listenerL).Of("listener")[0]); err == nil {
		t.Error("a listener was created")
	}
	if _, err := r.Drain(0); err == nil {
		t.Error("a second drain was accepted")
	}

	if err := accept(); err != nil {
		t.Fatal(err)
	}
	state, err := receipt.Wait(ctx)
	if _, accepted := state.(*goamqp.StateAccepted); !accepted {
		t.Errorf("the sender's outcome is %T, %v, want accepted", state, err)
	}
	r.awaitExit(ctx)
	r.awaitLog("Drain finished")
}

func TestDrainEndsAtItsTimeLimit(t *testing.T) {
	t.Parallel()
	ctx, r := testContext(t), start(t, section("router", "drainTimeoutSeconds: 1")+listenerL)
	r.leaveUnsettled(ctx, t)
	if _, err := r.Drain(0); err != nil {
		t.Fatal(err)
	}
	r.awaitExit(ctx)
	r.awaitLog("Drain reached its time limit of 1s")
}

func TestDrainTimeoutIsValidated(t *testing.T) {
	for _, seconds := range []string{"0", "-1", "3601"} {
		_, err := Check(parse(t, section("router", "drainTimeoutSeconds: "+seconds)))
		if err == nil || !strings.Contains(err.Error(), "1 to 3600 seconds") {
			t.Errorf("drainTimeoutSeconds %s: %v, want an error with the range", seconds, err)
		}
	}
}

func TestDrainNeedsFullRights(t *testing.T) {
	t.Parallel()
	r := start(t, section("router", "id: A")+identityListeners(false)+
		section("listener", "name: no-close", "host: 127.0.0.1", "port: 0", "policyVhost: no-close")+
		section("vhost", "hostname: no-close", "groups: {\n"+
			`"all": {"users": "*", "remoteHosts": "*", "allowDynamicSource": true, "targets": "*", "allowAdminStatusUpdate": false}`+"\n}"))
	ask := func(identity string, more ...string) agentReply {
		c := guardedNetwork{"A": r}.connect(t, "A", identity)
		defer c.close()
		return c.ask(addressed, "$management", request("DRAIN", "router", more...), nil)
	}
	for _, identity := range []string{"readonly", "viewer", "none", "acme", "no-close"} {
		if reply := ask(identity); !reply.refused() {
			t.Errorf("%s: %+v, want a refusal", identity, reply)
		}
	}
	for _, bad := range [][]string{{"name", "B"}, {"identity", "7"}, {"timeoutSeconds", "0"}, {"timeoutSeconds", "3601"}, {"timeout", "5"}} {
		if reply := ask("admin", bad...); reply.status/100 != 4 {
			t.Errorf("%v: %+v, want an error", bad, reply)
		}
	}
	if r.drain.started.Load() {
		t.Fatal("a refused request has started a drain")
	}
	if reply := ask("admin", "timeoutSeconds", "17"); reply.status != 200 || !strings.Contains(reply.text, "timeoutSeconds:17") {
		t.Errorf("admin: %+v, want 200 and the time limit", reply)
	}
	r.awaitExit(testContext(t))
}

// The leader hands over although its preferred follower has just stopped, and is still reported as ready.
func TestDrainSkipsAStoppedFollower(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	ids := []string{"A", "B", "C", "D", "E"} // a majority remains without the leader and one follower
	var members []string
	for _, id := range ids {
		members = append(members, fmt.Sprintf("%s=127.0.0.1:%d", id, freeport.Get(t)))
	}
	routers := map[string]*testServer{}
	for _, id := range ids {
		routers[id] = start(t, section("router", "id: "+id)+listenerL+section("broker", "name: b", "dataDir: "+t.TempDir())+
			section("brokerCluster", "name: c", "electionTimeout: 1000", "members: "+strings.Join(members, ",")))
	}
	var leader *cluster.Member
	eventually(t, "a leader whose followers are all ready", func() bool {
		for _, r := range routers {
			if leader = r.Cluster("b"); leader.Status().State == cluster.Active {
				return !slices.ContainsFunc(leader.Others(), func(s cluster.Status) bool { return s.State != cluster.Ready })
			}
		}
		return false
	})
	ctx, draining := testContext(t), routers[leader.Status().Member]
	preferred := waitReadyFollowers(ctx, leader)[0].Member
	if err := routers[preferred].Cluster("b").As("").Stop(preferred); err != nil {
		t.Fatal(err)
	}
	if err := draining.handOver(ctx, "b", leader); err != nil {
		t.Errorf("the handover failed: %v", err)
	}
}

// Producers whose path to a queue crosses a draining router move to another path, and all their messages are accepted. One is at an
// interior router, and one at an edge router whose uplink drains.
func TestDrainOfATransitRouter(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	ctx := testContext(t)
	interior := func(id, more string) *testServer {
		return start(t, section("router", "mode: interior", "id: "+id)+listenerL+more+
			section("listener", "name: inter-router", "host: 127.0.0.1", "port: 0", "role: inter-router")+
			section("listener", "name: edge", "host: 127.0.0.1", "port: 0", "role: edge"))
	}
	port := func(r *testServer, role string) string {
		_, port, _ := net.SplitHostPort(r.Addr(role).String())
		return port
	}
	to := func(r *testServer, role string, more ...string) string {
		return section("connector", append(more, "host: 127.0.0.1", "port: "+port(r, role), "role: "+role)...)
	}
	host := interior("host", section("queue", "name: orders", "limitPolicy: ring", "maxCount: 100"))
	transit := interior("transit", to(host, "inter-router"))
	far := interior("far", to(transit, "inter-router")+to(host, "inter-router", "cost: 10"))
	edge := start(t, section("router", "mode: edge", "id: E")+listenerL+to(transit, "edge", "alternateUrls: 127.0.0.1:"+port(far, "edge")))
	eventually(t, "far reaches the host through transit", func() bool {
		for _, n := range far.router.Nodes() {
			if n.ID == "host" && n.NextHop == "transit" {
				return true
			}
		}
		return false
	})

	var stop atomic.Bool
	var producers sync.WaitGroup
	defer producers.Wait()
	defer stop.Store(true)
	var sent [2]atomic.Int64
	for i, r := range []*testServer{far, edge} {
		sender, err := r.session(ctx, t).NewSender(ctx, "orders", nil)
		if err != nil {
			t.Fatal(err)
		}
		producers.Go(func() {
			for !stop.Load() {
				var state goamqp.DeliveryState
				receipt, err := sender.SendWithReceipt(ctx, goamqp.NewMessage([]byte("order")), nil)
				if err == nil {
					state, err = receipt.Wait(ctx)
				}
				if _, accepted := state.(*goamqp.StateAccepted); !accepted {
					t.Errorf("message %d of producer %d: %T, %v, want accepted", sent[i].Load(), i, state, err)
					return
				}
				sent[i].Add(1)
			}
		})
	}
	advance := func() {
		a, b := sent[0].Load(), sent[1].Load()
		eventually(t, "both producers advance", func() bool { return t.Failed() || (sent[0].Load() > a+10 && sent[1].Load() > b+10) })
	}
	advance()
	if _, err := transit.Drain(0); err != nil {
		t.Fatal(err)
	}
	transit.awaitExit(ctx)
	advance()
}
