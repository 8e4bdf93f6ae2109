package tests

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
)

// A console is a browser that looks at the web console of a router.
type console struct {
	t   *testing.T
	ctx context.Context
}

// openConsole opens the console of a router that lets everybody in.
func openConsole(t *testing.T, at string) *console {
	c := browse(t, "http://"+at+"/")
	c.click("Look at the network")
	return c
}

// browse opens a page.
func browse(t *testing.T, url string) *console {
	chromium := rig.Chromium(t)
	if !rig.HasConsole() {
		t.Fatal("web/console/dist is not there: make console")
	}
	// A test asks nothing of the internet.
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

// see waits until an expression of the page is true.
func (c *console) see(what, expression string) {
	c.t.Helper()
	if _, err := chromedp.Run(c.ctx, chromedp.Poll[bool]("!!("+expression+")", chromedp.WithPollingTimeout(patience))); err != nil {
		text, _ := chromedp.Run(c.ctx, chromedp.Evaluate[string]("document.body.innerText"))
		c.t.Fatalf("%s: %v; the page says: %.2000s", what, err, text)
	}
}

func (c *console) open(page string) {
	c.t.Helper()
	c.see(page, fmt.Sprintf("(location.hash = %q, true)", page))
}

// click presses the button that begins with a text.
func (c *console) click(text string) {
	c.t.Helper()
	c.see("button "+text, fmt.Sprintf(`(b => b && (b.click(), true))([...document.querySelectorAll("button:not(th *)")].find(b => !b.disabled && b.innerText.startsWith(%q)))`, text))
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

// tabTo presses Tab until an expression is true of what has the focus, which must be soon.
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
	c.t.Fatalf("Tab does not lead to %s", what)
}

// fill puts a text into a field, as typing does.
func (c *console) fill(name, text string) {
	c.t.Helper()
	c.see("field "+name, fmt.Sprintf(`(f => f && (f.value = %q, ["input", "change"].map(e => f.dispatchEvent(new Event(e, {bubbles: true}))), true))(document.querySelector("[name=%s]"))`, text, name))
}

const said = `document.querySelector("main").innerText`

// row waits for a row of a table that has all of some texts.
func (c *console) row(texts ...string) {
	c.t.Helper()
	list, _ := json.Marshal(texts)
	c.see("a row with "+string(list), `[...document.querySelectorAll("tbody tr")].some(row => `+string(list)+`.every(text => row.innerText.includes(text)))`)
}

// says waits for a text on the page.
func (c *console) says(text string) {
	c.t.Helper()
	c.see(text, fmt.Sprintf("document.body.innerText.includes(%q)", text))
}

// draws waits until the routers and hops of the picture that match a selector are just those named.
func (c *console) draws(selector, names string) {
	c.t.Helper()
	c.see(selector+" "+names, fmt.Sprintf(`[...document.querySelectorAll(":is([data-router], [data-hop])%s")].map(e => e.dataset.router ?? e.dataset.hop).sort().join(", ") == %q`, selector, names))
}

func (c *console) logIn(user, password string) {
	c.t.Helper()
	c.fill("user", user)
	c.fill("password", password)
	c.click("Log in")
}

const consoleListener = "listener {\n    name: web\n    host: 127.0.0.1\n    port: 0\n    console: yes\n    saslMechanisms: ANONYMOUS\n}\n"

// sender and receiver are links of new clients with a name.
func (n *network) sender(id, name, address string) *amqp.Sender {
	n.t.Helper()
	s, ctx := rig.Dial(n.t, n.url(id), &amqp.ConnOptions{ContainerID: name})
	sender, err := s.NewSender(ctx, address, nil)
	if err != nil {
		n.t.Fatal(err)
	}
	return sender
}

func (n *network) receiver(id, name, address string, credit int32) *amqp.Receiver {
	n.t.Helper()
	s, ctx := rig.Dial(n.t, n.url(id), &amqp.ConnOptions{ContainerID: name})
	r, err := s.NewReceiver(ctx, address, &amqp.ReceiverOptions{Credit: credit})
	if err != nil {
		n.t.Fatal(err)
	}
	return r
}

// sendSteadily sends so many messages a second until the test ends, as far as there is credit.
func sendSteadily(t testing.TB, s *amqp.Sender, perSecond int) {
	for next := time.Now(); ; next = next.Add(time.Second / time.Duration(perSecond)) {
		time.Sleep(time.Until(next))
		if _, err := s.SendWithReceipt(t.Context(), text("x"), nil); err != nil {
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

// What the web console shows of a network, in Debian's Chromium.
func TestConsole(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "B-A:5 C-A C-B E>B", netOptions{processes: true, only: map[string]string{"A": consoleListener, "E": consoleListener}})
	at := func(id string) string { return fmt.Sprintf("127.0.0.1:%d", n.nodes[id].proc.Port(t, "web")) }
	go acceptAll(t, n.receiver("E", "billing", "orders", 100))
	go sendSteadily(t, n.sender("A", "shop", "orders"), 200)
	n.receiver("E", "hoarder", "held", 1000)
	n.receiver("B", "miser", "dry", -1)
	drainer := n.receiver("B", "drainer", "drained", -1)
	if err := errors.Join(drainer.IssueCredit(1), drainer.DrainCredit(t.Context(), nil)); err != nil {
		t.Fatal(err)
	}
	for _, address := range []string{"nobody", "held", "dry", "drained"} {
		go sendSteadily(t, n.sender("B", "to-"+address, address), 1000)
	}

	c := openConsole(t, at("A"))
	c.draws("", "A, A B, A C, B, B C, B E, C, E")
	for _, rate := range []string{"[data-hop='A C'] .rate", "[data-hop='B C'] .rate", "[data-hop='B E'] .rate", ".chart .in", ".chart .out", ".busiest span"} {
		c.see(rate+" within 10 % of what is sent", fmt.Sprintf(`Math.abs(document.querySelector(%q)?.textContent.match(/[\d.]+/) - 200) <= 20`, rate))
	}

	c.open("clients")
	c.see("who does not settle, first", `document.querySelector("tbody td")?.innerText == "hoarder"`)
	c.open("links")
	c.row("to-nobody", "Nobody receives from nobody")
	c.row("to-dry", "miser", "has given no credit")
	c.row("to-held", "has not settled 250 messages")
	c.row("to-drained", "drainer", "drained its link")
	long := strings.Repeat("long", 15)
	n.sender("A", long, long)
	c.row(long, "Nobody receives")
	if err := chromedp.Do(c.ctx, chromedp.EmulateViewport(1280, 720)); err != nil {
		t.Fatal(err)
	}
	c.see("the reasons beside long names", `innerWidth == 1280 && document.querySelector("table").getBoundingClientRect().right < innerWidth`)
	c.open("addresses?address=held")
	c.says("Consumer hoarder")
	c.click("Show who")
	c.row("held", "receives", "has not settled")
	c.click("Close connection")
	c.click("Close connection: sure?")
	c.see("that he has gone", "!"+said+`.includes("hoarder")`)
	c.open("log?router=C")
	c.row("SERVER", "notice", n.nodes["C"].addrOf("clients"))
	c.see("a log that never comes", `(f => window.fetch = (url, o) => o.body?.includes("GET-LOG") ? new Promise(() => {}) : f(url, o))(fetch)`)
	c.open("log?router=B")
	c.see("no lines of C under the name of B", `!document.querySelector("tbody tr")`)

	c.press("1")
	c.see("the picture", `document.querySelector("[data-node]")`)
	c.tabTo("a node of the picture", `document.activeElement.dataset.node`)
	c.see("where it is", `(addEventListener("focusin", e => window.moved = e.target.dataset.node), true)`)
	c.press(kb.ArrowRight, kb.ArrowLeft)
	c.see("that arrows lead to other nodes", `window.moved`)
	c.see("a router", `(document.querySelector("[data-router]").focus(), true)`)
	c.press(kb.Enter)
	c.see("what was chosen, where one goes on", `document.activeElement.tagName == "ASIDE" && location.hash.includes("router=")`)
	c.press(kb.Escape)
	c.see("the focus back in the picture", `document.activeElement.dataset.node && location.hash == "#network"`)
	c.press("?")
	c.see("the keys", `document.querySelector("dialog[open]")`)
	c.press(kb.Escape)
	c.see("no keys", `!document.querySelector("dialog")`)

	c.open("addresses?address=orders")
	c.says("Messages arrive")
	c.draws(".lit", "A, A C, B, B C, B E, C, E")
	c.seesKilled(n, "C", "A, A B, B, B E, E")
	c.draws(".lit", "A, A B, B, B E, E")

	const loaded = `performance.getEntries().filter(e => e instanceof PerformanceResourceTiming)`
	c.see("that no other host was asked for anything", loaded+`.every(r => new URL(r.name).host == location.host)`)
	c.see("page and scripts under 300 kB", `(n => n > 0 && n < 300e3)(`+loaded+`.filter(r => !r.name.includes("/api/")).reduce((n, r) => n + r.decodedBodySize, 0))`)

	if err := chromedp.Do(c.ctx, chromedp.Navigate("http://"+at("E"))); err != nil {
		t.Fatal(err)
	}
	c.click("Look at the network")
	c.draws("", "A, A B, B, B E, E")
	c.draws(".edge", "E")

	if err := chromedp.Do(c.ctx, chromedp.Navigate("http://"+at("A"))); err != nil {
		t.Fatal(err)
	}
	c.draws("", "A, A B, B, B E, E")
	c.seesKilled(n, "E", "A, A B, B")
}

// seesKilled kills a router, and waits for what is left of the picture.
func (c *console) seesKilled(n *network, id, left string) {
	c.t.Helper()
	killed := time.Now()
	n.stop(id)
	c.draws("", left)
	took := time.Since(killed)
	if c.t.Logf("router %s vanished after %v", id, took); took > time.Duration(rig.Scale(10, 2))*time.Second { // 2 s on an idle machine
		c.t.Error("that is too late")
	}
}

// What users do in the web console, each with his own rights.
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
	c.says("does not know this user and password")
	c.logIn("boss", "secret")
	c.open("refused")
	c.row("boss", "wrong password")

	c.open("configure?type=address&entity=")
	c.fill("name", "headlines")
	c.fill("prefix", "news")
	c.fill("distribution", "multicast")
	c.click("5 more settings")
	c.fill("priority", "high")
	c.click("Create")
	c.see("the router's words at the field", `document.querySelector(".field.refused [name=priority]") && /priority.*high|high.*priority/.test(document.querySelector(".field.refused [role=alert]").innerText)`)
	c.fill("priority", "7")
	c.click("Create")
	c.row("headlines", "news", "7")

	c.open("addresses")
	c.fill("address", "news")
	c.fill("body", "read all about it")
	c.click("Receive one")
	c.row("news", "multicast")
	c.click("Send")
	c.says("accepted after")
	c.see("the message", `document.querySelector("pre")?.innerText == "read all about it"`)
	c.fill("address", "secret")
	c.click("Send")
	c.says("unauthorized-access")

	c.open("configure?type=queue")
	c.click("jobs")
	c.see("all settings", `(b => b && (b.click(), true))(document.querySelector("aside form .plain"))`)
	c.fill("maxCount", "4711")
	c.click("Save")
	c.row("jobs", "4711")
	c.open("queues")
	c.row("jobs", "open")

	c.click("Log out")
	c.logIn("viewer", "secret")
	c.open("configure?type=address")
	c.click("headlines")
	c.see("nothing to change it with", `document.querySelector("aside dl") && !document.querySelector("main :is(input, .primary, .danger)")`)
	for _, operation := range []string{"CREATE", "UPDATE", "DELETE", "PURGE"} {
		request := `fetch("api/manage", {method: "POST", body: '{"operation": "` + operation + `", "type": "queue", "name": "jobs"}'}).then(r => r.status)`
		if status, err := chromedp.Run(c.ctx, chromedp.Evaluate[int](request, chromedp.EvalAwaitPromise)); status != 403 {
			t.Errorf("%s by who may only look: %d, %v", operation, status, err)
		}
	}

	c.click("Log out")
	c.logIn("boss", "secret")
	c.click("Delete")
	c.click("Delete: sure?")
	c.see("that it has gone", "!"+said+`.includes("headlines")`)
}
