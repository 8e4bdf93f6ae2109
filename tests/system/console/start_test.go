package console

import (
	"fmt"
	"testing"

	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"qdrouter/tests/internal/rig"
)

// instantSession makes the answer to the page's first request arrive before the first frame is drawn.
const instantSession = `(slow => window.fetch = async url => {
	window.fetch = slow;
	const request = new XMLHttpRequest();
	request.open("GET", url, false);
	request.send();
	return {ok: true, headers: new Headers({"Content-Type": "application/json"}), json: async () => JSON.parse(request.responseText)};
})(fetch)`

func TestConsoleStartsIfTheRouterAnswersBeforeTheFirstFrame(t *testing.T) {
	t.Parallel()
	r := rig.Start(t, rig.Config{Extra: consoleListener})
	c := browse(t, "about:blank")
	if _, err := chromedp.Call(c.ctx, page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{Source: instantSession}); err != nil {
		t.Fatal(err)
	}
	if err := chromedp.Do(c.ctx, chromedp.Navigate(fmt.Sprintf("http://127.0.0.1:%d/", r.Port(t, "web")))); err != nil {
		t.Fatal(err)
	}
	c.waitFor("the console", `document.querySelector("header")`)
}
