package console

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// WEB 5.4, 5.5: a page states only what was checked, and a link leads to what it names.
func TestConsoleStatementsAndLinks(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{
		"A": consoleListener + "queue { name: jobs; deadLetterAddress: failures }\ntopic { name: failures }\nsubscription { name: failures::audit }\n"}})
	attachReceiver(n, "A", "Billing at B", "quiet", 10)
	c := openConsole(t, consoleOf(n, "A"))

	c.run("a backlog", "addresses", func(c *console) {
		c.clickOn("td button", "jobs")
		c.waitIn("aside .verdict.good", "No messages are waiting.")
		rig.SendAccepted(c.t, n.URL("A"), "jobs", 250)
		c.waitIn("aside .verdict.busy", "250 messages are waiting in its queue.")
		c.waitIn("aside dl", "Waiting in queues 250")
		rig.SendAccepted(c.t, n.URL("A"), "failures", 1)
		c.back()
		c.clickOn("td button", "failures")
		c.waitIn("aside .verdict.busy", "1 message is waiting in 1 subscription.")
	})

	c.run("a dead-letter topic", "queues?queue=jobs", func(c *console) {
		c.clickOn("aside a", "failures")
		c.waitIn("h2", "Topics / failures")
		c.waitRow("audit")
	})

	c.run("an anonymous sender", "addresses?address=quiet", func(c *console) {
		sender := attachSender(n, "A", "nomad", "")
		if _, err := sender.SendWithReceipt(t.Context(), &amqp.Message{Value: "x", Properties: &amqp.MessageProperties{To: new("quiet")}}, nil); err != nil {
			c.t.Fatal(err)
		}
		c.waitIn("aside", "Senders 0, and up to 1 anonymous", "have not yet settled 1 message")
		c.waitIn("div.clients", "Anonymous senders", "nomad A")
		c.checkFits()
		c.clickOn(".clients a", "nomad")
		c.waitIn("aside h2", "nomad")
	})

	c.run("a blocked address", "problems", func(c *console) {
		attachSender(n, "A", "patient", "nowhere")
		c.waitIn(".problems", "nowhere")
		c.clickOn(".problems a", "Show address")
		c.waitIn("aside dl", "Blocked senders patient")
		c.waitIn(".address .clients tr", "patient A", "No receiver is attached to nowhere")
		c.checkFits()
	})

	c.run("a client whose router restarts", "network?router=B", func(c *console) {
		// idOf returns the id of a client's connection to B.
		idOf := func(name string) int {
			for _, row := range n.Query("B", "connection", "identity", "container") {
				if id, err := strconv.Atoi(fmt.Sprint(row["identity"])); err == nil && row["container"] == name {
					return id
				}
			}
			c.t.Fatalf("B has no connection of %s", name)
			return 0
		}
		for range 10 { // after the restart, the router's own connections take the first ids
			n.Query("B", "router", "id")
		}
		attachReceiver(n, "B", "first", "quiet", 1)
		id := idOf("first")
		c.waitIn("aside", "1 client")
		c.push("1 client")
		c.waitIn("h2", "Clients / router B")
		c.waitCount("tbody tr", 1)
		c.clickOn("td button", "first")
		c.waitIn("aside", "first", "Close connection")

		n.Stop("B")
		n.Start("B")
		for i := range id { // one of them gets the id of the first client
			attachReceiver(n, "B", fmt.Sprint("second", i), "quiet", 1)
		}
		c.waitCount("tbody tr", id)
		c.waitIn(".verdict", "The chosen client is no longer connected.")
		c.waitCount("aside", 0)
	})

	c.run("a router that was not checked", "addresses?address=idle", func(c *console) {
		attachReceiver(n, "A", "idler", "idle", 1)
		c.waitIn("aside .verdict.good", "No messages are waiting.")
		n.Stop("B")
		c.waitIn("aside .verdict.note", "No messages are waiting at the routers that answer. Router B was not checked.")
		c.clickOn("header a", "Network")
		c.clickOn(".pages a", "Clusters")
		c.waitText("No cluster is configured at the routers that answer.")
	})
}
