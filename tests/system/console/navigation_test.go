package console

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/Azure/go-amqp"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// WEB 5.1: Back and a reload return to the same place, with the same order, options and drafts.
func TestConsoleKeepsItsPlace(t *testing.T) {
	t.Parallel()
	shared := filepath.Join(t.TempDir(), "shared.conf")
	share := func(text string) {
		if err := os.WriteFile(shared, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	share("version { serial: 1 }\n")
	sections := map[string]string{"A": consoleListener + "queue { name: jobs }\nsharedConfiguration {\n    file: " + shared + "\n}\n"}
	for _, id := range []string{"B", "C", "D", "E", "F", "G"} {
		sections[id] = "sharedConfiguration { from: A }\n"
	}
	n := testnet.New(t, "B-A C-A D-A E-A F-A G-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: sections})
	session, ctx := rig.Dial(t, n.URL("A"), nil)
	for i := range 121 {
		if _, err := session.NewReceiver(ctx, fmt.Sprint("shop", i), nil); err != nil {
			t.Fatal(err)
		}
	}
	rig.SendAccepted(t, n.URL("A"), "jobs", 45)
	c := openConsole(t, consoleOf(n, "A"))

	c.run("a sorted list", "addresses", func(c *console) {
		c.waitText("50 of 122")
		c.clickOn("th button", "Address")
		c.waitIn("th[aria-sort=ascending]", "Address")
		c.clickOn("th button", "Address")
		c.push("Show more")
		const row = `[...document.querySelectorAll("td button")].find(b => b.innerText == "shop25")`
		c.waitFor("a row far down", row+` && (`+row+`.scrollIntoView({block: "center"}), scrollY > 2000)`)
		samePlace := fmt.Sprintf(`Math.abs(scrollY - %f) < 2 && document.activeElement == %s && document.querySelector("td").innerText == "shop120"`, evaluate[float64](c, "scrollY"), row)
		c.clickOn("td button", "shop25")
		c.waitIn("aside h2", "shop25")
		c.back()
		c.waitFor("the same row after Back", samePlace)
		c.reload()
		c.waitFor("the same row after a reload", samePlace)
		c.press(kb.Enter)
		c.push("‹ Addresses")
		c.waitIn("tbody tr:first-child", "shop120")
	})

	c.run("the filter", "queues", func(c *console) {
		c.clickOn("header a", "Traffic")
		c.waitText("50 of 122")
		c.clickOn("[type=search]", "")
		c.press("shop117")
		c.waitCount("tbody tr", 1)
		c.back()
		c.waitFor("the previous page", `location.hash == "#queues" && document.querySelector("[type=search]").value == ""`)
	})

	c.run("a tap", "addresses?address=jobs", func(c *console) {
		sender := attachSender(n, "A", "till", "jobs")
		c.waitDrawn("[data-router]", "A, B, C, D, E, F, G")
		c.clickOn("[name=bodies]", "")
		c.clickOn("[name=accepted]", "")
		c.push("Start tap")
		c.waitIn(".tap", "Tapping at")
		c.clickOn("[type=search]", "")
		c.press("billing")
		for _, body := range []string{"for shipping", "for billing"} {
			if err := sender.Send(t.Context(), &amqp.Message{Value: body}, nil); err != nil {
				c.t.Fatal(err)
			}
		}
		c.waitIn(".tap", "Tapping at", "The filter hides 1 line.", "for billing")
		c.reload()
		c.waitFor("the tap's options", `[...document.querySelectorAll(".tap :checked")].map(box => box.name).join() == "bodies,accepted"`)
		c.waitIn(".tap", "Start tap")
	})

	c.run("a draft and a search", "queues?queue=jobs&view=publish", func(c *console) {
		c.typeInto("body", "half a thought")
		c.clickOn("[name=binary]", "")
		c.push("Add application property")
		c.typeInto("propertyName", "litres", kb.Tab, "l")
		c.push("Messages")
		c.typeInto("browseSelector", "1 = 1", kb.Enter)
		c.waitFor("the search in the URL", `location.hash.includes("selector=")`)
		c.push("Next")
		c.waitFor("the second page", `document.querySelector(".preview")?.innerText == "20"`)
		c.reload()
		c.waitFor("the second page after a reload", `document.querySelector(".preview")?.innerText == "20"`)
		c.waitValue("browseSelector", "1 = 1")
		c.push("Publish")
		c.waitValue("body", "half a thought")
		c.waitValue("propertyName", "litres")
		c.waitValue("propertyType", "long")
		c.waitCount("[name=binary]:checked", 1)
		c.checkFits()
		c.push("Clear")
		c.waitValue("body", "")
	})

	c.run("a swipe over the diagram", "network", func(c *console) {
		c.do(chromedp.EmulateViewport(390, 600, chromedp.EmulateMobile, chromedp.EmulateTouch))
		c.waitDrawn("[data-router]", "A, B, C, D, E, F, G")
		const middle = `(r => [r.x + r.width / 2, r.y + r.height / 2])(document.querySelector(".topology").getBoundingClientRect())`
		at := evaluate[[2]float64](c, middle)
		c.swipe(at[0], at[1], 150)
		c.waitFor("a scrolled page with the whole network", `scrollY > 50 && !document.querySelector(".zoomed")`)
	})

	c.run("a long rollout", "network", func(c *console) {
		c.waitIn(".rollout li", "Serial 1", "A, B, C, D, E and 2 more")
		c.clickOn(".rollout button", "and 2 more")
		c.clickOn(".rollout a", "G")
		c.waitIn("aside h2", "G")
		c.back()
		c.waitIn(".rollout li", "A, B, C, D, E, F, G")
		share("version { serial: 2 }\nqueue { name: refused; routers: G }\n") // G has no broker
		if err := syscall.Kill(n.Nodes["A"].Proc.PID(), syscall.SIGHUP); err != nil {
			c.t.Fatal(err)
		}
		c.waitIn(".rollout .bad", "With an error")
		c.waitDrawn("[data-router]:not(.good)", "G")
		c.checkFits()
	})

	c.run("the log of a lost router", "log?router=F", func(c *console) {
		c.waitRow("SERVER")
		n.Stop("F")
		c.waitFor("the router's name", `document.querySelector("h2 select").selectedOptions[0]?.text == "F (lost)"`)
		c.clickOn("[type=search]", "")
		c.tabTo("the choice of routers", `document.activeElement.matches("h2 select")`)
		c.press(kb.ArrowDown)
		c.waitRow("SERVER", n.Nodes["A"].AddrOf("clients"))
	})
}
