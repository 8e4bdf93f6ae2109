package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/Azure/go-amqp"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// A console is a browser that shows a router's web console.
type console struct {
	t   *testing.T
	ctx context.Context
}

// openConsole opens the console of a router that requires no login.
func openConsole(t *testing.T, at string) *console {
	c := browse(t, "http://"+at+"/")
	c.waitFor("the console, without a login", `document.querySelector("header")`)
	return c
}

// browse opens a page.
func browse(t *testing.T, url string) *console {
	chromium := rig.Chromium(t)
	if !rig.HasConsole() {
		t.Fatal("web/console/dist does not exist; run make console")
	}
	// Keep the browser off the internet.
	opts := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(chromium), chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true))
	if os.Geteuid() == 0 {
		opts = append(opts, chromedp.NoSandbox) // it does not start as root otherwise
	}
	ctx, cancel := chromedp.NewExecAllocator(context.Background(), opts...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	c := &console{t: t, ctx: ctx}
	if err := chromedp.Do(ctx, chromedp.Navigate(url)); err != nil {
		t.Fatal(err)
	}
	return c
}

// waitFor waits until a JavaScript expression is true on the page.
func (c *console) waitFor(what, expression string) {
	c.t.Helper()
	if _, err := chromedp.Run(c.ctx, chromedp.Poll[bool]("!!("+expression+")", chromedp.WithPollingTimeout(testnet.Patience))); err != nil {
		text, _ := chromedp.Run(c.ctx, chromedp.Evaluate[string]("document.body.innerText"))
		c.t.Fatalf("%s: %v; the page shows: %.2000s", what, err, text)
	}
}

func (c *console) open(page string) {
	c.t.Helper()
	c.waitFor(page, fmt.Sprintf("(location.hash = %q, true)", page))
}

// click presses the button whose label starts with text.
func (c *console) click(text string) {
	c.t.Helper()
	c.waitFor("button "+text, fmt.Sprintf(`(b => b && (b.click(), true))([...document.querySelectorAll("button:not(th *)")].find(b => !b.disabled && b.innerText.startsWith(%q)))`, text))
}

// confirm waits for a dialog that contains all the texts, presses its button, and waits until the action has succeeded.
func (c *console) confirm(button string, texts ...string) {
	c.t.Helper()
	c.waitIn("dialog[open]", texts...)
	c.click(button)
	c.waitFor("the end of "+button, `!document.querySelector("dialog")`)
}

// waitIn waits for an element that matches a selector and contains all the texts. Any run of white space matches one space.
func (c *console) waitIn(selector string, texts ...string) {
	c.t.Helper()
	list, _ := json.Marshal(append([]string{}, texts...))
	c.waitFor(selector+" with "+string(list),
		fmt.Sprintf(`[...document.querySelectorAll(%q)].some(e => %s.every(text => e.innerText.replace(/\s+/g, " ").includes(text)))`, selector, list))
}

// waitLost waits until the diagram shows exactly the named routers as lost.
func (c *console) waitLost(names string) {
	c.t.Helper()
	c.waitFor("the lost routers "+names, fmt.Sprintf(`[...document.querySelectorAll("[data-lost]")].map(e => e.dataset.lost).sort().join(", ") == %q`, names))
}

// press presses keys, one after the other.
func (c *console) press(keys ...string) {
	c.t.Helper()
	for _, key := range keys {
		if err := chromedp.Do(c.ctx, chromedp.KeyEvent(key)); err != nil {
			c.t.Fatal(err)
		}
	}
}

// tabTo presses Tab until an expression is true for the focused element. It fails if that takes too many presses.
func (c *console) tabTo(what, expression string) {
	c.t.Helper()
	for range 20 {
		c.press(kb.Tab)
		if there, err := chromedp.Run(c.ctx, chromedp.Evaluate[bool]("!!("+expression+")")); err != nil {
			c.t.Fatal(err)
		} else if there {
			return
		}
	}
	c.t.Fatalf("Tab does not reach %s", what)
}

// fill enters text into a field, as typing would.
func (c *console) fill(name, text string) {
	c.t.Helper()
	c.waitFor("field "+name, fmt.Sprintf(`(f => f && (f.value = %q, ["input", "change"].map(e => f.dispatchEvent(new Event(e, {bubbles: true}))), true))(document.querySelector("[name=%s]"))`, text, name))
}

const said = `document.querySelector("main").innerText`

// waitRow waits for a table row that contains all the texts.
func (c *console) waitRow(texts ...string) {
	c.t.Helper()
	list, _ := json.Marshal(texts)
	c.waitFor("a row with "+string(list), `[...document.querySelectorAll("tbody tr")].some(row => `+string(list)+`.every(text => row.innerText.includes(text)))`)
}

// waitText waits for a text on the page.
func (c *console) waitText(text string) {
	c.t.Helper()
	c.waitFor(text, fmt.Sprintf("document.body.innerText.includes(%q)", text))
}

// waitDrawn waits until the routers and hops in the diagram that match a selector are exactly the named ones.
func (c *console) waitDrawn(selector, names string) {
	c.t.Helper()
	c.waitFor(selector+" "+names, fmt.Sprintf(`[...document.querySelectorAll(":is([data-router], [data-hop])%s")].map(e => e.dataset.router ?? e.dataset.hop).sort().join(", ") == %q`, selector, names))
}

func (c *console) logIn(user, password string) {
	c.t.Helper()
	c.fill("user", user)
	c.fill("password", password)
	c.click("Log in")
}

const consoleListener = "listener {\n    name: web\n    host: 127.0.0.1\n    port: 0\n    console: yes\n    saslMechanisms: ANONYMOUS\n}\n"

// attachSender and receiver each attach a link for a new client with the given name.
func attachSender(n *testnet.Network, id, name, address string) *amqp.Sender {
	n.T.Helper()
	s, ctx := rig.Dial(n.T, n.URL(id), &amqp.ConnOptions{ContainerID: name})
	sender, err := s.NewSender(ctx, address, nil)
	if err != nil {
		n.T.Fatal(err)
	}
	return sender
}

func attachReceiver(n *testnet.Network, id, name, address string, credit int32) *amqp.Receiver {
	n.T.Helper()
	s, ctx := rig.Dial(n.T, n.URL(id), &amqp.ConnOptions{ContainerID: name})
	r, err := s.NewReceiver(ctx, address, &amqp.ReceiverOptions{Credit: credit})
	if err != nil {
		n.T.Fatal(err)
	}
	return r
}

// sendSteadily sends perSecond messages a second, as credit allows, until the test ends.
func sendSteadily(t testing.TB, s *amqp.Sender, perSecond int) {
	for next := time.Now(); ; next = next.Add(time.Second / time.Duration(perSecond)) {
		time.Sleep(time.Until(next))
		if _, err := s.SendWithReceipt(t.Context(), testnet.TextMessage("x"), nil); err != nil {
			return
		}
	}
}

// acceptAll accepts messages until the test ends.
func acceptAll(t testing.TB, r *amqp.Receiver) {
	for {
		if m, err := r.Receive(t.Context(), nil); err != nil || r.AcceptMessage(t.Context(), m) != nil {
			return
		}
	}
}

// The web console shows a network correctly in Debian's Chromium.
func TestConsole(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "B-A:5 C-A C-B E>B", testnet.Options{Processes: true, PerRouter: map[string]string{"A": consoleListener, "E": consoleListener}})
	at := func(id string) string { return fmt.Sprintf("127.0.0.1:%d", n.Nodes[id].Proc.Port(t, "web")) }
	go acceptAll(t, attachReceiver(n, "E", "billing", "orders", 100))
	go sendSteadily(t, attachSender(n, "A", "shop", "orders"), 200)
	attachReceiver(n, "E", "hoarder", "held", 1000)
	attachReceiver(n, "B", "miser", "dry", -1)
	drainer := attachReceiver(n, "B", "drainer", "drained", -1)
	if err := errors.Join(drainer.IssueCredit(1), drainer.DrainCredit(t.Context(), nil)); err != nil {
		t.Fatal(err)
	}
	for _, address := range []string{"nobody", "held", "dry", "drained"} {
		go sendSteadily(t, attachSender(n, "B", "to-"+address, address), 1000)
	}

	c := openConsole(t, at("A"))
	c.open("network")
	c.waitDrawn("", "A, A B, A C, B, B C, B E, C, E")
	for _, rate := range []string{"[data-hop='A C'] .rate", "[data-hop='B C'] .rate", "[data-hop='B E'] .rate", ".chart .in", ".chart .out", ".busiest span"} {
		c.waitFor(rate+" within 10 % of what is sent", fmt.Sprintf(`Math.abs(document.querySelector(%q)?.textContent.match(/[\d.]+/) - 200) <= 20`, rate))
	}

	c.open("clients")
	c.waitFor("the client that does not settle in the first row", `document.querySelector("tbody td")?.innerText == "hoarder"`)
	c.open("links")
	c.waitRow("to-nobody", "No receiver is attached to nobody")
	c.waitRow("to-dry", "miser", "has given no credit")
	c.waitRow("to-held", "has not settled 250 messages")
	c.waitRow("to-drained", "drainer", "drained its link")
	long := strings.Repeat("long", 15)
	attachSender(n, "A", long, long)
	c.waitRow(long, "No receiver is attached")
	if err := chromedp.Do(c.ctx, chromedp.EmulateViewport(1280, 720)); err != nil {
		t.Fatal(err)
	}
	c.waitFor("the reasons beside long names", `innerWidth == 1280 && document.querySelector("table").getBoundingClientRect().right < innerWidth`)
	c.open("addresses?address=held")
	c.waitText("Consumer hoarder")
	c.click("Show client")
	c.waitRow("held", "receives", "has not settled")
	c.click("Close connection")
	c.confirm("Disconnect the client", "hoarder", "router E")
	c.waitFor("the client to disappear", "!"+said+`.includes("hoarder")`)
	c.open("log?router=C")
	c.waitRow("SERVER", "notice", n.Nodes["C"].AddrOf("clients"))
	c.waitFor("a log request that never completes", `(f => window.fetch = (url, o) => o.body?.includes("GET-LOG") ? new Promise(() => {}) : f(url, o))(fetch)`)
	c.open("log?router=B")
	c.waitFor("no lines of C under the name of B", `!document.querySelector("tbody tr")`)

	c.press("1")
	c.waitFor("the diagram", `document.querySelector("[data-node]")`)
	c.tabTo("a node of the diagram", `document.activeElement.dataset.node`)
	c.waitFor("a focus listener", `(addEventListener("focusin", e => window.moved = e.target.dataset.node), true)`)
	c.press(kb.ArrowRight, kb.ArrowLeft)
	c.waitFor("arrow keys to move the focus", `window.moved`)
	c.waitFor("a router", `(document.querySelector("[data-router]").focus(), true)`)
	c.press(kb.Enter)
	c.waitFor("the focus on the details panel", `document.activeElement.tagName == "ASIDE" && location.hash.includes("router=")`)
	c.press(kb.Escape)
	c.waitFor("the focus back in the diagram", `document.activeElement.dataset.node && location.hash == "#network"`)
	c.press("?")
	c.waitFor("the list of shortcuts", `document.querySelector("dialog[open]")`)
	c.press(kb.Escape)
	c.waitFor("the list of shortcuts to close", `!document.querySelector("dialog")`)

	c.open("addresses?address=orders")
	c.waitText("Messages are being delivered")
	c.waitDrawn(".lit", "A, A C, B, B C, B E, C, E")
	c.killAndWait(n, "C", "A, A B, B, B E, E")
	c.waitDrawn(".lit", "A, A B, B, B E, E")

	const loaded = `performance.getEntries().filter(e => e instanceof PerformanceResourceTiming)`
	c.waitFor("no requests to other hosts", loaded+`.every(r => new URL(r.name).host == location.host)`)
	c.waitFor("page and scripts under 300 kB", `(n => n > 0 && n < 300e3)(`+loaded+`.filter(r => !r.name.includes("/api/")).reduce((n, r) => n + r.decodedBodySize, 0))`)

	if err := chromedp.Do(c.ctx, chromedp.Navigate("http://"+at("E")+"/#network")); err != nil {
		t.Fatal(err)
	}
	c.waitDrawn("", "A, A B, B, B E, E")
	c.waitDrawn(".edge", "E")

	if err := chromedp.Do(c.ctx, chromedp.Navigate("http://"+at("A")+"/#network")); err != nil {
		t.Fatal(err)
	}
	c.waitDrawn("", "A, A B, B, B E, E")
	c.killAndWait(n, "E", "A, A B, B")
	c.waitLost("C, E")
}

// killAndWait kills a router, and waits until the diagram shows the remaining ones.
func (c *console) killAndWait(n *testnet.Network, id, left string) {
	c.t.Helper()
	killed := time.Now()
	n.Stop(id)
	c.waitDrawn("", left)
	took := time.Since(killed)
	if c.t.Logf("router %s vanished after %v", id, took); took > time.Duration(rig.Scale(10, 2))*time.Second { // 2 s on an idle machine
		c.t.Error("the console took too long to notice")
	}
}

// Users work in the web console, each with their own permissions.
func TestConsoleAsAUser(t *testing.T) {
	t.Parallel()
	users := filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(users, []byte("boss:secret\nviewer:secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r := rig.Start(t, rig.Config{Router: "    usersFile: " + users, Extra: strings.Replace(consoleListener, "ANONYMOUS", "PLAIN\n    authenticatePeer: yes", 1) + `
policy {
    enableVhostPolicy: yes
}
vhost {
    hostname: $default
    groups: {
        "staff": {"users": "boss", "remoteHosts": "*", "sources": "*", "targets": "$management, news", "allowDynamicSource": true},
        "guests": {"users": "viewer", "remoteHosts": "*", "targets": "$management", "allowDynamicSource": true, "allowManagementChanges": false}
    }
}
queue {
    name: jobs
}
`})
	c := browse(t, fmt.Sprintf("http://127.0.0.1:%d", r.Port(t, "web")))
	c.logIn("boss", "wrong")
	c.waitText("Incorrect user name or password")
	c.logIn("boss", "secret")
	c.open("refused")
	c.waitRow("boss", "wrong password")
	c.checkTabs()

	c.open("configure?type=address&entity=")
	c.fill("name", "headlines")
	c.fill("prefix", "news")
	c.fill("distribution", "multicast")
	c.click("6 more settings")
	c.fill("priority", "high")
	c.click("Create")
	c.waitFor("the router's error at the field", `document.querySelector(".field.refused [name=priority]") && /priority.*high|high.*priority/.test(document.querySelector(".field.refused [role=alert]").innerText)`)
	c.fill("priority", "7")
	c.click("Create")
	c.waitRow("headlines", "news", "7")

	c.open("addresses")
	c.fill("address", "news")
	c.fill("body", "read all about it")
	c.click("Consume one message")
	c.confirm("Consume and remove it", "news", "router R")
	c.waitRow("news", "multicast")
	c.click("Publish message")
	c.waitText("accepted after")
	c.waitFor("the message", `document.querySelector("pre")?.innerText == "read all about it"`)
	c.fill("address", "secret")
	c.click("Publish message")
	c.waitText("You may not publish to secret. The address must be among the targets of your policy group.")

	c.open("configure?type=queue")
	c.click("jobs")
	c.waitFor("all settings", `(b => b && (b.click(), true))(document.querySelector("aside form .plain"))`)
	c.fill("maxCount", "4711")
	c.click("Save")
	c.waitRow("jobs", "4711")
	c.open("queues")
	c.waitRow("jobs", "idle")

	c.click("Log out")
	c.logIn("viewer", "secret")
	c.open("queues?queue=jobs&view=messages")
	c.waitText("0 of 4,711")
	c.waitText("read-only management access cannot browse")
	c.waitFor("no queue actions", `!document.querySelector("aside .actions")`)
	if status, err := chromedp.Run(c.ctx, chromedp.Evaluate[int](`fetch("api/forget", {method: "POST", body: "{}"}).then(r => r.status)`, chromedp.EvalAwaitPromise)); status != 403 {
		t.Errorf("a read-only user forgets a router: status %d, %v, want 403", status, err)
	}
	c.open("configure?type=address")
	c.click("headlines")
	c.waitFor("no editing controls", `document.querySelector("aside dl") && !document.querySelector("main :is(input, .primary, .danger)")`)
	for _, operation := range []string{"CREATE", "UPDATE", "DELETE", "PURGE"} {
		request := `fetch("api/manage", {method: "POST", body: '{"operation": "` + operation + `", "type": "queue", "name": "jobs"}'}).then(r => r.status)`
		if status, err := chromedp.Run(c.ctx, chromedp.Evaluate[int](request, chromedp.EvalAwaitPromise)); status != 403 {
			t.Errorf("%s by a read-only user: %d, %v", operation, status, err)
		}
	}

	c.click("Log out")
	c.logIn("boss", "secret")
	c.click("Delete")
	c.confirm("Delete the address", "headlines", "router R")
	c.waitFor("the address to disappear", "!"+said+`.includes("headlines")`)

	const closeOwn = `fetch("api/manage", {method: "POST", body: '{"operation": "QUERY", "type": "connection"}'}).then(r => r.json()).then(rows => {
		const identity = rows.findLast(c => c.user == "boss").identity;
		fetch("api/manage", {method: "POST", body: JSON.stringify({operation: "UPDATE", type: "connection", identity, attributes: {adminStatus: "deleted"}})});
		return 0;
	})`
	if _, err := chromedp.Run(c.ctx, chromedp.Evaluate[int](closeOwn, chromedp.EvalAwaitPromise)); err != nil {
		t.Fatal(err)
	}
	c.waitFor("the login form after the router has closed the user's connection", `!!document.querySelector("main.login input[name=password]")`)
}
