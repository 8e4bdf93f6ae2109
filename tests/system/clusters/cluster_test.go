package clusters

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// The leaders of a cluster are killed in turn. Clients at another router keep their connections and links, and receive every
// accepted message, even after all members are killed at once. A duplicate is either marked as redelivered, or was resent by a
// sender that was left in doubt; a duplicateWindow removes the second kind.
func TestClusterSurvivesItsLeaders(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "X-A X-B X-C A-B A-C B-C", testnet.Options{Processes: true, Conf: "address {\n    prefix: q\n    waypoint: yes\n}\naddress {\n    prefix: once\n    waypoint: yes\n}\n", PerRouter: testnet.ClusterSections(t)})
	members := []string{"A", "B", "C"}
	n.WaitLeader(members...)
	f := testnet.NewFlow(n, "X", "X", "q")
	f.StartReceiver(t)
	stop := f.StartSender(t)
	once := testnet.NewFlow(n, "X", "X", "once")
	once.Small = true
	stopOnce := once.StartSender(t)
	var gaps []time.Duration
	kills := 2
	if os.Getenv("QDROUTER_SOAK") != "" {
		kills = 50
	}
	for range kills {
		leader := n.WaitLeader(members...)
		before := f.Arrived()
		rig.Eventually(t, testnet.Patience, func() bool { return f.Arrived() > before+100 }, func() string { return "nothing arrives" })
		killed := time.Now()
		n.Stop(leader)
		var again time.Duration
		rig.Eventually(t, testnet.Patience, func() bool {
			f.Mu.Lock()
			defer f.Mu.Unlock()
			for _, a := range f.Arrivals {
				if d := a.At.Sub(killed); d > 50*time.Millisecond { // ignore messages that were already in flight
					again = d
					return true
				}
			}
			return false
		}, func() string { return "nothing arrives after " + leader + " was killed" })
		gaps = append(gaps, again.Round(time.Millisecond))
		n.Start(leader)
	}
	slices.Sort(gaps)
	t.Logf("after %d kills, delivery resumed within %v (median) and %v (maximum)", kills, gaps[kills/2], gaps[kills-1])

	for _, step := range []func(string){n.Stop, n.Start} {
		for _, id := range members {
			step(id)
		}
	}
	stop()
	stopOnce()
	once.StartReceiver(t)
	testnet.WaitUntil(t, "the queues to be empty", func() bool {
		rows := n.Query(n.WaitLeader(members...), "queue", "msgDepth")
		return len(rows) == 2 && rig.Number(rows[0]["msgDepth"])+rig.Number(rows[1]["msgDepth"]) == 0
	})
	twice := f.WaitComplete(t)
	if ids := f.UnexplainedDuplicates(); len(ids) > 0 {
		t.Errorf("the messages %v arrived twice although their sender was not in doubt; outcomes of the first: %v", ids, f.Tries[ids[0]])
	}
	if twice := once.WaitComplete(t); twice > 0 {
		t.Errorf("%d messages of %d arrived twice despite a duplicateWindow; outcomes %v", twice, len(once.Sent), once.Total)
	}
	if len(f.Errors)+len(once.Errors) > 0 {
		t.Errorf("clients had to reconnect: %v %v", f.Errors, once.Errors)
	}
	t.Logf("%d messages, %d of them twice; outcomes %v", len(f.Sent), twice, f.Total)
}

// Each option of qdcluster has its documented effect, and prints the output in testdata/qdcluster.txt.
func TestQdcluster(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "A-B A-C B-C", testnet.Options{Processes: true, PerRouter: testnet.ClusterSections(t)})
	at := func() string { return n.Nodes["A"].AddrOf("clients") }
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
		rig.Eventually(t, testnet.Patience, func() bool { return next("", args) }, differs)
	}
	ledByA := func() { // on a busy machine, another member may be elected at any time
		t.Helper()
		rig.Eventually(t, testnet.Patience, func() bool { run("", "--transfer A"); return next("", "") }, differs)
	}
	tells := func(want string, args ...string) {
		t.Helper()
		var out []byte
		rig.Eventually(t, testnet.Patience, func() bool {
			out, _ = exec.Command(rig.Program("qdstat"), append(args, "-b", at())...).CombinedOutput()
			return regexp.MustCompile(want).Match(out)
		}, func() string { return fmt.Sprintf("qdstat %v says\n%s\nwant %s", args, out, want) })
	}
	dir := func(id string) string {
		return regexp.MustCompile("dataDir: (.*)").FindStringSubmatch(n.Nodes[id].Conf)[1]
	}
	testnet.WaitMembers(t, at(), 3)
	ledByA()
	if got := fmt.Sprint(n.Query("A", "brokerCluster", "clusterName", "clusterSize", "memberID", "memberIDs")); got != "[map[clusterName:c1 clusterSize:3 memberID:A memberIDs:A;B;C]]" {
		t.Errorf("the cluster is %s", got)
	}
	client := n.RawPeer(t, n.URL("B"))
	shows("-C -n")
	shows("-c B -n")
	does("", "-c X")
	does("", "-d "+client.Conn.LocalAddr().String())
	client.ExpectEOF()
	client = n.RawPeer(t, n.URL("B"))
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
	testnet.WaitMembers(t, at(), 3)
	does("n\n", "-k")
	does("", "-s B -f") // this must not keep the other members from stopping
	ledByA()
	tells(`FAIL +Member B of the cluster c1 is STOPPED`, "--doctor")
	does("", "-k -f")
	shows("")
	for _, id := range n.IDs { // the next start needs no manual step
		n.Stop(id)
		does("", "store --check "+dir(id))
		n.Start(id)
	}
	testnet.WaitMembers(t, at(), 3)

	n.Stop("B") // the majority is now permanently lost
	n.Stop("C")
	shows("")
	tells(`^q: The cluster c1 has no leader to serve the queue; the member at router A is STALLED: no majority.*\nNext: qdstat .*--cluster`, "--why", "q")
	does("", "-k -f")
	n.Stop("A")
	n.Start("A")
	rig.Eventually(t, testnet.Patience, func() bool { return strings.Contains(run("", ""), "STATUS=STALLED") }, func() string { return run("", "") })
	does("\n", "store --mark-clean "+dir("B"))
	does("", "store -f --mark-clean "+dir("B"))
	does("", "store --check "+dir("B"))
	does("", "--recover -f")
	shows("")
	n.WaitLeader("A")
	if left != "" {
		t.Errorf("not seen:\n%s", left)
	}
}
