package console

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"qdrouter/tests/internal/testnet"
)

// checkPage checks that the page fits, shows no missing value as a word, and has thrown no error. A
// router's log itself says user=(null).
func (c *console) checkPage() {
	c.t.Helper()
	c.checkFits()
	if line := evaluate[string](c, `document.body.innerText.match(/.*(\b(undefined|NaN|(?<!user=\()null|Invalid Date)\b|\[object).*/)?.[0] ?? ""`); line != "" {
		c.t.Errorf("the page shows a missing value in %q", line)
	}
	if thrown := evaluate[[]string](c, "thrown"); len(thrown) > 0 {
		c.t.Errorf("the page has thrown %q", thrown)
	}
}

// Router D answers as Qpid Dispatch 1.19 does. The console at A shows what D reports, and says what D does not.
func TestConsoleBesideQpidDispatch(t *testing.T) {
	t.Parallel()
	const forDispatch = "listener {\n    name: dispatch\n    host: 127.0.0.1\n    port: 0\n    role: inter-router\n" + wholeMessages + "}\n"
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{
		"A": consoleListener + forDispatch + "queue { name: jobs }\n"}})
	dispatch, connector := newDispatchStandIn(t, fmt.Sprintf("127.0.0.1:%d", n.Nodes["A"].Proc.Port(t, "dispatch")))
	n.Add("D", connector+"address {\n    name: headlines\n    prefix: news\n    distribution: closest\n}\n")

	// A sender of 30 messages has left D, and one of 12 is still attached.
	go acceptAll(t, attachReceiver(n, "A", "billing", "orders", 100))
	for _, count := range []int{30, 12} {
		sender := attachSender(n, "D", fmt.Sprint("shop", count), "orders")
		for range count {
			if err := sender.Send(t.Context(), testnet.TextMessage("x"), nil); err != nil {
				t.Fatal(err)
			}
		}
		if count == 30 {
			sender.Close(t.Context())
		}
	}
	attachSender(n, "D", "lonely", "nobody")
	go acceptAll(t, attachReceiver(n, "D", "screen", "prices", 100))
	go sendSteadily(t, attachSender(n, "D", "ticker", "prices"), 20)

	c := openConsole(t, consoleOf(n, "A"))
	visit := func(name string, test func(c *console)) {
		c.run(name, "problems", func(c *console) {
			c.waitIn("header")
			c.waitFor("a record of errors", `(window.thrown = [], ["error", "unhandledrejection"].map(type => addEventListener(type, e => thrown.push(String(e.error ?? e.reason ?? e.message)))))`)
			test(c)
			c.checkPage()
		})
	}

	visit("problems", func(c *console) {
		c.waitIn(".problems", "Only some problems can be seen at 1 Dispatch router", "router D runs Qpid Dispatch, which does not report the reason")
		c.waitFor("no claim that all is well", "!"+said+`.includes("No problems found")`)
	})
	visit("router", func(c *console) {
		c.clickOn("header a", "Network")
		c.waitDrawn("", "A, A B, A D, B, D")
		c.clickOn("[data-router=A] circle.core", "")
		c.waitIn("aside", "Connection to D", "Queueing delay")
		c.clickOn("[data-router=D] circle.core", "")
		c.waitIn("aside", "Version 1.19.0", "Neighbours A", "5 clients", "Virtual memory")
		c.waitFor("none of the figures that only qdrouter measures", `!/Queueing delay|Round trip|Shared file/.test(document.querySelector("aside").innerText)`)
	})
	visit("rates", func(c *console) {
		c.press("2")
		c.clickOn("td button", "prices")
		for _, rate := range []string{".chart .in", ".chart .out"} {
			c.waitFor(rate+" within 10 % of what is sent", fmt.Sprintf(`Math.abs(document.querySelector(%q)?.textContent.match(/[\d.]+/) - 20) <= 2`, rate))
		}
	})
	visit("total", func(c *console) {
		c.press("2")
		c.clickOn("[type=search]", "")
		c.press("orders")
		c.waitCount("tbody tr", 1)
		c.tabTo("the address", `document.activeElement.innerText == "orders"`)
		c.press(kb.Enter)
		c.waitIn("aside", "Total sent at least 12", "A 0 42", "D 12 0", "For Qpid Dispatch, only the links that are attached now are counted",
			"Router D runs Qpid Dispatch, which does not report whether messages are waiting")
	})
	visit("clients", func(c *console) {
		c.clickOn("header a", "Traffic")
		c.clickOn(".pages a", "Clients")
		c.clickOn("td button", "shop12")
		c.waitIn("aside", "Router D", "orders", "sends")
		c.checkPage()
		c.press(kb.Escape, "4")
		c.waitRow("nobody", "lonely", "does not report the reason")
	})
	visit("storage", func(c *console) {
		c.press("5")
		c.waitIn("main", "jobs", "0 messages in 1 queue")
		c.checkPage()
		for key, text := range map[string]string{"o": "No topics are configured.", "6": "Subscriptions", "7": "No cluster is configured."} {
			c.press(key)
			c.waitIn("main section", text)
			c.checkPage()
		}
		c.waitFor("no broker at D", `![...document.querySelectorAll("[data-title=Router]")].some(e => e.textContent == "D")`)
	})
	visit("refused", func(c *console) {
		c.press("8")
		c.waitIn("main", "No recent refusals or failures were reported.", "Router D runs Qpid Dispatch, which does not report them.")
	})
	visit("log", func(c *console) {
		c.press("9")
		c.tabTo("the choice of a router", `document.activeElement.tagName == "SELECT"`)
		c.press("D")
		c.waitRow("SERVER", n.Nodes["D"].AddrOf("clients"))
	})
	if refused := dispatch.refused(); len(refused) > 0 {
		t.Errorf("D has refused %q, want no request that 1.19 logs as an error while a user only looks", refused)
	}

	visit("tap", func(c *console) {
		c.press("2")
		c.clickOn("td button", "prices")
		c.push("Start tap")
		c.waitIn(".tap", "Tapping at 2 of 3 routers", "it runs Qpid Dispatch, which has no taps")
	})
	visit("configure", func(c *console) {
		c.clickOn("header a", "Configure")
		c.tabTo("the choice of a router", `document.activeElement.tagName == "SELECT"`)
		c.press("D")
		c.clickOn("td button", "headlines")
		c.waitIn("aside", "router D", "prefix news")
		c.checkPage()
		c.clickOn(".types button", "queue")
		c.waitIn(".verdict.bad", "No such entity type")
		c.waitCount("tbody tr", 0)
	})
}
