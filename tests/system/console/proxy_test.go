package console

import (
	"bytes"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"qdrouter/internal/testkit/issuertest"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// A reverseProxy stands in front of a console, and can lose a request or its answer.
type reverseProxy struct {
	URL     string
	forward http.Handler

	mu      sync.Mutex
	marker  string           // a text in the path or body of that request; "" if there is none
	instead http.HandlerFunc // answers the browser
}

func newReverseProxy(t *testing.T, console string) *reverseProxy {
	forward := &httputil.ReverseProxy{ErrorLog: log.New(io.Discard, "", 0), Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: console})
		r.SetXForwarded()
		r.Out.Host = r.In.Host
	}}
	p := &reverseProxy{forward: forward}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		if instead := p.take(r.URL.Path + string(body)); instead != nil {
			instead(w, r)
			return
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	p.URL = server.URL
	return p
}

// loseAnswer is like loseRequest, but the console gets the request first.
func (p *reverseProxy) loseAnswer(marker string, instead http.HandlerFunc) {
	p.loseRequest(marker, func(w http.ResponseWriter, r *http.Request) {
		p.forward.ServeHTTP(httptest.NewRecorder(), r)
		instead(w, r)
	})
}

// loseRequest makes instead handle the next request that contains marker.
func (p *reverseProxy) loseRequest(marker string, instead http.HandlerFunc) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.marker, p.instead = marker, instead
}

func (p *reverseProxy) take(request string) http.HandlerFunc {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.marker == "" || !strings.Contains(request, p.marker) {
		return nil
	}
	p.marker = ""
	return p.instead
}

func closeConnection(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
func badGateway(w http.ResponseWriter, _ *http.Request)  { w.WriteHeader(http.StatusBadGateway) }
func neverAnswer(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

// The console works behind a reverse proxy, with a token login. WEB 5.3: an action that is cut off says that it may have happened, and
// does not run twice.
func TestConsoleBehindAReverseProxy(t *testing.T) {
	t.Parallel()
	key := issuertest.NewKey("k")
	listener := strings.Replace(consoleListener, "ANONYMOUS", "OAUTHBEARER\n    tokenIssuer: corp\n    managers: corp:ann, corp:bob", 1)
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{
		"A": key.Section(t, "corp") + listener, "B": "queue { name: jobs }\n"}})
	rig.SendAccepted(t, n.URL("B"), "jobs", 20)
	depth := int64(20)
	expectChange := func(by int64) {
		depth += by
		waitDepths(n, "B", map[string]int64{"broker/jobs": depth})
	}
	proxy := newReverseProxy(t, consoleOf(n, "A"))
	c := browse(t, proxy.URL)
	logIn := func(c *console, user string) {
		c.clickOn("[name=token]", "")
		c.paste(key.Token(user, time.Hour, nil))
		c.press(kb.Enter)
		c.waitIn("header", "corp:"+user)
	}
	logIn(c, "ann")

	c.run("a tap", "addresses?address=news", func(c *console) {
		go acceptAll(c.t, attachReceiver(n, "B", "reader", "news", 10))
		c.waitDrawn("", "A, A B, B")
		c.push("Start tap")
		c.waitIn(".tap", "Tapping at 2 of 2 routers")
		c.typeInto("body", "extra")
		c.push("Publish message")
		c.waitIn(".tap li", "accepted", "to reader@B")
		c.push("Stop tap")
		testnet.WaitUntil(c.t, "the end of the tap", func() bool { return len(n.Query("B", "tap", "name")) == 0 })
	})

	for name, instead := range map[string]http.HandlerFunc{"a purge whose connection closes": closeConnection, "a purge that the proxy answers": badGateway} {
		c.run(name, "queues?queue=jobs&view=messages", func(c *console) {
			c.waitCount(".message", int(depth))
			proxy.loseAnswer("PURGE", instead)
			c.push("Purge…")
			c.typeInto("count", "3", kb.Enter)
			c.waitIn("dialog [role=alert]", "may have happened")
			c.waitIn("dialog button:disabled", "Purge messages")
			expectChange(-3)
			c.checkFits()
			c.clickOn("dialog button", "Close")
			c.waitIn(".unanswered", "may have happened", "Permanently delete messages from queue jobs")
			c.waitCount(".message", int(depth))
			c.push("Purge…")
			c.waitValue("count", "3")
			c.push("Purge messages")
			c.waitText("Purged 3 messages.")
			expectChange(-3)
			c.waitCount(".message", int(depth))
			c.push("Dismiss")
			c.waitCount(".unanswered", 0)
		})
	}

	c.run("a reload during a publish", "queues?queue=jobs&view=publish", func(c *console) {
		proxy.loseAnswer("api/send", neverAnswer)
		c.typeInto("body", "only once")
		c.push("Publish message")
		expectChange(1)
		c.reload()
		c.waitIn(".unanswered", "may have happened", "Publish a message to jobs")
		c.waitValue("body", "only once")
		c.checkFits()
	})

	c.run("a logout", "queues?queue=jobs&view=publish", func(c *console) {
		c.typeInto("body", "private")
		proxy.loseRequest("api/logout", badGateway)
		c.push("Log out")
		c.waitIn("[role=alert]", "The logout has failed")
		c.push("Log out")
		logIn(c, "bob")
		c.waitValue("body", "")
	})

	c.run("a frozen router", "queues?queue=jobs&view=publish", func(c *console) {
		c.typeInto("body", "in the cold")

		// B freezes when both requests are on their way, because the page offers no action once it has noticed.
		held, frozen := make(chan struct{}, 2), make(chan struct{})
		hold := func(w http.ResponseWriter, r *http.Request) {
			held <- struct{}{}
			select {
			case <-frozen:
				proxy.forward.ServeHTTP(w, r)
			case <-c.t.Context().Done():
			}
		}
		waitHeld := func(requests int) {
			testnet.WaitUntil(c.t, "a request at the proxy", func() bool { return len(held) == requests })
		}
		proxy.loseRequest("api/send", hold)
		c.push("Publish message")
		waitHeld(1)
		proxy.loseRequest("PURGE", hold)
		c.push("Purge…")
		c.typeInto("count", "2", kb.Enter)
		waitHeld(2)
		n.Nodes["B"].Proc.Pause(c.t)
		defer n.Nodes["B"].Proc.Resume(c.t)
		close(frozen)

		c.waitText("Router B is unreachable")
		c.waitIn("dialog [role=alert]", "may have happened")
		c.waitValue("count", "2")
		// The message leaves only if its link gets credit although B is frozen.
		c.waitIn(".publish [role=status]")
		status := evaluate[string](c, `document.querySelector(".publish [role=status]").innerText`)
		if !strings.Contains(status, "may have") && !strings.Contains(status, "was not sent") {
			c.t.Errorf("the publish says %q, want that it may have happened or was not sent", status)
		}
		c.waitValue("body", "in the cold")
	})
}
