package console

import (
	"fmt"
	"testing"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// The console shows a cluster and its replica site, follows a queue to a new leader, and keeps lost members in sight.
func TestConsoleClusters(t *testing.T) {
	t.Parallel()
	members := testnet.ClusterMembers(t, "A", "B", "C")
	sections := map[string]string{"D": consoleListener + "broker {\n    name: backup\n}\nreplicationBridge {\n    name: from-main\n    source: events\n}\n"}
	for _, id := range []string{"A", "B", "C"} {
		sections[id] = testnet.MemberSections(t, members) + "replicationSource {\n    name: events\n}\nqueue {\n    name: q\n    generateQueueEvents: 2\n}\n"
	}
	n := testnet.New(t, "A-D B-D C-D", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: sections})
	first := testnet.WaitMembers(t, n.Nodes["A"].AddrOf("clients"), 3)
	second, third := map[string]string{"A": "B", "B": "C", "C": "A"}[first], map[string]string{"A": "C", "B": "A", "C": "B"}[first]
	rig.SendAccepted(t, n.URL("D"), "q", 3)

	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", n.Nodes["D"].Proc.Port(t, "web")))
	c.open("clusters")
	c.waitIn(".cluster", "Cluster c1", "leader "+first, "It can lose 1 member")
	c.waitIn(".cluster tbody tr", second+" follower 0", "iB")
	c.waitIn(".replication tbody tr", "from-main bridge from events D backup running", " ms")
	c.waitIn(".replication tbody tr", "events source "+first+" b1 running")
	c.waitIn(".brokers tbody tr", "backup D running", "iB")
	c.waitFor("the members' free disk space", `[...document.querySelectorAll(".cluster [data-title='Disk free']")].filter(e => /^[1-9].*iB$/.test(e.innerText)).length == 3`)
	c.checkFits()
	c.click("Change leader")
	c.fill("member", second)
	c.confirm("Transfer leadership", "broker b1 from router "+first)
	c.waitIn(".cluster tbody tr", second+" leader")
	c.waitText("It can lose 1 member")

	c.open("queues?queue=q&broker=b1&router=" + first)
	c.waitIn(".queue", "broker b1 on router "+second, "Ready 3")
	c.open("queues?queue=q&router=D")
	c.waitText("This is a replica")

	n.Stop(third)
	c.open("clusters")
	c.waitIn(".cluster", "degraded: "+third+" is lost")
	n.Stop(second)
	c.waitIn(".cluster", "Cluster c1 has no leader", second+" "+second+" lost", third+" "+third+" lost", first+" stalled")
	c.open("queues")
	c.waitText("Cluster c1 has no leader")
	c.waitIn("tbody tr", "q "+second+" b1 lost 3")
	c.open("problems")
	c.waitIn(".problems", "The cluster c1 has no leader", "Router "+second+" is lost", "Router "+third+" is lost")
}
