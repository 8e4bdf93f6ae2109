package console

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// MG 9.3: the console drops messages only after it has shown the router's count, and the user has agreed.
func TestConsoleAsksBeforeItDropsMessages(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{"A": consoleListener + `
		queue { name: dead }
		queue { name: jobs; deadLetterAddress: dead }
		queue { name: ring; limitPolicy: ring; maxCount: 100 }
		topic { name: news }
		subscription { name: news::audit }
	`}})
	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", n.Nodes["A"].Proc.Port(t, "web")))
	depths := map[string]int64{"broker/dead": 0, "broker/jobs": 0, "broker/ring": 0, "broker/news::audit": 0}
	expect := func(name string, depth int64) {
		t.Helper()
		depths["broker/"+name] = depth
		waitDepths(n, "A", depths)
	}

	c.open("configure?router=A&type=queue&entity=broker/ring")
	c.fill("maxCount", "3")
	rig.SendAccepted(t, n.URL("A"), "ring", 50)
	c.click("Save")
	c.waitIn("[role=alert]", "would drop 47 messages")
	expect("ring", 50)
	c.check("consent")
	c.click("Save")
	c.waitFor("the end of Save", `!document.querySelector("[name=maxCount]")`)
	expect("ring", 3)

	rig.SendAccepted(t, n.URL("A"), "jobs", 10)
	c.open("queues?queue=jobs&view=messages")
	c.fill("browseSelector", "n = 7")
	c.click("Search")
	c.waitText("No waiting message matches")
	c.click("Purge…")
	c.confirm("Purge messages")
	c.waitText("Purged 0 messages.")
	c.click("Move…")
	c.fill("selector", "")
	c.fill("to", "ring")
	c.click("Move messages")
	c.waitIn("dialog [role=alert]", "would drop 10 messages")
	expect("jobs", 10)
	c.check("consent")
	c.confirm("Move messages")
	c.waitText("Moved 10 messages to ring. That has dropped 10 messages.")
	expect("jobs", 0)

	c.open("configure?router=A&type=topic&entity=broker/news")
	c.click("Delete…")
	c.confirm("Cancel", "Its subscriptions are deleted too: news::audit")

	c.open("configure?router=A&type=queue&entity=broker/dead")
	c.click("Delete…")
	c.waitIn("dialog[open]", "It takes the dead letters of: jobs")
	c.tabTo("the check box", `document.activeElement.name == "ifUnused"`)
	c.press(kb.Enter)
	c.waitFor("a ticked box", `document.querySelector("[name=ifUnused]").checked`)
	rig.SendAccepted(t, n.URL("A"), "dead", 7)
	c.click("Delete the queue")
	c.waitIn("dialog [role=alert]", "has 7 messages")
	c.click("Delete the queue") // without consent, the form is not submitted
	expect("dead", 7)
	c.check("consent")
	c.confirm("Delete the queue")
	delete(depths, "broker/dead")
	waitDepths(n, "A", depths)
}
