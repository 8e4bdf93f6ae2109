package console

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/Azure/go-amqp"
	"github.com/chromedp/chromedp/kb"

	"qdrouter/tests/internal/testnet"
)

// WEB 5.2: a form keeps what was typed, and sends what the user meant.
func TestConsoleForms(t *testing.T) {
	t.Parallel()
	var many strings.Builder // more queues than a QUERY of the console returns
	for i := range 2001 {
		fmt.Fprintf(&many, "queue { name: q%04d; durable: no; waypoint: no }\n", i)
	}
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{
		"A": consoleListener + "queue { name: dead }\nqueue { name: jobs; maxCount: 100; deadLetterAddress: dead }\n",
		"B": "queue { name: orders }\n" + many.String(),
	}})
	// waitQueue waits until a router has a queue whose attribute has that text.
	waitQueue := func(c *console, router, name, attribute, want string) {
		c.t.Helper()
		testnet.WaitUntil(c.t, fmt.Sprintf("the queue %q with %s %s", name, attribute, want), func() bool {
			return slices.ContainsFunc(n.Query(router, "queue", "name", attribute), func(q map[string]any) bool {
				return q["name"] == name && fmt.Sprint(q[attribute]) == want
			})
		})
	}
	c := openConsole(t, consoleOf(n, "A"))

	c.run("an emptied field", "queues?queue=jobs", func(c *console) {
		c.push("Edit settings")
		c.typeInto("maxCount", backspaces(3), "500")
		c.typeInto("deadLetterAddress", backspaces(4))
		c.reload()
		c.waitValue("maxCount", "500")
		c.waitValue("deadLetterAddress", "")
		c.push("Save")
		waitQueue(c, "A", "jobs", "maxCount", "500")
		waitQueue(c, "A", "jobs", "deadLetterAddress", "<nil>")
	})

	c.run("numbers", "configure?type=queue&entity=broker/dead", func(c *console) {
		c.typeInto("maxCount", backspaces(1), "1,00", kb.Enter)
		c.waitIn(".field.refused", "maxCount must be a whole number, not '1,00'")
		c.typeInto("maxCount", "0", kb.Enter)
		waitQueue(c, "A", "dead", "maxCount", "1000")
	})

	c.run("the name of a new queue", "queues", func(c *console) {
		c.waitRow("orders")
		c.push("New queue")
		c.typeInto("name", "$management", kb.Enter)
		c.waitIn("[role=alert]", "'$management' is reserved")
		c.typeInto("name", backspaces(len("$management")), " orders ", kb.Enter)
		c.waitIn("aside", "A queue named orders exists at the broker on router B")
		c.waitFor("the question", `document.activeElement.name == "shard" && !document.querySelector(".refused")`)
		c.checkFits()
		if queues := n.Query("A", "queue", "name"); len(queues) != 2 {
			c.t.Errorf("before the user agrees, A has the queues %v, want dead and jobs", queues)
		}
		c.press(" ")
		c.push("Create")
		waitQueue(c, "A", "orders", "msgDepth", "0")
	})

	c.run("a queue beyond the list", "configure?router=B&type=queue", func(c *console) {
		c.waitText("Showing only the first 2000")
		last := n.Query("B", "queue", "name")[2001]["name"].(string)
		c.open("queues?queue=" + last)
		c.push("Edit settings")
		c.typeInto("maxCount", backspaces(1), "7", kb.Enter)
		waitQueue(c, "B", last, "maxCount", "7")
	})

	c.run("invisible characters", "addresses", func(c *console) {
		attachReceiver(n, "A", "sloppy", " padded ", 1)
		c.waitRow(`\x20padded\x20`)
		const spelled = "می\u200cخواهم 👩🏽\u200d🚒 क्\u200dष"
		if err := attachSender(n, "A", "poet", "jobs").Send(t.Context(), &amqp.Message{Value: spelled + " ad\u200dmin"}, nil); err != nil {
			c.t.Fatal(err)
		}
		c.open("queues?queue=jobs&view=messages")
		c.clickOn(".message summary", "")
		c.waitIn(".message pre", spelled+` ad\u200dmin`)
	})
}

// The tables of Configure have up to nine columns, with long headings and values.
func TestConfigureTablesFit(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{"A": consoleListener + `
queue { name: failed }
queue { name: orders.europe.priority; maxCount: 100000; maxSize: 500000000; limitPolicy: ring; deadLetterAddress: failed }
vhost {
    hostname: $default
    allowUnknownUser: yes
    groups: {"$default": {"remoteHosts": "*", "sources": "*", "targets": "*", "allowDynamicSource": true, "managementScope": "network"}}
}
`}})
	c := openConsole(t, consoleOf(n, "A"))
	for entityType, row := range map[string]string{"queue": "orders", "listener": "web", "vhost": "", "broker": ""} {
		c.run(entityType, "configure?type="+entityType, func(c *console) {
			c.waitIn("tbody tr", row)
			c.checkFits()
		})
		c.run(entityType+" with its form", "configure?type="+entityType, func(c *console) {
			c.clickOn("td button", row)
			c.waitIn("aside :is(form, dl)")
			c.checkFits()
		})
	}
}
