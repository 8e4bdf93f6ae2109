package console

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// checkTabs checks that each level of tabs takes one line on a phone and on a laptop, where the whole header does.
func (c *console) checkTabs() {
	c.t.Helper()
	for _, width := range []int64{390, 1366} {
		if err := chromedp.Do(c.ctx, chromedp.EmulateViewport(width, 768)); err != nil {
			c.t.Fatal(err)
		}
		c.waitFor(fmt.Sprint("tabs that fit ", width, " pixels"), fmt.Sprintf(`innerWidth == %d && document.documentElement.scrollWidth <= innerWidth &&
			[...document.querySelectorAll("nav")].every(e => e.offsetHeight < 50 && e.scrollWidth <= e.clientWidth) &&
			(innerWidth < 1366 || document.querySelector("header").offsetHeight < 70)`, width))
		c.saveScreenshot(width)
	}
}

func TestConsoleOpensOnProblems(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "B-A C-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{
		"A": consoleListener, "B": "queue { name: jobs; flowStopCount: 1 }\n"}})
	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", n.Nodes["A"].Proc.Port(t, "web")))
	c.waitIn("main", "No problems found", "3 routers")
	c.checkTabs()

	if stray, err := http.Get("http://" + n.Nodes["B"].AddrOf("clients")); err == nil {
		stray.Body.Close()
	}
	c.waitIn(".problems", "No problems found", "1 note")
	c.waitFor("folded notes", `!document.querySelector(".notes").open && !document.querySelector(".badge")`)

	attachSender(n, "B", "shop", "<img src=x>\u202e")
	go sendSteadily(t, attachSender(n, "B", "filler", "jobs"), 100)
	n.Stop("C")
	c.waitIn(".problems li", `<img src=x>\u202e`, "Start the receiver", "warning", "router B", "for ", "Show address")
	c.waitIn(".problems li", "queue jobs is full", "Show queue")
	c.waitFor("the worst first, and no markup", `document.querySelector(".problems li").innerText.includes("Router C is lost") && !document.querySelector("img")`)
	c.waitIn(".badge.bad", "3")
	c.checkTabs()
	c.waitFor("the link to the queue", `(document.querySelector(".problems a[href*=queues]").click(), true)`)
	c.waitIn(".queue .verdict", "queue jobs is full")
	c.open("addresses")
	c.waitIn("tbody tr", "jobs queue")

	c.open("problems")
	c.waitFor("routers without lists, of which A does not answer", `(f => window.fetch = async (url, o) => {
		const answer = await f(url, o);
		if (!url.includes("network") || answer.status != 200) return answer;
		const view = await answer.json();
		return Response.json({...view, problems: undefined, routers: view.routers.map(r => ({...r, dispatch: true, error: r.id == "A" ? "timed out" : ""}))});
	})(fetch)`)
	c.waitIn(".problems", "Router A is not responding", "No receiver is attached", "2 Dispatch routers")
}

func TestConsoleProblemsOfATenant(t *testing.T) {
	t.Parallel()
	r := rig.Start(t, rig.Config{Extra: strings.Replace(consoleListener, "console: yes", "console: yes\n    multiTenant: yes\n    policyVhost: acme", 1) + `
policy { enableVhostPolicy: yes }
vhost {
    hostname: acme
    allowUnknownUser: true
    groups: {
        "$default": {"remoteHosts": "*", "sources": "*", "targets": "*", "allowDynamicSource": true}
    }
}
queue { name: acme/orders; deadLetterAddress: acme/missing }
queue { name: beta/orders; deadLetterAddress: beta/missing }
`})
	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", r.Port(t, "web")))
	c.waitIn(".problems", "1 problem", "acme/missing")
	c.waitFor("nothing of the operator or another tenant", `!/beta|note/.test(document.querySelector(".problems").textContent)`)
}

// MG 18.13: a multicast address that one router treats as balanced fails --doctor, and the console says the same.
func TestConsoleShowsRoutersThatDisagree(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{
		"A": consoleListener + "address { prefix: news; distribution: balanced }\n", "B": "address { prefix: news; distribution: multicast }\n"}})
	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", n.Nodes["A"].Proc.Port(t, "web")))
	c.waitIn(".problems li", "Routers disagree about news", "balanced at router A but multicast at router B", "warning")

	for _, id := range []string{"A", "B"} {
		go acceptAll(t, attachReceiver(n, id, "reader", "news", 100))
	}
	go sendSteadily(t, attachSender(n, "A", "press", "news"), 20)
	const finding = "Routers disagree about the distribution of news: it is multicast at router B but balanced at router A, so receivers can miss messages"
	c.waitIn(".problems li", finding, "Give every router the same address sections", "critical")
	c.waitIn(".problems", "1 problem")
	if out, status := n.RunQdstat("A", "--doctor"); status == 0 || !strings.Contains(out, finding) {
		t.Errorf("--doctor has status %d, and lacks the console's finding:\n%s", status, out)
	}
	c.waitFor("the link to the address", `(document.querySelector(".problems a[href*=addresses]").click(), true)`)
	c.waitIn("aside .verdict.bad", finding)
	c.waitFor("no good verdict", `!document.querySelector(".verdict.good")`)
	c.checkTabs()

	c.open("problems")
	c.waitFor("a view with only a doubt", `(f => window.fetch = async (url, o) => {
		const answer = await f(url, o);
		if (!url.includes("network") || answer.status != 200) return answer;
		return Response.json({...await answer.json(), problems: undefined, doubts: [{text: "Router C is unreachable"}]});
	})(fetch)`)
	c.waitIn(".problems .verdict.note", "Router C is unreachable. Run qdstat --doctor")
}
