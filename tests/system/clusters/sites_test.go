package clusters

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// browseQueue returns the position and id of each message in a router's queue, oldest first.
func browseQueue(t testing.TB, addr, queue string) (list []string) {
	t.Helper()
	for from := 1; ; {
		out, err := exec.Command(rig.Program("qdmanage"), "-b", addr, "browse", "--name", queue, "count=1000", fmt.Sprint("from=", from)).Output()
		if err != nil {
			t.Fatalf("browse %s: %v: %s", queue, err, out)
		}
		var messages []struct {
			Position              int
			ApplicationProperties map[string]any
		}
		if len(out) == 0 {
			return list
		}
		if err := json.Unmarshal(out, &messages); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		for _, m := range messages {
			list = append(list, fmt.Sprint(m.Position, " ", m.ApplicationProperties))
			from = m.Position + 1
		}
	}
}

// The source site, the replica site and the router between them are killed and paused in turn under load. The replica still ends up
// equal to the queue.
func TestSitesSurviveKills(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "B-X X-A", testnet.Options{Processes: true, PerRouter: map[string]string{
		"A": fmt.Sprintf("broker {\n    name: sa\n    dataDir: %s\n}\nreplicationSource {\n    name: events\n}\nqueue {\n    name: q\n    generateQueueEvents: 2\n}\n", t.TempDir()) +
			"queue {\n    name: kept\n    generateQueueEvents: 2\n}\n",
		"B": fmt.Sprintf("broker {\n    name: sb\n    dataDir: %s\n}\nreplicationBridge {\n    name: from-a\n    source: events\n}\n", t.TempDir()),
	}})
	f := testnet.NewFlow(n, "A", "A", "q")
	leave := f.StartReceiver(t)
	stop := f.StartSender(t)
	kept := testnet.NewFlow(n, "A", "A", "kept") // never consumed, so the comparison covers the time of each kill
	kept.Small = true
	stopKept := kept.StartSender(t)
	bridge := map[string]any{}
	follows := func(more int64) {
		t.Helper()
		first := int64(-1)
		rig.Eventually(t, testnet.Patience, func() bool {
			rows := n.Query("B", "replicationBridge", "state", "reason", "eventsApplied", "gaps", "unknownDequeues", "duplicatesDropped")
			if len(rows) == 0 {
				return false
			}
			bridge = rows[0]
			applied := rig.Number(bridge["eventsApplied"])
			if first < 0 {
				first = applied
			}
			return bridge["state"] == "running" && applied >= first+more
		}, func() string {
			return fmt.Sprintf("the bridge does not run: %v; the source: %v %v", bridge, n.Query("A", "replicationSource"), n.Query("A", "queue", "name", "msgDepth", "unsettled", "consumerCount"))
		})
		if rig.Number(bridge["gaps"]) > 0 || rig.Number(bridge["unknownDequeues"]) > 0 {
			t.Errorf("the bridge has %v, want no gap and nothing unknown", bridge)
		}
	}
	kills := 3
	if os.Getenv("QDROUTER_SOAK") != "" {
		kills = 50
	}
	for i := range kills {
		follows(20)
		id := []string{"A", "X", "B"}[i%3]
		n.Stop(id)
		n.Start(id)
	}
	for _, id := range []string{"B", "X"} { // paused and then resumed, without a restart
		follows(20)
		n.Nodes[id].Proc.Pause(t)
		rig.Eventually(t, testnet.Patience, func() bool { return rig.Number(n.Query("A", "replicationSource", "events")[0]["events"]) > 50 },
			func() string { return "no events wait for " + id })
		n.Nodes[id].Proc.Resume(t)
	}
	follows(20)
	leave()
	follows(20)
	stop()
	stopKept()
	rig.Eventually(t, testnet.Patience, func() bool { return rig.Number(n.Query("A", "replicationSource", "events")[0]["events"]) == 0 },
		func() string { return "events are left" })
	for queue, least := range map[string]int{"q": 0, "kept": len(kept.Sent)} {
		at, copied := browseQueue(t, n.Nodes["A"].AddrOf("clients"), queue), browseQueue(t, n.Nodes["B"].AddrOf("clients"), queue)
		if !slices.Equal(at, copied) || len(at) < least {
			t.Errorf("%s has %d messages of at least %d, and the replica %d:\n%.500q\n%.500q", queue, len(at), least, len(copied), at, copied)
		}
	}
	t.Logf("%d messages went through, %d were kept; the bridge: %v", len(f.Sent), len(kept.Sent), bridge)
}

// Both sites are clusters, in separate router networks. Their leaders are killed in turn under load, and the replica ends up equal
// to the queue. The bridge is created once, and has none of the three limitations listed in the Qpid C++ broker's book: it works
// although the first router that its connector names is down, a member added to its own cluster inherits it, and it discovers a
// member added at the source.
func TestClustersFollowClusters(t *testing.T) {
	t.Parallel()
	ids := []string{"A", "B", "C", "D"} // at each site; D is added later
	sources, backups := testnet.ClusterMembers(t, ids...), testnet.ClusterMembers(t, ids...)
	var ports []int
	var urls []string
	for i := range ids {
		ports = append(ports, freeport.Get(t))
		urls = append(urls, fmt.Sprint("127.0.0.1:", ports[i]))
	}
	atSource := func(i, members int) string {
		return strings.Replace(testnet.MemberSections(t, sources[:members]), "members:", "announce: sites\n    members:", 1) +
			"replicationSource {\n    name: events\n    bridgeUser: anonymous\n}\nqueue {\n    name: q\n    generateQueueEvents: 2\n}\n" +
			fmt.Sprintf("listener {\n    name: sites\n    host: 127.0.0.1\n    port: %d\n}\n", ports[i])
	}
	atBackup := func(members int) string {
		return testnet.MemberSections(t, backups[:members]) + fmt.Sprintf("connector {\n    name: source\n    role: route-container\n    host: 127.0.0.1\n    port: %d\n    alternateUrls: %s\n}\n",
			freeport.Get(t), strings.Join(urls[:3], ", "))
	}
	backup := testnet.New(t, "A-B A-C B-C", testnet.Options{Processes: true, PerRouter: map[string]string{"A": atBackup(3), "B": atBackup(3), "C": atBackup(3)}})
	source := testnet.New(t, "A-B A-C B-C", testnet.Options{Processes: true, PerRouter: map[string]string{"A": atSource(0, 3), "B": atSource(1, 3), "C": atSource(2, 3)}})
	leader := func(n *testnet.Network) string {
		return testnet.WaitMembers(t, n.Nodes["A"].AddrOf("clients"), len(n.IDs))
	}
	ask := func(n *testnet.Network, entityType string) map[string]any { // asks the leader
		for _, id := range n.IDs {
			if rows := n.Query(id, entityType); len(rows) > 0 {
				return rows[0]
			}
		}
		return nil
	}
	testnet.WaitUntil(t, "the bridge to be created", func() bool {
		exec.Command(rig.Program("qdmanage"), "-b", backup.URL(leader(backup)), "create", "--type", "replicationBridge", "name=bridge", "source=events", "connector=source").Run()
		return ask(backup, "replicationBridge") != nil
	})
	follows := func(when string) {
		t.Helper()
		var bridge map[string]any
		first := int64(0)
		rig.Eventually(t, testnet.Patience, func() bool {
			bridge = ask(backup, "replicationBridge")
			last := rig.Number(bridge["lastEvent"])
			first = cmp.Or(first, last)
			return last > first+20
		}, func() string {
			return fmt.Sprintf("%s the bridge is %v, and the source %v", when, bridge, ask(source, "replicationSource"))
		})
		if rig.Number(bridge["gaps"]) > 0 || rig.Number(bridge["unknownDequeues"]) > 0 {
			t.Errorf("%s the bridge has %v, want no gap and nothing unknown", when, bridge)
		}
	}
	f := testnet.NewFlow(source, "A", "B", "q")
	f.Small = true
	leave, stop := f.StartReceiver(t), f.StartSender(t)
	follows("at first")
	kills := 1
	if os.Getenv("QDROUTER_SOAK") != "" {
		kills = 20
	}
	for range kills {
		for site, n := range []*testnet.Network{source, backup} {
			id := leader(n)
			n.Stop(id)
			n.Start(id)
			follows(fmt.Sprintf("after %s of site %d was killed", id, site))
		}
	}
	stop()
	f.WaitComplete(t)
	leave()

	source.Add("D", atSource(3, 4), ids[:3]...)
	more := testnet.NewFlow(source, "D", "D", "q") // these messages stay in the queue
	more.Small, more.First = true, len(f.Sent)
	stop = more.StartSender(t)
	for _, id := range ids[:3] {
		testnet.WaitMembers(t, source.Nodes[id].AddrOf("clients"), 4)
	}
	backup.Add("D", atBackup(4), ids[:3]...)
	rig.Eventually(t, testnet.Patience, func() bool {
		exec.Command(rig.Program("qdcluster"), "--transfer", "D", backup.Nodes["A"].AddrOf("clients")).Run()
		return leader(backup) == "D"
	}, func() string { return "the new member is not the leader" })
	follows("at the new member")
	// The bridge may run over an older member's connector, so it does not show that D's own has been connected yet.
	testnet.WaitUntil(t, "the new member to learn the address of the source's new member", func() bool {
		return slices.ContainsFunc(backup.Query("D", "connector", "name", "failoverUrls"), func(c map[string]any) bool {
			return c["name"] == "source" && strings.Contains(fmt.Sprint(c["failoverUrls"]), urls[3])
		})
	})
	for _, id := range ids[:3] { // the source's original members can no longer serve the bridge
		source.Nodes[id].Proc.Qdmanage(t, "", "delete", "--type", "listener", "--name", "sites")
	}
	for _, id := range ids[:3] {
		for _, c := range source.Query(id, "connection", "identity", "container", "role") {
			if c["role"] == "normal" && c["container"] == "D" {
				source.Nodes[id].Proc.Qdmanage(t, "", "update", "--type", "connection", "--id", fmt.Sprint(c["identity"]), "adminStatus=deleted")
			}
		}
	}
	testnet.WaitUntil(t, "the new members to find each other", func() bool {
		return slices.ContainsFunc(source.Query("D", "connection", "container"), func(c map[string]any) bool { return c["container"] == "D" })
	})
	follows("from the new member")
	stop()
	var at, copied []string
	rig.Eventually(t, testnet.Patience, func() bool {
		at, copied = browseQueue(t, source.URL(leader(source)), "q"), browseQueue(t, backup.URL(leader(backup)), "q")
		return slices.Equal(at, copied) && len(at) >= len(more.Sent)
	}, func() string {
		return fmt.Sprintf("of %d messages the queue has %d, and the replica %d:\n%.500q\n%.500q", len(more.Sent), len(at), len(copied), at, copied)
	})
	t.Logf("%d messages went through, %d wait at both sites", len(f.Sent), len(at))
}

// A bridge that detects a gap stops, and reports it in the log, qdstat and the metrics. It resumes on an operator's command.
func TestBridgeReportsGap(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, PerRouter: map[string]string{
		"A": "broker {\n    name: sa\n}\nreplicationSource {\n    name: events\n    maxSize: 10000\n    onBacklog: drop\n}\nqueue {\n    name: q\n    generateQueueEvents: 2\n}\n",
		"B": fmt.Sprintf("broker {\n    name: sb\n    dataDir: %s\n}\nreplicationBridge {\n    name: from-a\n    source: events\n}\n", t.TempDir()) +
			"listener {\n    name: web\n    host: 127.0.0.1\n    port: 0\n    http: yes\n}\n",
	}})
	copied := func(depth int64) {
		t.Helper()
		testnet.WaitUntil(t, "the replica", func() bool {
			rows := n.Query("B", "queue", "msgDepth")
			return len(rows) == 1 && rig.Number(rows[0]["msgDepth"]) == depth && rig.Number(n.Query("A", "replicationSource", "events")[0]["events"]) == 0
		})
	}
	p := n.Producer(t, "A", "q")
	p.SendAccepted(1)
	copied(1)
	n.Stop("B")
	p.SendAccepted(500)
	n.Start("B")
	b := n.Nodes["B"].Proc
	testnet.WaitUntil(t, "the gap in the log", func() bool { return strings.Contains(strings.Join(b.Log(), "\n"), "bridge from-a: gap") })
	if out := b.Qdstat(t, "--replication"); !regexp.MustCompile(`from-a +events +gap .*events are missing`).MatchString(out) {
		t.Errorf("qdstat says\n%s", out)
	}
	answer, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/metrics", b.Port(t, "web")))
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	metrics, _ := io.ReadAll(answer.Body)
	if found := regexp.MustCompile(`(?m)^qdr_replication_(running\{.*\} 0|gaps_total\{.*\} 1)$`).FindAll(metrics, -1); len(found) != 2 {
		t.Errorf("the metrics are\n%s", metrics)
	}
	if out, err := exec.Command(rig.Program("qdreplicate"), b.Addr(t), "--resume", "from-a").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	copied(501)
}

// The replication example of the Qpid C++ broker's book works with the commands of docs/reference/details/from-qpidd.md: two brokers without a
// router network.
func TestTheBooksExampleOfReplication(t *testing.T) {
	t.Parallel()
	hosts := map[string]*rig.Router{}
	for _, host := range []string{"host1", "host2"} {
		hosts[host] = rig.StartText(t, "router {\n    id: "+host+"\n}\n"+rig.ListenerSection("clients", "normal"))
	}
	page, err := os.ReadFile(rig.Root() + "/docs/reference/details/from-qpidd.md")
	if err != nil {
		t.Fatal(err)
	}
	commands := regexp.MustCompile("`(qdmanage -b host[^`]*)`").FindAllStringSubmatch(string(page), -1)
	if len(commands) != 4 {
		t.Fatalf("the page has %d commands, want 4", len(commands))
	}
	host, port, _ := strings.Cut(hosts["host1"].Addr(t), ":")
	run := func(command string) {
		t.Helper()
		command = strings.NewReplacer("host=host1", "host="+host, "port=5672", "port="+port+" saslMechanisms=ANONYMOUS").Replace(command)
		for name, r := range hosts {
			command = strings.Replace(command, "-b "+name, "-b "+r.Addr(t), 1)
		}
		args := strings.Fields(command)
		if out, err := exec.Command(rig.Program(args[0]), args[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", command, err, out)
		}
	}
	for _, c := range commands {
		run(c[1])
	}
	run("qdmanage -b host1 create --type queue name=queue-b generateQueueEvents=1")
	ctx, cancel := context.WithTimeout(t.Context(), testnet.Patience)
	defer cancel()
	session, _ := rig.Dial(t, hosts["host1"].URL(t), nil)
	depth := func(host, queue string) int64 {
		for _, row := range hosts[host].Query(t, "queue", "name", "msgDepth") {
			if row["name"] == queue {
				return rig.Number(row["msgDepth"])
			}
		}
		return -1
	}
	become := func(queue string, n int64) {
		t.Helper()
		rig.Eventually(t, testnet.Patience, func() bool { return depth("host2", queue) == n },
			func() string {
				return fmt.Sprintf("%s has %d messages at host2, want %d; %v", queue, depth("host2", queue), n, hosts["host2"].Query(t, "replicationBridge", "state", "reason"))
			})
	}
	for _, queue := range []string{"queue-b", "queue-a"} { // once the last queue's replica is empty, all events have arrived
		sender, err := session.NewSender(ctx, queue, nil)
		if err != nil {
			t.Fatal(err)
		}
		for i := range 5 {
			if err := sender.Send(ctx, amqp.NewMessage([]byte{byte(i)}), nil); err != nil {
				t.Fatal(err)
			}
		}
		become(queue, 5)
		receiver, err := session.NewReceiver(ctx, queue, nil)
		if err != nil {
			t.Fatal(err)
		}
		for range 5 {
			m, err := receiver.Receive(ctx, nil)
			if err == nil {
				err = receiver.AcceptMessage(ctx, m)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	become("queue-a", 0) // dequeues are replicated
	become("queue-b", 5) // dequeues are not replicated
}

// Two sites that replicate each other swap roles while clients send at one and receive at the other. No message is lost or
// duplicated, and no client has to reconnect.
func TestSitesSwapRoles(t *testing.T) {
	t.Parallel()
	site := func(id, other, more string) string {
		return fmt.Sprintf("broker {\n    name: s%s\n    dataDir: %s\n}\nreplicationSource {\n    name: of-%s\n}\nreplicationBridge {\n    name: from-%s\n    source: of-%s\n}\n%s",
			id, t.TempDir(), id, other, other, more)
	}
	n := testnet.New(t, "B-A", testnet.Options{Conf: "address {\n    prefix: q\n    waypoint: yes\n}\n", PerRouter: map[string]string{
		"A": site("A", "B", "queue {\n    name: q\n    generateQueueEvents: 2\n}\n"),
		"B": site("B", "A", ""),
	}})
	f := testnet.NewFlow(n, "A", "B", "q")
	f.StartReceiver(t)
	stop := f.StartSender(t)
	is := func(id string) (site string) {
		for _, row := range n.Query(id, "queue", "name", "site") {
			if row["name"] == "q" {
				site = fmt.Sprint(row["site"])
			}
		}
		return site
	}
	live, copied := "A", "B"
	for range 4 {
		rig.Eventually(t, testnet.Patience, func() bool { return is(live) == "live" && is(copied) == "copy" },
			func() string {
				return fmt.Sprintf("q is %s at %s and %s at %s: %v %v", is(live), live, is(copied), copied,
					n.Query(copied, "replicationBridge", "state", "reason"), n.Query(live, "replicationBridge", "state", "reason"))
			})
		before := f.Arrived()
		rig.Eventually(t, testnet.Patience, func() bool { return f.Arrived() > before+50 }, func() string { return "nothing arrives from " + live })
		out, err := exec.Command(rig.Program("qdreplicate"), n.Nodes[copied].AddrOf("clients"), "--promote", "from-"+live).CombinedOutput()
		if err != nil || !strings.Contains(string(out), "the other site is handing over") {
			t.Fatalf("%v: %s", err, out)
		}
		live, copied = copied, live
	}
	stop()
	twice := f.WaitComplete(t)
	if twice > 0 || len(f.Errors) > 0 {
		t.Errorf("%d of %d messages arrived twice; clients had to reconnect: %v", twice, len(f.Sent), f.Errors)
	}
	t.Logf("%d messages; outcomes %v", len(f.Sent), f.Total)
}

// Bridges also work over autolinks and several routers, which do not preserve order when a connection is lost.
func TestSitesJoinedByAutoLinks(t *testing.T) {
	t.Parallel()
	const events = "address {\n    prefix: events\n    waypoint: yes\n}\n"
	n := testnet.New(t, "B-X X-A", testnet.Options{Conf: events, PerRouter: map[string]string{
		"A": "broker {\n    name: sa\n}\nreplicationSource {\n    name: events\n    linkRoute: no\n    bridgeUser: *\n}\nqueue {\n    name: q\n    generateQueueEvents: 2\n}\n" +
			autoLinkTo("events", "out", 0, "sa") + autoLinkTo("events", "in", 1, "sa"),
		"B": "broker {\n    name: sb\n}\nreplicationBridge {\n    name: from-a\n    source: events\n}\n",
	}})
	stop := testnet.NewFlow(n, "A", "A", "q").StartSender(t)
	bridge := map[string]any{}
	for range 2 {
		before := int64(-1)
		rig.Eventually(t, testnet.Patience, func() bool {
			bridge = n.Query("B", "replicationBridge")[0]
			applied := rig.Number(bridge["eventsApplied"])
			if before < 0 {
				before = applied
			}
			return applied > before+50
		}, func() string { return fmt.Sprintf("the bridge makes no progress: %v", bridge) })
		n.Relays["X-A"].Cut()
	}
	stop()
	rig.Eventually(t, testnet.Patience, func() bool { return rig.Number(n.Query("A", "replicationSource", "events")[0]["events"]) == 0 },
		func() string {
			return fmt.Sprintf("events are left; the bridge: %v", n.Query("B", "replicationBridge"))
		})
	at, copied := browseQueue(t, n.Nodes["A"].AddrOf("clients"), "q"), browseQueue(t, n.Nodes["B"].AddrOf("clients"), "q")
	if !reflect.DeepEqual(at, copied) || len(at) < 200 {
		t.Errorf("the queue has %d messages, and the replica %d", len(at), len(copied))
	}
	if bridge = n.Query("B", "replicationBridge")[0]; rig.Number(bridge["gaps"]) > 0 {
		t.Errorf("the bridge has %v, want no gap", bridge)
	}
}

func autoLinkTo(address, direction string, phase int, container string) string {
	return fmt.Sprintf("autoLink {\n    address: %s\n    direction: %s\n    phase: %d\n    containerId: %s\n}\n", address, direction, phase, container)
}

// A bridge with a wrong source name starts working after the corrected file is reloaded.
func TestBridgeFollowsReload(t *testing.T) {
	t.Parallel()
	a := rig.StartText(t, "router {\n    id: A\n}\nbroker {\n    name: sa\n}\nreplicationSource {\n    name: events\n    bridgeUser: anonymous\n}\n"+rig.ListenerSection("clients", "normal"))
	file := filepath.Join(t.TempDir(), "qdrouterd.conf")
	write := func(source string) {
		text := "router {\n    id: B\n}\nbroker {\n    name: sb\n}\n" + rig.ListenerSection("clients", "normal") +
			fmt.Sprintf("connector {\n    name: a\n    role: route-container\n    host: 127.0.0.1\n    port: %d\n}\n", a.Port(t, "clients")) +
			fmt.Sprintf("replicationBridge {\n    name: from-a\n    source: %s\n    connector: a\n}\n", source)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("wrong")
	b := rig.Run(t, exec.Command(rig.Program("qdrouterd"), "-c", file))
	testnet.WaitUntil(t, "the bridge", func() bool { return len(b.Query(t, "replicationBridge", "state")) > 0 })
	write("events")
	syscall.Kill(b.PID(), syscall.SIGHUP)
	testnet.WaitUntil(t, "the bridge to run", func() bool { return b.Query(t, "replicationBridge", "state")[0]["state"] == "running" })
}
