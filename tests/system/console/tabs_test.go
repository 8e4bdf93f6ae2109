package console

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"qdrouter/internal/testkit/issuertest"
	"qdrouter/tests/internal/rig"
)

// WEB 5.6: a tab shows and sends nothing of a session that another tab has ended.
func TestConsoleInTwoTabs(t *testing.T) {
	t.Parallel()
	key := issuertest.NewKey("k")
	listener := strings.Replace(consoleListener, "ANONYMOUS", "OAUTHBEARER\n    tokenIssuer: corp\n    managers: corp:ann, corp:bob", 1)
	r := rig.Start(t, rig.Config{Extra: key.Section(t, "corp") + listener + "queue { name: jobs }\n"})
	url := fmt.Sprintf("http://127.0.0.1:%d/console/#queues?queue=jobs&view=publish", r.Port(t, "web"))
	logIn := func(c *console, user string) {
		c.fill("token", key.Token(user, time.Hour, nil))
		c.click("Log in")
		c.waitIn("header", "corp:"+user)
	}
	first := browse(t, url)
	logIn(first, "ann")
	ctx, cancel := chromedp.NewContext(first.ctx)
	defer cancel()
	second := &console{t: t, ctx: ctx}
	second.do(chromedp.Navigate(url))

	// Only the tab in front draws frames, which waitFor needs.
	for _, next := range []string{"ann", "bob"} {
		first.bringToFront()
		first.fill("body", "private")
		second.bringToFront()
		second.click("Log out")
		logIn(second, next)
		first.bringToFront()
		first.waitIn("header", "corp:"+next)
		first.waitValue("body", "")
		first.waitFor("no stored draft", `!JSON.stringify(sessionStorage).includes("private")`)
	}

	// No tab records this login, so only the router can tell the page.
	first.fill("body", "private")
	first.waitFor("a login", fmt.Sprintf(`(fetch("api/login", {method: "POST", body: JSON.stringify({token: %q})}), true)`, key.Token("ann", time.Hour, nil)))
	first.waitIn("header", "corp:ann")
	first.waitValue("body", "")
}
