package console

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// manage sends a management request, given in JavaScript, in the page's session. It repeats the request until it succeeds.
func (c *console) manage(request string) (identity string) {
	c.t.Helper()
	testnet.WaitUntil(c.t, request, func() bool {
		c.waitFor("a request", `(window.reply = null, fetch("api/manage", {method: "POST", body: JSON.stringify(`+request+`)}).then(r => r.json()).then(r => reply = r), true)`)
		c.waitFor("its reply", "reply")
		return evaluate[bool](c, "!reply.error")
	})
	return evaluate[string](c, `reply.identity ?? ""`)
}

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

	c.run("a refusal after Back", "queues?queue=jobs", func(c *console) {
		c.click("Messages")
		c.waitIn(".browser")
		c.waitFor("a slow link", `(f => window.fetch = (u, o) => o.body?.includes("PURGE") ? new Promise(r => window.release = r).then(() => (window.fetch = f)(u, o)) : f(u, o))(fetch)`)
		c.push("Purge…")
		c.fill("selector", "n = = 7")
		c.push("Purge messages")
		c.waitFor("the request", "window.release")
		c.back()
		c.waitCount("dialog", 0)
		c.waitFor("the answer", "(release(), true)")
		c.waitIn(".unanswered[role=alert]", "This action was refused")
		c.push("Dismiss")
	})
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

	c.run("an identity that is used again", "network", func(c *console) {
		create := func(prefix string) string {
			return c.manage(fmt.Sprintf(`{router: "B", operation: "CREATE", type: "router.config.address", attributes: {prefix: %q}}`, prefix))
		}
		for i := range 20 { // the restarted router must not be past the identity already
			create(fmt.Sprint("filler", i))
		}
		identity := create("scratch")
		c.open("configure?router=B&type=address&entity=" + identity)
		c.waitIn("aside", "scratch")
		n.Stop("B")
		n.Start("B")
		c.manage(`{router: "B", operation: "QUERY", type: "router"}`)
		for i := 0; create(fmt.Sprint("orders", i)) != identity; i++ {
			if i == 200 {
				c.t.Fatalf("no address gets the identity %s again", identity)
			}
		}
		c.push("Delete…")
		c.push("Delete the address")
		c.waitIn("dialog [role=alert]", "has been replaced by another")
		c.reload()
		c.waitIn("aside", "orders")
		c.push("Delete…")
		c.confirm("Delete the address")
	})

	c.run("a kept header", "queues?queue=jobs&view=publish", func(c *console) {
		c.clickOn("summary", "Header")
		c.typeInto("messageId", "m1")
		c.push("Messages")
		c.waitIn(".browser")
		c.push("Publish")
		c.waitCount(".publish details[open]", 1)
		c.clickOn("summary", "Header")
		c.typeInto("messageId", backspaces(2), "m2")
		c.waitValue("messageId", "m2")
	})

	c.run("a password in a URL", "configure?type=tracing&entity=", func(c *console) {
		c.typeInto("endpoint", "http://ann:hunter2@"+consoleOf(n, "A")+"/a")
		c.waitFor("no stored password", `!JSON.stringify(sessionStorage).includes("hunter2")`)
		c.push("Create")
		c.waitRow("ann:*******@")
		c.clickOn("td button", "")
		c.typeInto("endpoint", "b", kb.Enter)
		c.waitIn(".field.refused", "The asterisks in endpoint")
	})

	c.run("an explicit no", "configure?type=listener&entity=", func(c *console) {
		c.typeInto("name", "strict")
		c.typeInto("host", "127.0.0.1")
		c.typeInto("port", "0")
		c.clickOn("aside button.plain", "")
		c.waitValue("authenticatePeer", "")
		c.fill("rejectUndelivered", "no")
		c.push("Create")
		c.waitRow("strict")
		c.manage(`{operation: "READ", type: "listener", name: "strict"}`)
		c.waitFor("rejectUndelivered: no", "reply.rejectUndelivered === false")
	})

	c.run("an address without a receiver", "addresses", func(c *console) {
		c.typeInto("address", "nobody")
		c.push("Publish message")
		c.waitIn(".publish [role=status]", "the message was not sent")
		c.waitCount(".unanswered", 0)
	})

	c.run("a receiver that gives no outcome", "addresses", func(c *console) {
		attachReceiver(n, "A", "mute", "silence", 1)
		c.typeInto("address", "silence")
		c.push("Publish message")
		c.waitIn(".publish [role=status]", "gave no outcome")
		c.waitIn(".unanswered", "Publish a message to silence")
	})
}
