package tests

import (
	"fmt"
	"testing"

	"qdrouter/tests/internal/rig"
)

// The console shows a cluster and its replica site, follows a queue to a new leader, and keeps lost members in sight.
func TestConsoleClusters(t *testing.T) {
	t.Parallel()
	members := clusterMembers(t, "A", "B", "C")
	sections := map[string]string{"D": consoleListener + "broker {\n    name: backup\n}\nreplicationBridge {\n    name: from-main\n    source: events\n}\n"}
	for _, id := range []string{"A", "B", "C"} {
		sections[id] = memberSections(t, members) + "replicationSource {\n    name: events\n}\nqueue {\n    name: q\n    generateQueueEvents: 2\n}\n"
	}
	n := newNetwork(t, "A-D B-D C-D", netOptions{processes: true, routerAttrs: patientRouter, perRouter: sections})
	first := waitMembers(t, n.nodes["A"].addrOf("clients"), 3)
	second, third := map[string]string{"A": "B", "B": "C", "C": "A"}[first], map[string]string{"A": "C", "B": "A", "C": "B"}[first]
	rig.SendAccepted(t, n.url("D"), "q", 3)

	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", n.nodes["D"].proc.Port(t, "web")))
	c.open("clusters")
	c.waitIn(".cluster", "Cluster c1", "leader "+first, "It can lose 1 member")
	c.waitIn(".cluster tbody tr", second+" follower 0", "iB")
	c.waitIn(".replication tbody tr", "from-main bridge from events D backup running", " ms")
	c.waitIn(".replication tbody tr", "events source "+first+" b1 running")
	c.waitIn(".brokers tbody tr", "backup D running", "in memory")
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

	n.stop(third)
	c.open("clusters")
	c.waitIn(".cluster", "degraded: "+third+" is lost")
	n.stop(second)
	c.waitIn(".cluster", "Cluster c1 has no leader", second+" "+second+" lost", third+" "+third+" lost", first+" stalled")
	c.open("queues")
	c.waitText("Cluster c1 has no leader")
	c.waitIn("tbody tr", "q "+second+" b1 lost 3")
	c.open("network")
	c.waitIn(".problems", "Cluster c1 has no leader", "Router "+second+" is lost", "Router "+third+" is lost")
}
