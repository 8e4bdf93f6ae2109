package console

import (
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// WEB 5.1 to 5.5: the console sends what the page shows, to the entity that it shows.
func TestConsoleSendsWhatItShows(t *testing.T) {
	t.Parallel()
	listener := strings.Replace(consoleListener, "ANONYMOUS", "ANONYMOUS\n    managers: anonymous", 1)
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{"A": listener + "queue { name: jobs }\n"}})
	rig.SendAccepted(t, n.URL("A"), "jobs", 10)
	proxy := newReverseProxy(t, consoleOf(n, "A"))
	c := browse(t, proxy.URL)
	c.waitIn("header")
	search := func(c *console) {
		c.typeInto("browseSelector", "n = 7", kb.Enter)
		c.waitText("No waiting message matches")
	}

	c.run("a search after a cut-off purge", "queues?queue=jobs&view=messages", func(c *console) {
		c.waitCount(".message", 10)
		proxy.loseRequest("PURGE", badGateway)
		c.push("Purge…")
		c.push("Purge messages")
		c.waitIn("dialog [role=alert]", "may have happened")
		c.clickOn("dialog button", "Close")
		search(c)
		c.push("Purge…")
		c.push("Purge messages")
		c.waitText("Purged 0 messages.")
	})

	c.run("Back under a dialog", "queues?queue=jobs", func(c *console) {
		c.push("Messages")
		search(c)
		c.push("Purge…")
		c.waitValue("selector", "n = 7")
		c.back()
		c.waitCount(".browser, dialog", 0)
	})
}
