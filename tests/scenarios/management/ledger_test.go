package management

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
	"qdrouter/tools/apply"
	"qdrouter/tools/report"
)

// A consoleView is the part of the console's snapshot that is not a plain list of figures.
type consoleView struct {
	Searching bool
	Addresses []struct {
		Name  string
		Total float64
		At    []struct {
			Router  string
			In, Out float64
		}
	}
	Absent   []struct{ ID string }
	Problems []struct{ Kind, Text string }
	Clusters []struct {
		Leader  string
		Members []struct{ ID, Status string }
	}
}

func (n *monitoredNetwork) view() (v consoleView) {
	if err := json.Unmarshal(n.fetch(n.entry, "GET", "/console/api/network"), &v); err != nil {
		n.t.Fatal(err)
	}
	return v
}

// openConsole logs in, and returns the first view that has all routers.
func (n *monitoredNetwork) openConsole() (v consoleView) {
	n.fetch(n.entry, "POST", "/console/api/login")
	rig.Eventually(n.t, Patience, func() bool { v = n.view(); return !v.Searching }, func() string { return "the console is still looking for routers" })
	return v
}

// qdstat returns the output of a report at the entry router.
func (n *monitoredNetwork) qdstat(run func(context.Context, report.Open, report.Options, io.Writer) error) string {
	var out strings.Builder
	if err := n.t.(*Simulation).Operate(n.entry, func(ctx context.Context, open report.Open) error {
		return run(ctx, open, report.Options{Now: time.Now}, &out)
	}); err != nil {
		n.t.Fatal(err)
	}
	return out.String()
}

// expectLedger compares the metrics, qdstat and the console with what the clients of one address
// have counted. The ledger's keys are "ROUTER in" and "ROUTER out", and it leaves out zeros.
func (n *monitoredNetwork) expectLedger(when, address string, ledger figures) {
	n.t.Helper()
	want, total := figures{}, 0.0
	for r := range n.web {
		want[r.ID+" in"], want[r.ID+" out"] = ledger[r.ID+" in"], ledger[r.ID+" out"]
		total += ledger[r.ID+" in"]
	}
	time.Sleep(5 * time.Second) // a count that grows too far must show
	expectFigures(n.t, when+", the metrics", want, 0, func() figures {
		got := figures{}
		for r := range n.web {
			series := n.metrics([]*Router{r})
			for _, direction := range []string{"in", "out"} {
				got[r.ID+" "+direction] = series[fmt.Sprintf("qdr_address_client_deliveries_total{address=%q,direction=%q}", address, direction)]
			}
		}
		return got
	})
	listed := 0.0
	for r := range n.web {
		listed += n.expectQdstatCounts(when, address, r, want)
	}
	if listed == 0 {
		n.t.Errorf("%s, qdstat shows no message of %s at any router", when, address)
	}
	want = maps.Clone(want)
	want["total"] = total
	expectFigures(n.t, when+", the console", want, 0, func() figures {
		got := figures{}
		for _, a := range n.view().Addresses {
			for _, at := range a.At {
				if a.Name == address {
					got["total"], got[at.Router+" in"], got[at.Router+" out"] = a.Total, at.In, at.Out
				}
			}
		}
		return got
	})
}

// expectQdstatCounts compares qdstat --address at one router with a ledger, and returns the sum of the
// counts that it shows. The address may be missing from the list only if the router has no link for it.
func (n *monitoredNetwork) expectQdstatCounts(when, address string, r *Router, ledger figures) float64 {
	n.t.Helper()
	type entity struct {
		AddressText                                string
		DeliveriesFromClients, DeliveriesToClients float64
	}
	var document struct {
		Routers []struct{ Addresses, Links []entity }
	}
	out := n.qdstat(func(ctx context.Context, open report.Open, o report.Options, out io.Writer) error {
		o.JSON = true
		agent := map[bool]string{true: "_edge/", false: "_topo/0/"}[r.Mode == "edge"] + r.ID + "/$management"
		if r == n.entry {
			agent = "$management"
		}
		i := slices.IndexFunc(report.Reports, func(r report.Report) bool { return r.Name == "all-entities" })
		return report.Reports[i].Run(ctx, open, agent, o, out)
	})
	if err := json.Unmarshal([]byte(out), &document); err != nil {
		n.t.Fatal(err)
	}
	var got [2]float64
	isShown := slices.ContainsFunc(document.Routers[0].Links, func(l entity) bool { return l.AddressText == address })
	for _, a := range document.Routers[0].Addresses {
		if a.AddressText == address {
			got, isShown = [2]float64{got[0] + a.DeliveriesFromClients, got[1] + a.DeliveriesToClients}, true
		}
	}
	if want := [2]float64{ledger[r.ID+" in"], ledger[r.ID+" out"]}; isShown && got != want {
		n.t.Errorf("%s, qdstat shows %v messages from and to the clients of %s, want %v", when, got, r.ID, want)
	}
	return got[0] + got[1]
}

// startStar starts the hub H with the edge routers S and R. Addresses with the prefix news are multicast.
func startStar(t *Simulation) (n *monitoredNetwork, hub, sending, receiving *Router) {
	multicast := Section("address", Attributes{"prefix": "news", "distribution": "multicast"})
	hub = Interior(t, "H", multicast, QueueSection("jobs"))
	sending, receiving = Edge(t, "S", multicast).Join(hub), Edge(t, "R", multicast).Join(hub)
	n = startMonitored(t, hub, hub, sending, receiving)
	sending.AwaitOnline(hub)
	receiving.AwaitOnline(hub)
	n.openConsole()
	return n, hub, sending, receiving
}

// acceptAllAt attaches a consumer, and waits until the entry router has a destination for its address.
func (n *monitoredNetwork) acceptAllAt(r *Router, address string) *Receiver {
	l := r.Connect(n.t).Receiver(address)
	l.ExpectAttached()
	l.AcceptAll()
	l.Grant(1_000_000)
	n.awaitDestination(n.entry, address)
	return l
}

// awaitDestination waits until a router has a link on which it can pass on the messages for an address.
func (n *monitoredNetwork) awaitDestination(r *Router, address string) {
	n.t.Helper()
	rig.Eventually(n.t, Patience, func() bool {
		return slices.ContainsFunc(r.Query(n.t, "router.address", "name", "subscriberCount"), func(a Attributes) bool {
			return a["name"] == "M0"+address && !Matches(a["subscriberCount"], 0)
		})
	}, func() string { return "router " + r.ID + " has no destination for " + address })
}

func TestCountsMatchALedgerThroughReconnectionsAndRestarts(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"orders", "news", "jobs"} {
		Simulated(t, address, func(t *Simulation) {
			n, hub, sending, receiving := startStar(t)
			consumer, sender := n.acceptAllAt(receiving, address), sending.Connect(t).Sender(Named, address)
			ledger := figures{}
			send := func(when string) {
				t.Helper()
				n.awaitDestination(hub, address)
				sender.AwaitCredit()
				sender.Put(Numbered(30)...)
				ledger["S in"] += 30
				hub.Agent(t).Await("queue", "jobs", Attributes{"msgDepth": 0})
				ledger["R out"] += float64(len(consumer.Receive(30)) + len(consumer.Unread())) // a queue may repeat a message after a crash
				n.expectLedger(when, address, ledger)
			}
			send("at first")

			t.Network.Reset(simnet.Between(sending.ID, hub.ID))
			hub.AwaitUplinks(sending.ID, 0)
			hub.AwaitUplinks(sending.ID, 1)
			send("after a new uplink")

			consumer.Conn.Close()
			n.expectLedger("without the consumer", address, ledger)
			consumer = n.acceptAllAt(receiving, address)
			send("with a new consumer")

			sender.Conn.Close()
			n.expectLedger("without the sender", address, ledger)
			sender = sending.Connect(t).Sender(Named, address)
			send("with a new sender")

			brief := sending.Connect(t).Sender(Named, address)
			brief.AwaitCredit()
			sender.Conn.Close()
			brief.Buffer(Text("last"), Presettled)
			brief.Detach()
			ledger["S in"]++
			ledger["R out"] += float64(len(consumer.Receive(1)))
			n.expectLedger("after a message with its detach", address, ledger)

			KillAndWait(hub)
			Start(hub)
			sending.AwaitOnline(hub)
			n.openConsole()
			sender = sending.Connect(t).Sender(Named, address)
			send("after a restart of the hub")

			KillAndWait(receiving)
			Start(receiving)
			receiving.AwaitOnline(hub)
			consumer, ledger["R out"] = n.acceptAllAt(receiving, address), 0
			send("after a restart of the consumer's router")
		})
	}
}

// An edge router has no entry for an address that only its anonymous senders use, so the hub counts their messages.
func TestAnonymousMessagesOfAnEdgeCountOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		address          string
		hasLocalConsumer bool
		want             figures
	}{
		"balanced":           {"orders", false, figures{"H in": 30, "R out": 30}},
		"multicast":          {"news", false, figures{"H in": 30, "R out": 30}},
		"multicast to local": {"news", true, figures{"S in": 30, "S out": 30, "R out": 30}},
		"queue":              {"jobs", false, figures{"S in": 30, "R out": 30}},
	} {
		Simulated(t, name, func(t *Simulation) {
			n, _, sending, receiving := startStar(t)
			n.acceptAllAt(receiving, c.address)
			if c.hasLocalConsumer {
				n.acceptAllAt(sending, c.address)
			}
			sending.Connect(t).Sender(Anonymous, c.address).Put(Numbered(30)...)
			n.expectLedger("in the end", c.address, c.want)
		})
	}
}

// The client has sent its message to the exchange. The copy is the router's, also if it must wait for its queue.
func TestCopyOfAnExchangeIsNoMessageOfAClient(t *testing.T) {
	t.Parallel()
	for _, to := range []string{"plain", "jobs"} {
		Simulated(t, to, func(t *Simulation) {
			r := Standalone(t, QueueSection("jobs"), Section("exchange", Attributes{"name": "x", "address": "x"}),
				Section("binding", Attributes{"exchangeName": "x", "nextHopAddress": to, "bindingKey": "#"}))
			n := startMonitored(t, r, r)
			n.openConsole()
			consumer, sender := n.acceptAllAt(r, to), r.Connect(t).Sender(Anonymous, "x")
			for _, m := range Numbered(3) {
				m.Properties = &amqp.Properties{Subject: amqp.Some("k")}
				sender.Put(m)
			}
			r.Connect(t).Sender(Named, to).Put(Text("direct"))
			consumer.Receive(4)
			n.expectLedger("the exchange", "x", figures{r.ID + " in": 3})
			n.expectLedger("its next hop", to, figures{r.ID + " in": 1, r.ID + " out": 4})
		})
	}
}

// A tenant's message names its address in an annotation. So does a named sender's large message,
// which the edge router has already counted.
func TestMessagesOfATenantAtAnEdgeCountOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		kind             SenderKind
		address, body    string
		hasLocalConsumer bool
		want             figures
	}{
		"anonymous":          {Anonymous, "orders", "m", false, figures{"H in": 3, "H out": 3}},
		"anonymous, large":   {Anonymous, "orders", LargeBody(600_000), false, figures{"H in": 3, "H out": 3}},
		"named, large":       {Named, "orders", LargeBody(600_000), false, figures{"S in": 3, "H out": 3}},
		"multicast":          {Anonymous, "news", "m", false, figures{"H in": 3, "H out": 3}},
		"multicast to local": {Anonymous, "news", "m", true, figures{"S in": 3, "S out": 3, "H out": 3}},
	} {
		Simulated(t, name, func(t *Simulation) {
			multicast := Section("address", Attributes{"prefix": "acme/news", "distribution": "multicast"})
			hub := Interior(t, "H", multicast)
			edge := Edge(t, "S", multicast).Join(hub)
			port := edge.Listen(Attributes{"multiTenant": true, "policyVhost": "acme"})
			n, address := startMonitored(t, hub, hub, edge), "acme/"+c.address
			n.openConsole()
			n.acceptAllAt(hub, address)
			if c.hasLocalConsumer {
				n.acceptAllAt(edge, address)
			}
			sender := Dial(t, port).Session().Sender(c.kind, c.address)
			sender.Put(Text(c.body), Text(c.body), Text(c.body))
			n.expectLedger("after three messages", address, c.want)

			defer repeatEvery(50*time.Millisecond, func() { sender.Send(Text("m")) })()
			expectFigures(t, "the console", figures{"addresses " + address + " rateIn": 20}, 0.1, n.console)
		})
	}
}

// repeatEvery calls f in the background until the returned function is called.
func repeatEvery(period time.Duration, f func()) (stop func()) {
	stopping, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for tick := time.Tick(period); ; f() {
			select {
			case <-stopping:
				return
			case <-tick:
			}
		}
	}()
	return func() { close(stopping); <-stopped }
}

// No link of these senders lasts from one sample to the next.
func TestRatesIncludeSendersThatHaveLeft(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n, _, sending, receiving := startStar(t)
		n.acceptAllAt(receiving, "orders")
		session := sending.Connect(t)
		defer repeatEvery(50*time.Millisecond, func() {
			l := session.Sender(Named, "orders")
			l.Put(Text("m"))
			l.Detach()
		})()
		expectFigures(t, "the console", figures{"addresses orders rateIn": 20, "addresses orders rateOut": 20}, 0.1, n.console)
		expectFigures(t, "qdstat --top", figures{"addresses orders in": 20, "addresses orders out": 20}, 0.1, func() figures {
			return n.summarize([]byte(n.qdstat(func(ctx context.Context, open report.Open, o report.Options, out io.Writer) error {
				o.JSON, o.AllRouters = true, true
				return report.Top(ctx, open, "$management", o, report.Screen{Out: out})
			})))
		})
	})
}

// No address counts the messages of an anonymous sender that reach nobody, so --top has a row for all such senders.
func TestTopShowsAnonymousSenders(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n, _, sending, _ := startStar(t)
		l := sending.Connect(t).Sender(Anonymous, "nobody")
		defer repeatEvery(50*time.Millisecond, func() { l.Send(Text("m")).Outcome() })()
		expectFigures(t, "qdstat --top", figures{"addresses (named in each message) in": 20}, 0.1, func() figures {
			return n.summarize([]byte(n.qdstat(func(ctx context.Context, open report.Open, o report.Options, out io.Writer) error {
				o.JSON, o.AllRouters = true, true
				return report.Top(ctx, open, "$management", o, report.Screen{Out: out})
			})))
		})
	})
}

// --replication asks the leader, and says so instead of failing or claiming that nothing is replicated when there is none.
func TestReplicationReportWithoutALeader(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c := NewCluster(t, []string{Section("queue", Attributes{"name": "copied", "generateQueueEvents": 2})})
		Start(c.Members...)
		leader := c.AwaitLeader()
		followers := c.Followers(leader)
		time.Sleep(10 * time.Second)
		t.ExpectReport(followers[0], "replication", `\n +copied `, "leader")
		KillAndWait(followers[1])
		KillAndWait(leader)
		t.ExpectReport(followers[0], "replication", "leader", "No queue")
	})
}

// freeze holds back all traffic between a router and the others.
func freeze(t *Simulation, r *Router) (thaw func()) {
	return t.Network.Block(func(from, to string) bool {
		return simnet.Around(r.ID)(from, to) && !simnet.Around(ClientHost)(from, to)
	})
}

func TestRouterThatDoesNotRespondHasNoRate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n, _, sending, _ := startStar(t)
		n.acceptAllAt(sending, "orders")
		sender := sending.Connect(t).Sender(Named, "orders")
		defer repeatEvery(50*time.Millisecond, func() { sender.Send(&amqp.Message{Body: "m"}) })()
		expectFigures(t, "the console", figures{"addresses orders rateIn": 20}, 0.1, n.console)
		defer freeze(t, sending)()
		time.Sleep(6 * time.Second)
		got := n.console()
		for _, name := range []string{"addresses * rateIn", "addresses * rateOut", "routers * rateIn", "routers * rateOut", "clients * rateIn", "clients * rateOut"} {
			if got[name] != 0 {
				t.Errorf("%s is %v, want 0", name, got[name])
			}
		}
	})
}

func TestFrozenLeaderIsNotShownBesideItsSuccessor(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c := NewCluster(t, []string{QueueSection("jobs")})
		entry := Interior(t, "X").Join(c.Members...)
		n := startMonitored(t, entry, append(c.Members[:3:3], entry)...)
		leader := c.AwaitLeader()
		n.openConsole()
		agent := c.Follower(leader).Agent(t)
		defer freeze(t, leader)()
		var successor string
		for range 150 {
			time.Sleep(100 * time.Millisecond)
			inConsole, inManagement := map[string]int{}, map[any]int{}
			cluster := n.view().Clusters[0]
			for _, m := range cluster.Members {
				inConsole[m.Status]++
			}
			for _, m := range agent.Rows("brokerMember", "status") {
				inManagement[m["status"]]++
			}
			successor = cluster.Leader
			isReplaced := successor != "" && successor != leader.ID
			if inConsole["ACTIVE"] > 1 || inManagement["ACTIVE"] > 1 || (isReplaced && inConsole["SILENT"] != 1) {
				t.Fatalf("the console shows %+v and management %v, want one leader at most, and the frozen one as silent", cluster, inManagement)
			}
		}
		if successor == "" || successor == leader.ID {
			t.Errorf("the console shows the leader %q, want a successor of %s", successor, leader.ID)
		}
	})
}

func TestRolloutListsARouterThatStoppedEarlier(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		mode     string
		sections []string
		absence  time.Duration
	}{
		"interior":         {"interior", nil, 5 * time.Minute},
		"edge":             {"edge", nil, 5 * time.Minute},
		"edge with broker": {"edge", []string{QueueSection("jobs")}, time.Hour},
	} {
		Simulated(t, name, func(t *Simulation) {
			source := Interior(t, "A").Serve(1)
			follower := NewRouter(t, "B", c.mode, c.sections).Join(source).Follow(source)
			n := startMonitored(t, source, source, follower)
			AwaitSerial(1, follower)
			if c.sections != nil {
				source.AwaitOnline(follower)
			}
			follower.Process.Terminate(t)
			time.Sleep(c.absence)
			source.PublishShared(2)
			n.expectNotReached("B")

			Start(follower)
			AwaitSerial(2, follower)
			rig.Eventually(t, Patience, func() bool { return n.view().Absent == nil }, func() string { return "the console still misses B" })
		})
	}
	Simulated(t, "site of a roster", func(t *Simulation) {
		f := NewFleet(t, 1)
		site := f.StartWith("shop")[0]
		hub := f.Hubs[0]
		site.Process.Terminate(t)
		hub.Process.Terminate(t)
		startMonitored(t, hub, hub).expectNotReached("shop")
	})
}

// The gate and the report miss the same routers: those that have left, until an operator forgets them.
func TestGateAndReportAgreeOnADepartedRouter(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		sections             []string
		crashes, isForgotten bool
		isReplaced           bool // a router with its id and without a broker connects afterwards, and stops too
	}{
		"without a broker":        {},
		"with a broker":           {sections: []string{QueueSection("jobs")}},
		"forgotten after a stop":  {sections: []string{QueueSection("jobs")}, isForgotten: true},
		"forgotten after a crash": {sections: []string{QueueSection("jobs")}, crashes: true, isForgotten: true},
		"forgotten and replaced":  {sections: []string{StoreSection(t), QueueSection("jobs")}, isForgotten: true, isReplaced: true},
	} {
		Simulated(t, name, func(t *Simulation) {
			source := Interior(t, "A").Serve(1)
			follower, visitor := Edge(t, "B", c.sections...).Join(source).Follow(source), Edge(t, "B").Join(source)
			n := startMonitored(t, source, source, follower)
			AwaitSerial(1, follower)
			if c.sections != nil {
				source.AwaitOnline(follower)
			}
			if c.crashes {
				KillAndWait(follower)
			} else {
				follower.Process.Terminate(t)
			}
			if c.sections != nil {
				source.AwaitOffline(follower)
			}
			source.PublishShared(2)
			AwaitSerial(2, source)
			if c.isForgotten {
				source.Agent(t).Must("FORGET", "knownBroker", "B:broker", nil)
			}
			if c.isReplaced {
				Start(visitor)
				source.AwaitUplinks("B", 1)
				visitor.Process.Terminate(t)
				source.AwaitUplinks("B", 0)
			}
			var listed, awaited strings.Builder
			err := t.Operate(source, func(ctx context.Context, open report.Open) error {
				opts := report.Options{Now: time.Now}
				if err := report.Rollout(ctx, open, "$management", opts, &listed); err != nil {
					t.Error(err)
				}
				return report.AwaitRollout(ctx, open, "$management", report.Gate{Serial: 2, All: true, Timeout: time.Second}, opts, &awaited)
			})
			const line = "not reached: 1 router (B)"
			got := []bool{strings.Contains(listed.String(), line), strings.Contains(awaited.String(), line), err != nil, len(n.openConsole().Absent) > 0}
			if isMissed := !c.isForgotten || c.isReplaced; slices.Contains(got, !isMissed) {
				t.Errorf("report, gate, status and console miss B: %v, want %v\n%s%s", got, isMissed, &listed, &awaited)
			}
		})
	}
}

// A hub that was cut off admits a retired site until it has the new roster, often too briefly to learn of its
// broker. A router with the site's id and without a broker plays that visit.
func TestRolloutDoesNotWaitForARetiredSiteThatHasVisited(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		f := NewFleet(t, 1)
		hub := f.Hubs[0]
		visitor := Edge(t, "gone").Join(hub)
		site := f.StartWith("kept", "gone")[1]
		site.Process.Terminate(t)
		delete(f.Entries, "gone")
		f.MustApply(hub, apply.Options{})
		hub.AwaitAbsence("knownBroker", "gone:broker")
		Start(visitor)
		hub.AwaitUplinks("gone", 1)
		visitor.Process.Terminate(t)
		hub.AwaitUplinks("gone", 0)
		f.MustApply(hub, apply.Options{All: true})
	})
}

// expectNotReached opens the console, and checks that it and qdstat --rollout miss one router.
func (n *monitoredNetwork) expectNotReached(id string) {
	n.t.Helper()
	if absent := n.openConsole().Absent; len(absent) != 1 || absent[0].ID != id {
		n.t.Errorf("the console misses the routers %v, want %s", absent, id)
	}
	out := n.qdstat(func(ctx context.Context, open report.Open, o report.Options, out io.Writer) error {
		return report.Rollout(ctx, open, "$management", o, out)
	})
	if want := "not reached: 1 router (" + id + ")"; !strings.Contains(out, want) {
		n.t.Errorf("--rollout lacks %q:\n%s", want, out)
	}
}

func TestCrashOfAnEdgeIsOverOnceItHasReturned(t *testing.T) {
	t.Parallel()
	for _, returnsTo := range []string{"A", "B"} {
		Simulated(t, "returns to "+returnsTo, func(t *Simulation) {
			a := Interior(t, "A")
			hubs := map[string]*Router{"A": a, "B": Interior(t, "B").Join(a)}
			edge, returned := Edge(t, "E").Join(a), Edge(t, "E").Join(hubs[returnsTo])
			n := startMonitored(t, a, a, hubs["B"], edge)
			a.AwaitUplinks("E", 1)
			KillAndWait(edge)
			t.ExpectReport(a, "doctor", "lost edge router E", "^$")

			edge = returned
			Start(edge)
			time.Sleep(2 * time.Minute)
			edge.Process.Terminate(t)
			time.Sleep(10 * time.Second)
			t.ExpectReport(a, "doctor", "", "lost edge router")
			ExpectEvent(t, hubs[returnsTo], "router left", "closed in order")
			for _, p := range n.openConsole().Problems {
				if p.Kind == "router-lost" {
					t.Errorf("after a clean stop, the console shows %q", p.Text)
				}
			}

			Start(edge)
			hubs[returnsTo].AwaitUplinks("E", 1)
			KillAndWait(edge)
			t.ExpectReport(a, "doctor", "lost edge router E", "^$")
		})
	}
}

func TestFateOfDiscardedMessagesFollowsWhatHappened(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		first, second, want string // 5 messages are rejected under the first deadLetterAddress, and 2 under the second
		depths              [2]int // of the queues a and b
	}{
		"set":       {"none", "a", "it moved 2 to a, and dropped 5 while it had no deadLetterAddress", [2]int{2, 0}},
		"removed":   {"a", "none", "it moved 5 to a, and dropped 2 while it had no deadLetterAddress", [2]int{5, 0}},
		"replaced":  {"a", "b", "they were moved to b or a former deadLetterAddress", [2]int{5, 2}},
		"unchanged": {"a", "a", "they were moved to a", [2]int{7, 0}},
		"never set": {"none", "none", "they were dropped, because it has no deadLetterAddress", [2]int{}},
	} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, QueueSection("a"), QueueSection("b"), QueueSection("q"))
			n, agent := startMonitored(t, r, r), r.Agent(t)
			session := r.Connect(t)
			sender, consumer := session.Sender(Named, "q"), session.Receiver("q")
			for i, to := range []string{c.first, c.second} {
				agent.ChangeQueue("q", "deadLetterAddress", to)
				for range 5 - 3*i {
					sender.Put(Text("m"))
					consumer.Fetch("m").Settle(amqp.AppendRejected(nil, nil))
				}
				agent.Await("queue", "q", Attributes{"msgDepth": 0})
			}
			agent.Await("queue", "a", Attributes{"msgDepth": c.depths[0]})
			agent.Await("queue", "b", Attributes{"msgDepth": c.depths[1]})
			t.ExpectReport(r, "q", "7 of the 7 messages .*; "+c.want, "^$")
			if problems := fmt.Sprint(n.openConsole().Problems); !strings.Contains(problems, c.want) {
				t.Errorf("the console shows %s, want %q", problems, c.want)
			}
		})
	}
}
