package autolinks

import (
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/standin"
)

func TestWhyNamesTheOutageThatPausesAnAnonymousSender(t *testing.T) {
	t.Parallel()
	forWays(t, "", []way{ways[0], ways[2]}, func(n *network) {
		n.near.Settings = Attributes{"messageMemory": "32M"}
		b, l := n.startWith(standin.Settings{}, nil), n.sender(Anonymous)
		n.far.Connect(n).Receiver("plain").AcceptAll()
		b.Kill()
		rest()
		for Locked(l.Conn, l.Credit) > 0 {
			l.Send(Text(LargeBody(4000)), Presettled)
			time.Sleep(10 * time.Millisecond)
		}
		converge()
		n.ExpectReport(n.far, "plain", `^plain: The anonymous sender .* is paused .* the broker of jobs`, "not blocked")
		b.Start()
		converge()
		n.ExpectReport(n.far, "plain", "^plain: ", "paused")
	})
}

func TestRejectionNamesADispatchRouter(t *testing.T) {
	t.Parallel()
	forWays(t, "", []way{ways[0], ways[2], ways[4]}, func(n *network) {
		port := n.far.Listen(Attributes{"role": "inter-router"})
		b, l := n.startWith(standin.Settings{}, nil), n.sender(Anonymous)
		b.Kill()
		rest()
		waiting := send(l, 0, 1)[0]
		DialAs(n, port, "Old") // it offers no private links
		if got := waiting.Outcome().String(); !strings.Contains(got, "router of Qpid Dispatch") {
			n.Errorf("the outcome does not name the Dispatch router: %s", got)
		}
	})
}

// A router that abandons a handshake sends an empty open and a close. If that counted as a Dispatch router, all clients would share one link
// to the broker, which fetches messages that they never see (QUEUE 12.3).
func TestAbandonedHandshakeIsNoDispatchRouter(t *testing.T) {
	t.Parallel()
	forWays(t, "", []way{ways[0], ways[2]}, func(n *network) {
		port := n.far.Listen(Attributes{"role": "inter-router"})
		n.startWith(standin.Settings{}, nil)
		n.receiver().Grant(1)
		DialAs(n, port, "", AsUnknown).Close()
		rest()
		n.far.Agent(n).Await("router.config.autoLink", "X.in", Attributes{"privateLinks": 1})
	})
}
