package console

import (
	"fmt"
	"testing"

	"qdrouter/tests/internal/testnet"
)

// Each case sends two events in one task of the browser, so the page cannot render between them.
func TestConsoleCountsInputBeforeTheNextRender(t *testing.T) {
	t.Parallel()
	const (
		press   = `document.body.dispatchEvent(new KeyboardEvent("keydown", {key: %q, bubbles: true}))`
		picture = `document.querySelector(".topology svg")`
		width   = picture + `.viewBox.baseVal.width`
		wheel   = picture + `.dispatchEvent(new WheelEvent("wheel", {deltaY: 1, ctrlKey: true}))`
	)
	for name, tt := range map[string]struct {
		opensHelp           bool
		first, second, want string
	}{
		"theme": {first: fmt.Sprintf(press, "t"), second: fmt.Sprintf(press, "t"),
			want: `document.documentElement.style.colorScheme == "light" && localStorage.theme == "light"`},
		"zoom": {first: "window.before = " + width + ", " + wheel, second: wheel,
			want: "Math.round(Math.log(" + width + " / before) / Math.log(1.15)) == 2"},
		"escape": {opensHelp: true, first: `document.querySelector("dialog").close()`, second: fmt.Sprintf(press, "Escape"),
			want: `location.hash == "#network"`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := testnet.New(t, "B-A", testnet.Options{Processes: true, PerRouter: map[string]string{"A": consoleListener}})
			c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", n.Nodes["A"].Proc.Port(t, "web")))
			c.open("network?router=A")
			c.waitFor("the topology", picture)
			if tt.opensHelp {
				c.click("?")
				c.waitFor("the list of shortcuts", `document.querySelector("dialog[open]")`)
			}
			// Preact adds a render's listeners in a task after the next frame.
			c.waitFor("the next frames", `(requestAnimationFrame(() => requestAnimationFrame(() => setTimeout(() => window.listens = true))), true)`)
			c.waitFor("the listeners", "window.listens")
			c.waitFor("two events", "("+tt.first+", "+tt.second+", true)")
			c.waitFor("the effect of both events", tt.want)
		})
	}
}
