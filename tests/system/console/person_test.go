package console

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"qdrouter/tests/internal/testnet"
)

// The methods in this file use the browser's mouse, keyboard and touch screen, where click and fill call the page's elements.

// consoleOf returns the address of a router's console.
func consoleOf(n *testnet.Network, id string) string {
	return fmt.Sprintf("127.0.0.1:%d", n.Nodes[id].Proc.Port(n.T, "web"))
}

// run runs a subtest in the same browser, on a page that is loaded again at laptop size and has kept nothing.
func (c *console) run(name, page string, test func(c *console)) {
	c.t.Run(name, func(t *testing.T) {
		c := &console{t: t, ctx: c.ctx}
		c.do(chromedp.EmulateViewport(1280, 800))
		c.open(page)
		c.waitFor("an empty storage", `(sessionStorage.clear(), true)`)
		c.reload()
		test(c)
	})
}

func (c *console) do(actions ...chromedp.Action[chromedp.Void]) {
	c.t.Helper()
	if err := chromedp.Do(c.ctx, actions...); err != nil {
		c.t.Fatal(err)
	}
}

func evaluate[T any](c *console, expression string) T {
	c.t.Helper()
	value, err := chromedp.Run(c.ctx, chromedp.Evaluate[T](expression))
	if err != nil {
		c.t.Fatalf("%s: %v", expression, err)
	}
	return value
}

// aim scrolls to an element and stores its centre. The page may move before the click arrives, so aim also swallows a click that
// misses the element.
const aim = `((selector, text) => {
	const e = [...document.querySelectorAll(selector)].find(e => !e.disabled && e.checkVisibility() && e.textContent.trim().startsWith(text));
	if (!e) return false;
	const centre = () => (r => [r.x + r.width / 2, r.y + r.height / 2])(e.getClientRects()[0]);
	const reachable = () => e.contains(document.elementFromPoint(...centre()));
	if (!reachable()) e.scrollIntoView({block: "center"});
	if (!reachable()) return false;
	window.aimed?.guard.abort();
	window.aimed = {at: centre(), hit: false, guard: new AbortController()};
	addEventListener("click", event => {
		aimed.hit = e.contains(event.target);
		if (!aimed.hit) event.preventDefault(), event.stopPropagation();
	}, {capture: true, once: true, signal: aimed.guard.signal});
	return true;
})(%q, %q)`

// clickOn clicks with the mouse on the first enabled element that matches a selector and whose text starts with text.
func (c *console) clickOn(selector, text string) {
	c.t.Helper()
	for deadline := time.Now().Add(testnet.Patience); time.Now().Before(deadline); {
		c.waitFor(selector+" "+text, fmt.Sprintf(aim, selector, text))
		at := evaluate[[2]float64](c, "aimed.at")
		c.do(chromedp.MouseClickXY(at[0], at[1]))
		if evaluate[bool](c, "aimed.hit") {
			return
		}
	}
	c.t.Fatalf("the mouse does not hit %s %q", selector, text)
}

// push clicks on a button with the mouse.
func (c *console) push(label string) {
	c.t.Helper()
	c.clickOn("button", label)
}

// typeInto clicks on a field, and presses keys at the end of its text.
func (c *console) typeInto(name string, keys ...string) {
	c.t.Helper()
	c.clickOn("[name="+name+"]", "")
	c.press(kb.End)
	c.press(keys...)
}

// paste inserts a text into the field that has the focus.
func (c *console) paste(text string) {
	c.t.Helper()
	if _, err := chromedp.Call(c.ctx, input.InsertText, input.InsertTextParams{Text: text}); err != nil {
		c.t.Fatal(err)
	}
}

func backspaces(n int) string { return strings.Repeat(kb.Backspace, n) }

// waitValue waits until a field has exactly this text.
func (c *console) waitValue(name, text string) {
	c.t.Helper()
	c.waitFor(fmt.Sprintf("%q in the field %s", text, name), fmt.Sprintf(`document.querySelector("[name=%s]")?.value === %q`, name, text))
}

// waitCount waits until a selector matches exactly n elements.
func (c *console) waitCount(selector string, n int) {
	c.t.Helper()
	c.waitFor(fmt.Sprint(n, " of ", selector), fmt.Sprintf(`document.querySelectorAll(%q).length == %d`, selector, n))
}

// back goes one step back in the history.
func (c *console) back() {
	c.t.Helper()
	c.waitFor("Back", `(window.returned = false, addEventListener("popstate", () => returned = true, {once: true}), history.back(), true)`)
	c.waitFor("the previous step", "returned")
}

func (c *console) reload() {
	c.t.Helper()
	c.do(chromedp.Reload())
	c.waitFor("the reloaded page", `document.querySelector("main")`)
}

// bringToFront switches to the console's tab.
func (c *console) bringToFront() {
	c.t.Helper()
	if _, err := chromedp.Call(c.ctx, page.BringToFront, struct{}{}); err != nil {
		c.t.Fatal(err)
	}
}

// swipe moves a finger upwards by distance pixels.
func (c *console) swipe(x, y, distance float64) {
	c.t.Helper()
	touch := func(kind input.DispatchTouchEventType, points ...*input.TouchPoint) {
		if _, err := chromedp.Call(c.ctx, input.DispatchTouchEvent, input.DispatchTouchEventParams{Type: kind, TouchPoints: append([]*input.TouchPoint{}, points...)}); err != nil {
			c.t.Fatal(err)
		}
	}
	touch(input.DispatchTouchEventTypeTouchStart, &input.TouchPoint{X: x, Y: y})
	for moved := 10.0; moved <= distance; moved += 10 {
		touch(input.DispatchTouchEventTypeTouchMove, &input.TouchPoint{X: x, Y: y - moved})
	}
	touch(input.DispatchTouchEventTypeTouchEnd)
}

// saveScreenshot saves a picture of the page in the directory QDROUTER_SCREENSHOTS, if that variable is set.
func (c *console) saveScreenshot(width int64) {
	c.t.Helper()
	dir := os.Getenv("QDROUTER_SCREENSHOTS")
	if dir == "" {
		return
	}
	picture, err := chromedp.Run(c.ctx, chromedp.FullScreenshot(100))
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, fmt.Sprintf("%s-%d.png", filepath.Base(c.t.Name()), width)), picture, 0o600)
	}
	if err != nil {
		c.t.Fatal(err)
	}
}
