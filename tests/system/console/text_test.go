package console

import (
	"fmt"
	"strings"
	"testing"

	"github.com/Azure/go-amqp"
	"github.com/chromedp/chromedp"

	"qdrouter/tests/internal/rig"
)

// Names that clients choose neither reorder the console's text nor push its columns off the screen.
func TestConsoleShowsClientTextSafely(t *testing.T) {
	t.Parallel()
	r := rig.Start(t, rig.Config{Extra: consoleListener})
	long := strings.Repeat("W", 300)
	for _, name := range []string{"abc\u202edef", long} {
		session, ctx := rig.Dial(t, r.URL(t), &amqp.ConnOptions{ContainerID: name})
		if _, err := session.NewReceiver(ctx, name, &amqp.ReceiverOptions{Name: name}); err != nil {
			t.Fatal(err)
		}
	}
	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", r.Port(t, "web")))
	if err := chromedp.Do(c.ctx, chromedp.EmulateViewport(1280, 800)); err != nil {
		t.Fatal(err)
	}
	for _, page := range []string{"clients", "addresses", "links"} {
		c.open(page)
		c.waitFor("the page "+page, fmt.Sprintf(`document.querySelector("[aria-current=page]")?.hash == "#%s"`, page))
		c.waitRow(`abc\u202edef`)
		c.waitRow(long)
		c.waitFor("no direction override in "+page, `!document.body.innerText.includes("\u202e")`)
		c.waitFor("all columns of "+page, `[...document.querySelectorAll("th")].every(e => e.getBoundingClientRect().right <= 1280)`)
	}
}
