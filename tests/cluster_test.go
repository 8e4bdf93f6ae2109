package tests

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// clusterMembers allocates an address for each member of a cluster.
func clusterMembers(t testing.TB, ids ...string) (members []string) {
	for _, id := range ids {
		members = append(members, fmt.Sprintf("%s=127.0.0.1:%d", id, freeport.Get(t)))
	}
	return members
}

// memberSections returns the configuration of a cluster member with an empty data directory.
func memberSections(t testing.TB, members []string) string {
	return fmt.Sprintf("broker {\n    name: b1\n    dataDir: %s\n}\nbrokerCluster {\n    name: c1\n    members: %s\n}\n", t.TempDir(), strings.Join(members, ","))
}

// clusterSections returns the configuration of the members A, B and C of a cluster with the queues "q" and "once".
func clusterSections(t testing.TB) map[string]string {
	ids, sections := []string{"A", "B", "C"}, map[string]string{}
	members := clusterMembers(t, ids...)
	for _, id := range ids {
		sections[id] = memberSections(t, members) + "queue {\n    name: q\n}\nqueue {\n    name: once\n    duplicateWindow: 10000\n}\n"
	}
	return sections
}

// waitMembers waits until the router at addr reports the given number of members as leader or follower, and returns the leader.
func waitMembers(t testing.TB, addr string, members int) (leader string) {
	t.Helper()
	var rows []map[string]any
	var err error
	rig.Eventually(t, patience, func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		rows, err = rig.Query(ctx, "amqp://"+addr, "$management", "brokerMember", "name", "status", "reason")
		count := map[any]int{}
		for _, row := range rows {
			if count[row["status"]]++; row["status"] == "ACTIVE" {
				leader = fmt.Sprint(row["name"])
			}
		}
		return count["ACTIVE"] == 1 && count["READY"] == members-1
	}, func() string {
		return fmt.Sprintf("the members are %v, %v, want %d leaders or followers", rows, err, members)
	})
	return leader
}

// waitLeader waits until a member is the leader and has its queues, and returns that member.
func (n *network) waitLeader(ids ...string) (leader string) {
	n.t.Helper()
	rig.Eventually(n.t, patience, func() bool {
		for _, id := range ids {
			if n.url(id) != "" && len(n.query(id, "queue", "name")) > 0 {
				leader = id
				return true
			}
		}
		return false
	}, func() string { return "no member hosts the queue" })
	return leader
}

// The leaders of a cluster are killed in turn. Clients at another router keep their connections and links, and receive every
// accepted message, even after all members are killed at once. A duplicate is either marked as redelivered, or was resent by a
// sender that was left in doubt; a duplicateWindow removes the second kind.
func TestClusterSurvivesItsLeaders(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "X-A X-B X-C A-B A-C B-C", netOptions{processes: true, conf: "address {\n    prefix: q\n    waypoint: yes\n}\naddress {\n    prefix: once\n    waypoint: yes\n}\n", perRouter: clusterSections(t)})
	members := []string{"A", "B", "C"}
	n.waitLeader(members...)
	f := newFlow(n, "X", "X", "q")
	f.startReceiver(t)
	stop := f.startSender(t)
	once := newFlow(n, "X", "X", "once")
	once.small = true
	stopOnce := once.startSender(t)
	var gaps []time.Duration
	kills := 2
	if os.Getenv("QDROUTER_SOAK") != "" {
		kills = 50
	}
	for range kills {
		leader := n.waitLeader(members...)
		before := f.arrived()
		rig.Eventually(t, patience, func() bool { return f.arrived() > before+100 }, func() string { return "nothing arrives" })
		killed := time.Now()
		n.stop(leader)
		var again time.Duration
		rig.Eventually(t, patience, func() bool {
			f.mu.Lock()
			defer f.mu.Unlock()
			for _, a := range f.arrivals {
				if d := a.at.Sub(killed); d > 50*time.Millisecond { // ignore messages that were already in flight
					again = d
					return true
				}
			}
			return false
		}, func() string { return "nothing arrives after " + leader + " was killed" })
		gaps = append(gaps, again.Round(time.Millisecond))
		n.start(leader)
	}
	slices.Sort(gaps)
	t.Logf("after %d kills, delivery resumed within %v (median) and %v (maximum)", kills, gaps[kills/2], gaps[kills-1])

	for _, step := range []func(string){n.stop, n.start} {
		for _, id := range members {
			step(id)
		}
	}
	stop()
	stopOnce()
	once.startReceiver(t)
	waitUntil(t, "the queues to be empty", func() bool {
		rows := n.query(n.waitLeader(members...), "queue", "msgDepth")
		return len(rows) == 2 && rig.Number(rows[0]["msgDepth"])+rig.Number(rows[1]["msgDepth"]) == 0
	})
	twice := f.waitComplete(t)
	if ids := f.unexplainedDuplicates(); len(ids) > 0 {
		t.Errorf("the messages %v arrived twice although their sender was not in doubt; outcomes of the first: %v", ids, f.tries[ids[0]])
	}
	if twice := once.waitComplete(t); twice > 0 {
		t.Errorf("%d messages of %d arrived twice despite a duplicateWindow; outcomes %v", twice, len(once.sent), once.total)
	}
	if len(f.errors)+len(once.errors) > 0 {
		t.Errorf("clients had to reconnect: %v %v", f.errors, once.errors)
	}
	t.Logf("%d messages, %d of them twice; outcomes %v", len(f.sent), twice, f.total)
}

// Each option of qdcluster has its documented effect, and prints the output in testdata/qdcluster.txt.
func TestQdcluster(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A-B A-C B-C", netOptions{processes: true, perRouter: clusterSections(t)})
	at := func() string { return n.nodes["A"].addrOf("clients") }
	run := func(input, args string) string {
		cmd := exec.Command(rig.Program("qdcluster"), strings.Fields(args)...)
		if !strings.HasPrefix(args, "store") {
			cmd.Args = append(cmd.Args, at())
		}
		cmd.Stdin = strings.NewReader(input)
		out, _ := cmd.CombinedOutput()
		text := fmt.Sprintf("%s\n%s[%d]\n", strings.TrimSpace("$ qdcluster "+args), out, cmd.ProcessState.ExitCode())
		for _, r := range [][2]string{{`\.1:\d+`, ".1:PORT"}, {` BEHIND=\d+`, ""}, {`entry [1-9]\d*`, "entry N"}, {`reached: [^;]*`, "reached"},
			{`/\S+/\d{3}`, "DIR"}, {`(ID|Digest): \w+`, "$1: X"}, {`Entry: \d+, of term \d+; the queues are at \d+`, "Entry: N"}, {`localhost:\d+`, "localhost:PORT"}} {
			text = regexp.MustCompile(r[0]).ReplaceAllString(text, r[1])
		}
		return text
	}
	golden, err := os.ReadFile("testdata/qdcluster.txt")
	if err != nil {
		t.Fatal(err)
	}
	left, got := string(golden), ""
	next := func(input, args string) (ok bool) {
		got = run(input, args)
		left, ok = strings.CutPrefix(left, got)
		return ok
	}
	differs := func() string { return fmt.Sprintf("got\n%s\nwant\n%.500s", got, left) }
	does := func(input, args string) {
		t.Helper()
		if !next(input, args) {
			t.Fatal(differs())
		}
	}
	shows := func(args string) { // members exchange their status once a second
		t.Helper()
		rig.Eventually(t, patience, func() bool { return next("", args) }, differs)
	}
	ledByA := func() { // on a busy machine, another member may be elected at any time
		t.Helper()
		rig.Eventually(t, patience, func() bool { run("", "--transfer A"); return next("", "") }, differs)
	}
	tells := func(want string, args ...string) {
		t.Helper()
		if out, _ := exec.Command(rig.Program("qdstat"), append(args, "-b", at())...).CombinedOutput(); !regexp.MustCompile(want).Match(out) {
			t.Errorf("qdstat %v says\n%s\nwant %s", args, out, want)
		}
	}
	dir := func(id string) string {
		return regexp.MustCompile("dataDir: (.*)").FindStringSubmatch(n.nodes[id].conf)[1]
	}
	waitMembers(t, at(), 3)
	ledByA()
	if got := fmt.Sprint(n.query("A", "brokerCluster", "clusterName", "clusterSize", "memberID", "memberIDs")); got != "[map[clusterName:c1 clusterSize:3 memberID:A memberIDs:A;B;C]]" {
		t.Errorf("the cluster is %s", got)
	}
	client := n.rawPeer(t, n.url("B"))
	shows("-C -n")
	shows("-c B -n")
	does("", "-c X")
	does("", "-d "+client.Conn.LocalAddr().String())
	client.ExpectEOF()
	client = n.rawPeer(t, n.url("B"))
	shows("-c B")
	does("", "-d "+strings.Replace(client.Conn.LocalAddr().String(), "127.0.0.1", "localhost", 1))
	client.ExpectEOF()
	does("", "-d 127.0.0.1:1")
	does("", "-s X")
	does("\n", "-s C")
	does("y\n", "-s C")
	ledByA()
	does("", "--remove C -f")
	ledByA()
	shows("--add B -f")
	does("y\n", "--add C")
	waitMembers(t, at(), 3)
	does("n\n", "-k")
	does("", "-s B -f") // this must not keep the other members from stopping
	ledByA()
	tells(`FAIL +Member B of the cluster c1 is STOPPED`, "--doctor")
	does("", "-k -f")
	shows("")
	for _, id := range n.ids { // the next start needs no manual step
		n.stop(id)
		does("", "store --check "+dir(id))
		n.start(id)
	}
	waitMembers(t, at(), 3)

	n.stop("B") // the majority is now permanently lost
	n.stop("C")
	shows("")
	tells(`^q: The cluster c1 has no leader to serve the queue; the member at router A is STALLED: no majority.*\nNext: qdstat .*--cluster`, "--why", "q")
	does("", "-k -f")
	n.stop("A")
	n.start("A")
	rig.Eventually(t, patience, func() bool { return strings.Contains(run("", ""), "STATUS=STALLED") }, func() string { return run("", "") })
	does("\n", "store --mark-clean "+dir("B"))
	does("", "store -f --mark-clean "+dir("B"))
	does("", "store --check "+dir("B"))
	does("", "--recover -f")
	shows("")
	n.waitLeader("A")
	if left != "" {
		t.Errorf("not seen:\n%s", left)
	}
}

// The example with several clusters works as its README says.
func TestSeveralClustersExample(t *testing.T) {
	t.Parallel()
	out := runDemo(t, "several-clusters")
	rounds := strings.Count(out, " of 30 customers confirmed\n")
	if want := fmt.Sprintf("\n%d orders received, those of each customer in order\n", 30*rounds); rounds < 3 || !strings.Contains(out, want) {
		t.Errorf("no line %q\n%s", want, out)
	}
	var leaders []string
	for _, m := range regexp.MustCompile(`(?m)^c\d is led by Router\.(.)$`).FindAllStringSubmatch(out, -1) {
		leaders = append(leaders, m[1])
	}
	if last := slices.Sorted(slices.Values(leaders[max(0, len(leaders)-3):])); !slices.Equal(last, []string{"A", "B", "C"}) {
		t.Errorf("the leaders end at %v, want one at each router\n%s", last, out)
	}
	wantRows(t, out, "orders", `orders b. \d+ .*`, `orders b. \d+ .*`, `orders b. \d+ .*`)
}

// The cluster example works as its README says.
func TestClusterExample(t *testing.T) {
	t.Parallel()
	out := runDemo(t, "cluster")
	checkTenMessages(t, out, 2)
	const shown = `(?m)^  Cluster Name: c1\nCluster Status: ACTIVE\n  Cluster Size: 3\n       Members: ID=Router\.A URL=amqp:tcp:127\.0\.0\.1:\d+ STATUS=(ACTIVE|SILENT|READY)`
	if n := len(regexp.MustCompile(shown).FindAllString(out, -1)); n != 3 {
		t.Errorf("the cluster is shown %d times, want 3\n%s", n, out)
	}
	if n := strings.Count(out, "STATUS=READY"); n < 4 {
		t.Errorf("%d members follow, want two before and two after\n%s", n, out)
	}
}
