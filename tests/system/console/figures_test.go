package console

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

func openConsoleAt(n *testnet.Network, t *testing.T, id string) *console {
	return openConsole(t, fmt.Sprintf("127.0.0.1:%d", n.Nodes[id].Proc.Port(t, "web")))
}

// The hub relays the messages of two senders, of which one has left, and then the consumer's router freezes.
func TestConsoleCountsEachMessageOnce(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "S>A R>A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{"A": consoleListener}})
	go acceptAll(t, attachReceiver(n, "R", "billing", "orders", 100))
	for i := range 2 {
		sender := attachSender(n, "S", "shop", "orders")
		for range 150 {
			if err := sender.Send(t.Context(), testnet.TextMessage("x"), nil); err != nil {
				t.Fatal(err)
			}
		}
		if i == 0 {
			sender.Close(t.Context())
		}
	}
	c := openConsoleAt(n, t, "A")
	c.open("addresses?address=orders")
	c.waitFor("the total and the routers' shares", `/Total sent\s+at least 300\s/.test(document.querySelector("aside")?.innerText) &&
		[...document.querySelectorAll("aside tbody tr")].map(row => row.innerText.replace(/\s+/g, " ").trim()).sort().join() == "R 0 300,S 300 0"`)

	go acceptAll(t, attachReceiver(n, "R", "reader", "local", 100))
	go sendSteadily(t, attachSender(n, "R", "writer", "local"), 20)
	c.open("network")
	c.waitIn(".busiest", "local")
	n.Nodes["R"].Proc.Pause(t)
	defer n.Nodes["R"].Proc.Resume(t)
	c.waitFor("no rate while the frozen router is not yet lost", `document.body.innerText.includes("no traffic at the routers that answer") && !document.querySelector("[data-lost]")`)
}

// The router that has counted five of the queue's seven messages stops before the console is opened.
func TestConsoleSaysWhatATotalCovers(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "S>A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{"A": consoleListener + "queue { name: jobs }\n"}})
	rig.SendAccepted(t, n.URL("S"), "jobs", 5)
	rig.SendAccepted(t, n.URL("A"), "jobs", 2)
	n.Nodes["S"].Proc.Terminate(t)
	c := openConsoleAt(n, t, "A")
	c.open("addresses?address=jobs")
	c.waitIn("aside", "Total sent at least 2 Waiting in queues 7",
		"Each router counts since its start, and may reset the counts of an unused address. Routers that have stopped are not included.")
	c.checkFits()
}

func TestConsoleTellsDroppedFromMovedDeadLetters(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, PerRouter: map[string]string{
		"A": consoleListener + "queue { name: jobs; deadLetterAddress: none }\nqueue { name: failed }\n"}})
	consumer := attachReceiver(n, "A", "worker", "jobs", 10)
	reject := func(count int) {
		rig.SendAccepted(t, n.URL("A"), "jobs", count)
		for range count {
			m, err := consumer.Receive(t.Context(), nil)
			if err != nil || consumer.RejectMessage(t.Context(), m, nil) != nil {
				t.Fatalf("the consumer cannot reject a message: %v", err)
			}
		}
	}
	c := openConsoleAt(n, t, "A")
	reject(5)
	c.waitIn(".problems", "5 of the 5 messages", "they were dropped")
	n.Nodes["A"].Proc.Qdmanage(t, "", "update", "--type", "queue", "--name", "jobs", "deadLetterAddress=failed")
	reject(2)
	c.waitIn(".problems", "7 of the 7 messages", "it moved 2 to failed, and dropped 5")
	c.open("queues?queue=jobs")
	c.waitIn(".queue", "Dead-lettered 2", "Dropped: rejected 5")
}

// Before the console is opened, B stops, and the edge router E crashes, returns and stops.
func TestConsoleKnowsOfRoutersThatStoppedEarlier(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "network.conf")
	if err := os.WriteFile(file, []byte("version { serial: 1 }\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	const follower = "sharedConfiguration { from: A }\n"
	n := testnet.New(t, "B-A E>A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{
		"A": consoleListener + "sharedConfiguration {\n    file: " + file + "\n}\n", "B": follower, "E": follower}})
	n.Stop("B")
	n.Stop("E")
	n.Start("E")
	n.WaitUplink("E")
	n.Nodes["E"].Proc.Terminate(t)
	rig.Eventually(t, testnet.Patience, func() bool {
		return slices.ContainsFunc(n.Query("A", "event", "what"), func(e map[string]any) bool { return e["what"] == "router left" })
	}, func() string { return "E has not left" })
	c := openConsoleAt(n, t, "A")
	c.waitIn(".rollout li", "Serial 1", "1 router", "A")
	c.waitIn(".rollout li", "Not reached", "2 routers", "B, E")
	c.waitFor("nothing about the crash", `document.querySelector(".problems")?.textContent.includes("edge router E") === false`)
}

// Every state of the page is recorded, because the wrong one lasted only for seconds.
func TestConsoleShowsOneLeaderWhenTheLeaderFreezes(t *testing.T) {
	t.Parallel()
	members := testnet.ClusterMembers(t, "A", "B", "C")
	sections := map[string]string{"D": consoleListener}
	for _, id := range []string{"A", "B", "C"} {
		sections[id] = testnet.MemberSections(t, members)
	}
	n := testnet.New(t, "A-D B-D C-D", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: sections})
	leader := testnet.WaitMembers(t, n.Nodes["A"].AddrOf("clients"), 3)
	c := openConsoleAt(n, t, "D")
	c.open("clusters")
	c.waitIn(".cluster", "All members are in sync")
	c.waitFor("a record of the leaders", `(window.mostLeaders = 0, new MutationObserver(() => {
		const leaders = [...document.querySelectorAll(".cluster [data-title=State]")].filter(e => e.textContent.includes("leader"));
		window.mostLeaders = Math.max(window.mostLeaders, leaders.length);
	}).observe(document.body, {subtree: true, childList: true, characterData: true}), true)`)
	n.Nodes[leader].Proc.Pause(t)
	defer n.Nodes[leader].Proc.Resume(t)
	c.waitIn(".cluster", "degraded: "+leader+" is lost.")
	c.waitFor("one leader at a time", `window.mostLeaders == 1`)
}
