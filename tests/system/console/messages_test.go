package console

import (
	"fmt"
	"testing"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/testnet"
)

// rejectAll rejects count messages.
func rejectAll(t *testing.T, r *amqp.Receiver, count int) {
	t.Helper()
	for range count {
		m, err := r.Receive(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := r.RejectMessage(t.Context(), m, nil); err != nil {
			t.Fatal(err)
		}
	}
}

// The console finds a message with a selector, and replays, moves or deletes only that one.
func TestConsoleActsOnOneMessage(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{
		"A": consoleListener,
		"B": "queue {\n    name: jobs\n    deadLetterAddress: dead\n}\nqueue {\n    name: dead\n}\nqueue {\n    name: parked\n}\n",
	}})
	sender := attachSender(n, "B", "shop", "jobs")
	for i := range 30 {
		if err := sender.Send(t.Context(), &amqp.Message{ApplicationProperties: map[string]any{"n": i}, Value: fmt.Sprintf("<b>job %d</b>", i)}, nil); err != nil {
			t.Fatal(err)
		}
	}
	rejectAll(t, attachReceiver(n, "B", "picky", "jobs", 30), 30)
	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", n.Nodes["A"].Proc.Port(t, "web")))
	c.waitIn(".problems li", "30 of the 30 messages", "were rejected", "picky", "router B")

	c.open("queues?queue=dead&view=messages")
	search := func(selector string) {
		c.fill("browseSelector", selector)
		c.click("Search")
	}
	search("n =")
	c.waitIn(".browser .verdict", "selector")
	search("n > 26")
	c.waitFor("three messages", `document.querySelectorAll(".message").length == 3`)
	c.openMessage("<b>job 27</b>")
	c.checkFits()
	c.click("Replay message…")
	c.confirm("Replay the message", "message #28 of queue dead of the broker on router B to queue jobs")
	c.waitFor("the focus on the report", `document.activeElement.innerText == "Replayed message #28."`)
	c.waitCount(".message", 2) // the replayed message is open, and has the same buttons
	c.openMessage("job 29")
	c.click("Move message…")
	c.fill("to", "parked")
	c.confirm("Move the message", "#30")
	c.waitText("Moved message #30 to parked.")
	c.waitCount(".message", 1)
	c.openMessage("job 28")
	c.click("Delete message…")
	c.confirm("Delete the message", "#29")
	c.waitText("No waiting message matches the selector.")
	waitDepths(n, "B", map[string]int64{"broker/jobs": 1, "broker/dead": 27, "broker/parked": 1})

	search("")
	c.openMessage("job 0")
	n.Nodes["B"].Proc.Qdmanage(t, "", "purge", "--type", "queue", "--name", "dead", "selector=n < 5")
	c.click("Delete message…") // the list is out of date
	c.click("Delete the message")
	c.waitIn("dialog [role=alert]", "no matching message is waiting at position 1")
	waitDepths(n, "B", map[string]int64{"broker/jobs": 1, "broker/dead": 22, "broker/parked": 1})

	c.click("Cancel")
	search("n > 5")
	c.waitFor("the first of two pages", `document.querySelector(".preview")?.innerText == "<b>job 6</b>"`)
	c.click("Next")
	c.openMessage("job 26")
	c.click("Delete message…")
	c.confirm("Delete the message", "#27")
	c.waitFor("the page before the emptied one", `document.querySelectorAll(".message").length == 20`)
}

// Messages that a queue without a dead-letter queue drops are not shown as dead-lettered.
func TestConsoleCountsDroppedMessages(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{"A": consoleListener + "queue {\n    name: jobs\n    deadLetterAddress: none\n}\n"}})
	sender := attachSender(n, "A", "shop", "jobs")
	for range 7 {
		if err := sender.Send(t.Context(), &amqp.Message{Value: "job"}, nil); err != nil {
			t.Fatal(err)
		}
	}
	rejectAll(t, attachReceiver(n, "A", "picky", "jobs", 7), 7)
	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", n.Nodes["A"].Proc.Port(t, "web")))
	c.open("queues?queue=jobs")
	c.waitIn("aside", "Dropped: rejected 7", "Dead-letter queue none")
	c.waitFor("no other count of those messages", `!/Dead-lettered|Rejected or failed/.test(document.querySelector("aside").innerText)`)
	c.checkFits()
}
