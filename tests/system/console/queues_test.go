package console

import (
	"fmt"
	"math"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/Azure/go-amqp"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// patientRouter keeps its neighbours while a starting browser takes all CPU time.
const patientRouter = "    helloMaxAgeSeconds: 30"

// clickRow opens the table row that contains all the texts.
func (c *console) clickRow(texts ...string) {
	c.t.Helper()
	c.waitIn("tbody tr", texts...)
	c.waitFor("a click on the row", fmt.Sprintf(`(row => row && (row.click(), true))([...document.querySelectorAll("tbody tr")].find(
		row => %q.split("\n").every(text => row.innerText.replace(/\s+/g, " ").includes(text))))`, strings.Join(texts, "\n")))
}

// openMessage expands the first browsed message whose body contains text.
func (c *console) openMessage(text string) {
	c.t.Helper()
	c.waitFor("the message "+text, fmt.Sprintf(`(m => m && (m.open = true))([...document.querySelectorAll(".message")].find(m => m.innerText.includes(%q)))`, text))
}

// checkFits checks that the open page needs no sideways scrolling on a phone or a laptop.
func (c *console) checkFits() {
	c.t.Helper()
	for _, width := range []int64{390, 1280} {
		if err := chromedp.Do(c.ctx, chromedp.EmulateViewport(width, 800)); err != nil {
			c.t.Fatal(err)
		}
		c.waitFor(fmt.Sprint("a page that fits ", width, " pixels"),
			fmt.Sprintf(`innerWidth == %d && [document.documentElement, ...document.querySelectorAll(".scroll, thead tr")].every(e => e.scrollWidth <= e.clientWidth)`, width))
		c.saveScreenshot(width)
	}
}

// waitDepths waits until a router's queues have the given depths, by identity.
func waitDepths(n *testnet.Network, id string, want map[string]int64) {
	n.T.Helper()
	got := map[string]int64{}
	rig.Eventually(n.T, testnet.Patience, func() bool {
		clear(got)
		for _, row := range n.Query(id, "queue", "identity", "msgDepth") {
			got[fmt.Sprint(row["identity"])] = rig.Number(row["msgDepth"])
		}
		return reflect.DeepEqual(got, want)
	}, func() string { return fmt.Sprintf("the queues of %s have the depths %v, want %v", id, got, want) })
}

// Each action on the queue page reaches the queue that the page names, although other routers and brokers have one of that name.
func TestConsoleQueuePage(t *testing.T) {
	t.Parallel()
	queue := func(broker, name, more string) string {
		return fmt.Sprintf("queue {\n    name: %s\n    broker: %s\n%s\n}\n", name, broker, more)
	}
	const b1, b2 = "broker {\n    name: b1\n}\n", "broker {\n    name: b2\n}\n"
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{
		"A": consoleListener + b1 + queue("b1", "orders", ""),
		"B": b1 + b2 + queue("b1", "orders", "") + queue("b2", "orders", "") + queue("b2", "new", "") + queue("b2", "jobs", "    maxCount: 500\n    deadLetterAddress: new"),
	}})
	rig.SendAccepted(t, n.URL("B"), "new", 45)
	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", n.Nodes["A"].Proc.Port(t, "web")))

	c.open("queues")
	c.waitIn("tbody tr", "new B b2 no consumers 45")
	c.checkFits()
	c.clickRow("new B b2")
	c.click("Messages")
	for _, first := range []string{"20", "40"} {
		c.click("Next")
		c.waitFor("the page that starts at "+first, `document.querySelector(".preview")?.innerText == "`+first+`"`)
	}
	c.waitFor("the last page", `document.querySelectorAll(".message").length == 5 && document.querySelector(".browser button:last-child").disabled`)
	c.click("Previous")
	c.waitFor("the previous page", `document.querySelector(".preview")?.innerText == "20"`)
	waitDepths(n, "B", map[string]int64{"b1/orders": 0, "b2/orders": 0, "b2/new": 45, "b2/jobs": 0})

	c.click("Move…")
	c.fill("to", "orders")
	c.fill("count", "30")
	c.confirm("Move messages", "queue new of broker b2 on router B")
	c.waitText("Moved 30 messages to orders.")

	c.open("queues?queue=orders")
	c.waitText("Several brokers have a queue named orders")
	c.clickRow("orders B b2")
	c.click("Purge…")
	c.confirm("Cancel", "queue orders of broker b2 on router B", "30 messages")
	c.click("Purge…")
	c.fill("count", "7")
	c.confirm("Purge messages")
	waitDepths(n, "B", map[string]int64{"b1/orders": 0, "b2/orders": 23, "b2/new": 15, "b2/jobs": 0})
	c.click("Publish")
	c.waitText("The queue is sharded")
	c.click("Delete…")
	c.click("Delete the queue")
	c.waitIn("dialog [role=alert]", "23")
	c.check("consent")
	c.confirm("Delete the queue", "queue orders of broker b2 on router B")
	waitDepths(n, "B", map[string]int64{"b1/orders": 0, "b2/new": 15, "b2/jobs": 0})
	waitDepths(n, "A", map[string]int64{"b1/orders": 0})

	c.open("queues?queue=jobs&view=publish")
	c.waitIn("aside", "0 of 500", "Dead-letter queue new")
	c.waitIn(".publish", "through router A", "broker b2 on router B")
	c.click("Add application property")
	for name, value := range map[string]string{
		"body": "<b>paint</b>", "subject": "s", "messageId": "m-1", "correlationId": "c-1", "replyTo": "r", "contentType": "text/html", "groupId": "g",
		"priority": "7", "ttl": "600000", "propertyName": "litres", "propertyType": "long", "propertyValue": "many",
	} {
		c.fill(name, value)
	}
	c.waitFor("the check boxes", `[...document.querySelectorAll(".publish [type=checkbox]")].map(box => box.checked || box.click()).length == 2`)
	c.click("Publish message")
	c.waitText(`the value "many" of the application property "litres" is not a valid long`)
	c.fill("propertyValue", "9007199254740993")
	c.click("Publish message")
	c.waitText("The message was accepted")
	c.checkFits()
	odd := &amqp.Message{Value: "odd", ApplicationProperties: map[string]any{"ratio": math.NaN()}}
	producer := attachSender(n, "B", "foreman", "jobs")
	if err := producer.Send(t.Context(), odd, nil); err != nil {
		t.Fatal(err)
	}
	c.click("Messages")
	c.openMessage("paint")
	c.waitIn(".message", "<b>paint</b>", "Message ID m-1", "Correlation ID c-1", "Content type text/html", "litres 9007199254740993")
	c.openMessage("odd")
	c.waitIn(".message", "ratio NaN")
	c.checkFits()

	worker := attachReceiver(n, "A", "worker", "jobs", 1)
	m, err := worker.Receive(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	got := []any{string(m.GetData()), m.Header.Durable, m.Header.Priority, m.Header.TTL > time.Minute, *m.Properties.Subject, *m.Properties.ReplyTo, *m.Properties.GroupID, m.ApplicationProperties["litres"]}
	if want := []any{"<b>paint</b>", true, uint8(7), true, "s", "r", "g", int64(9007199254740993)}; !reflect.DeepEqual(got, want) {
		t.Errorf("the published message has %v, want %v", got, want)
	}
	c.click("Clients")
	c.waitIn(".clients", "1 consumer", "worker A", "foreman B")
	c.waitFor("no link of the broker itself", `document.querySelectorAll(".clients tbody tr").length == 2`)
	c.waitIn(".chart", "ready 1", "unsettled 1")
	go sendSteadily(t, producer, 50)
	c.waitFor("an enqueue rate", `/enqueued [1-9]/.test(`+said+`)`)

	n.Stop("B")
	c.waitText("Router B is unreachable")
	c.waitFor("no actions on a lost queue", `!document.querySelector("aside .actions :enabled")`)
	c.open("network?router=B")
	c.waitIn("aside", "Router B is lost", "jobs")
	c.waitLost("B")
	c.click("Forget…")
	c.confirm("Forget the router", "router B")
	c.waitLost("")
}

// A tenant works with its own queues, and sees neither other tenants' queues nor the brokers.
func TestConsoleQueuesOfATenant(t *testing.T) {
	t.Parallel()
	r := rig.Start(t, rig.Config{Extra: strings.Replace(consoleListener, "console: yes", "console: yes\n    multiTenant: yes\n    policyVhost: acme", 1) + `
policy {
    enableVhostPolicy: yes
}
vhost {
    hostname: acme
    allowUnknownUser: true
    groups: {
        "$default": {"remoteHosts": "*", "sources": "*", "targets": "*", "allowDynamicSource": true}
    }
}
queue {
    name: acme/orders
}
queue {
    name: acme/archive
}
queue {
    name: beta/orders
}
`})
	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", r.Port(t, "web")))
	c.open("queues?view=publish&queue=" + url.QueryEscape("acme/orders"))
	c.fill("body", "for acme")
	c.click("Publish message")
	c.waitText("The message was accepted")
	c.click("Messages")
	c.waitIn(".message", "for acme")
	c.click("Move…")
	c.fill("to", "acme/archive")
	c.confirm("Move messages")
	c.waitText("Moved 1 message")
	c.open("queues")
	c.push("New queue")
	c.waitIn("aside", "must start with acme/")
	c.typeInto("name", "returns", kb.Enter)
	c.waitRow("acme/returns", "idle")
	c.open("clusters")
	c.waitText("only the router's operator can see them")
	view, err := chromedp.Run(c.ctx, chromedp.Evaluate[string](`fetch("api/network").then(r => r.text())`, chromedp.EvalAwaitPromise))
	if err != nil || !strings.Contains(view, "acme/orders") || strings.Contains(view, "beta") || strings.Contains(view, `"brokers"`) {
		t.Errorf("the tenant sees %s, %v, want only its own queues", view, err)
	}
}

func TestConsoleDoesNotCountWaitingDeadLettersAsReady(t *testing.T) {
	t.Parallel()
	const queue = "queue {\n    name: q\n    maxTtl: 100\n    expiryAddress: missing\n}\n"
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{"A": consoleListener + queue}})
	rig.SendAccepted(t, n.URL("A"), "q", 1)
	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", n.Nodes["A"].Proc.Port(t, "web")))
	c.open("queues?queue=q&router=A")
	c.waitIn(".queue", "Ready 0", "Dead letters waiting 1")
}
