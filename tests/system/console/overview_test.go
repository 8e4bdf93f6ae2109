package console

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// A client's message counts once, wherever the client and the queue are.
func TestConsoleRatesOfQueuesAndTopics(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "B-A E>A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{
		"A": consoleListener,
		"B": "queue {\n    name: orders\n}\nqueue {\n    name: unread\n}\ntopic {\n    name: news\n}\n",
		"E": "queue {\n    name: local\n}\n",
	}})
	for _, at := range [][2]string{{"E", "orders"}, {"A", "local"}, {"E", "news"}, {"B", "news"}} {
		go acceptAll(t, attachReceiver(n, at[0], "to-"+at[0]+at[1], at[1], 100))
	}
	for _, at := range [][2]string{{"E", "orders"}, {"A", "orders"}, {"B", "orders"}, {"E", "unread"}, {"B", "local"}, {"E", "news"}} {
		go sendSteadily(t, attachSender(n, at[0], "from-"+at[0]+at[1], at[1]), 50)
	}
	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", n.Nodes["A"].Proc.Port(t, "web")))
	near := func(element string, want int) string {
		return fmt.Sprintf(`(e => e && Math.abs(e.textContent.match(/[\d.]+/) - %d) <= %[1]d / 10)(%s)`, want, element)
	}
	c.waitFor("the network's rates", near(`document.querySelector(".chart .in")`, 300)+" && "+near(`document.querySelector(".chart .out")`, 300))
	c.open("network?router=E")
	c.waitFor("the traffic of the uplink", `/Connection to A\s+Round trip\s+[\d.]+ ms\s+Sent\s+[1-9].*bit.s\s+Received\s+[1-9].*bit.s\s+Queueing delay/i.test(`+said+`)`)
	c.open("addresses")
	for address, want := range map[string][2]int{"orders": {150, 150}, "unread": {50, 0}, "local": {50, 50}, "news": {50, 100}} {
		cell := fmt.Sprintf(`[...document.querySelectorAll("tbody tr")].find(row => row.cells[0].innerText == %q)?.cells`, address)
		c.waitFor(fmt.Sprint("the rates ", want, " of ", address), near(cell+"?.[4]", want[0])+" && "+near(cell+"?.[5]", want[1]))
	}
	c.waitIn("tbody tr", "news topic")
	c.open("links")
	c.waitFor("only the links of clients", `document.querySelectorAll("tbody tr").length == 10`)
}

func TestConsoleListsQueuesAndTopics(t *testing.T) {
	t.Parallel()
	queues := "broker {\n    dataDir: " + t.TempDir() + "\n}\ntopic {\n    name: news\n}\ntopic {\n    name: news.local\n    durable: no\n}\n" +
		"replicationSource {\n    name: events\n}\nqueue {\n    name: stored\n    generateQueueEvents: 2\n}\n"
	for i := range 7 {
		queues += fmt.Sprintf("queue {\n    name: full%d\n    durable: no\n    flowStopCount: 1\n}\n", i)
	}
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{"A": consoleListener, "B": queues}})
	attachReceiver(n, "B", "reader", "news", -1)
	attachReceiver(n, "B", "neighbour", "news.local", -1)
	rig.SendAccepted(t, n.URL("B"), "news", 3)
	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", n.Nodes["A"].Proc.Port(t, "web")))
	go sendSteadily(t, attachSender(n, "B", "filler", "full0"), 100)
	c.open("addresses")
	c.waitRow("full0", "queue")
	c.open("problems")
	c.waitFor("one problem for the full queue", `[...document.querySelectorAll(".problems li")].filter(li => li.innerText.includes("full0")).length == 1`)
	for i := 1; i < 7; i++ {
		go sendSteadily(t, attachSender(n, "B", fmt.Sprint("filler", i), fmt.Sprint("full", i)), 100)
	}
	c.waitIn(".problems summary", "4 more of this kind")
	c.open("queues?problems=yes")
	c.waitFor("only the queues with problems", `document.querySelector("[name=problems]").checked && !`+said+`.includes("stored")`)
	c.waitRow("full6", "senders blocked", "in memory")
	c.waitFor("all queues", `(document.querySelector("[name=problems]").click(), true)`)
	c.waitRow("stored", "durable, replicated")
	c.checkFits()

	c.waitFor("the focus on a row", `([...document.querySelectorAll("td button")].find(b => b.innerText == "stored").focus(), true)`)
	for _, step := range [][2]string{{kb.Enter, "stored - Queues"}, {kb.Escape, "Queues"}} {
		c.press(step[0])
		c.waitFor("the heading and title "+step[1], fmt.Sprintf(`document.activeElement.matches("h1") && document.title == "%s - A - qdrouter"`, step[1]))
	}
	c.waitFor("a label with the visible text", `(a => a.ariaLabel.includes(a.innerText.trim()))(document.querySelector(".home"))`)
	for _, theme := range []string{"dark", "light"} {
		c.press("t")
		c.waitFor("a contrast of 3:1 for fields in the theme "+theme, `(() => {
			const luminance = c => c.match(/\d+/g).map(v => ((v / 255 + 0.055) / 1.055) ** 2.4).reduce((sum, v, i) => sum + v * [0.2126, 0.7152, 0.0722][i], 0.05);
			const style = getComputedStyle(document.querySelector("[type=search]")), ratio = luminance(style.borderTopColor) / luminance(style.backgroundColor);
			return style.colorScheme == "`+theme+`" && Math.max(ratio, 1 / ratio) >= 3;
		})()`)
	}

	c.press("o")
	c.waitIn("tbody tr", "news B broker idle 1 3", "durable")
	c.checkFits()
	c.clickRow("news B")
	c.waitFor("the subscription of that topic", `document.querySelector("h2").innerText == "Topics / news / Subscriptions" && document.querySelectorAll("tbody tr").length == 1`)

	c.open("configure?router=B&type=queue&entity=")
	c.waitFor("no wrong default for durable", `document.querySelector("[name=durable]")?.selectedOptions[0].text == "default"`)
	c.fill("name", "brief")
	c.fill("durable", "no")
	c.click("Create")
	c.waitRow("brief", "in memory")
}

func TestConsoleShowsTheWarningOfACreate(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "E>A", testnet.Options{Processes: true, PerRouter: map[string]string{"A": consoleListener}})
	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", n.Nodes["A"].Proc.Port(t, "web")))
	c.open("configure?router=A&type=queue&entity=")
	c.fill("name", "orders")
	c.fill("deadLetterAddress", "absent")
	c.click("Create")
	c.waitIn("[role=alert]", "The queue was created, but its messages for 'absent' wait")
	c.checkFits()
	c.click("Continue")
	c.waitRow("orders")
}
