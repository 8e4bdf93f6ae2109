package distance

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
)

// QUEUE 3.9: frames that need no credit delay other clients on a slow link only briefly, and none of them is lost or shortened.
func TestOutcomesAndAttachesTakeTheirTurn(t *testing.T) {
	t.Parallel()
	const count = 200
	long := LargeBody(14_000)
	for name, start := range map[string]func(*sites) (await func()){
		"outcomes": func(n *sites) func() {
			r := n.site.Connect(n.Simulation).Receiver("plain")
			r.Grant(count)
			s := n.centre.Connect(n.Simulation).Sender(Named, "plain")
			s.Conn.Patience = time.Minute
			var last *Delivery
			for range count {
				last = s.Send(Text("m"))
			}
			for i, d := range r.Receive(count) {
				d.Settle(amqp.AppendRejected(nil, &amqp.Error{Condition: "app:failed", Description: fmt.Sprint(i, long)}))
			}
			return func() {
				if got := last.ExpectOutcome(amqp.CodeRejected); len(got.Err.Description) < len(long) {
					n.Errorf("the last error has %d bytes", len(got.Err.Description))
				}
			}
		},
		"attaches": func(n *sites) func() {
			s := n.site.Connect(n.Simulation)
			s.Conn.Patience = time.Minute
			var last *Receiver
			for range count {
				last = s.RequestReceiver("q1", WithSelector("a = '"+long+"'"))
			}
			return func() { last.Await("the last answer", last.IsAnswered) }
		},
	} {
		for _, layout := range layouts {
			if name == "outcomes" && layout == "relayed" { // a router in transit cannot slow one client's outcomes
				continue
			}
			onLayout(t, name, layout, line{20 * time.Millisecond, 1600}, func(n *sites) {
				quiet := n.site.Connect(n.Simulation).Sender(Named, "q2")
				quiet.Put(Text("m"))
				await := start(n)
				for range 10 {
					began := time.Now()
					quiet.Put(Text("m"))
					if took := time.Since(began); took > 3*time.Second {
						n.Errorf("a quiet client has waited for %v", took)
					}
					time.Sleep(500 * time.Millisecond)
				}
				await()
			})
		}
	}
}

// RT F90. While a routed link waits, each flow from the other router gives the waiting messages a turn. Their bytes must not count as a
// pile of outcomes, for which they would get as many again.
func TestMessagesAreNotOwedTheirOwnBytes(t *testing.T) {
	t.Parallel()
	onLayout(t, "flood", "interior", line{80 * time.Millisecond, 128}, func(n *sites) {
		quiet := n.site.Connect(n.Simulation).Sender(Named, "q2")
		quiet.Conn.Patience = time.Hour
		quiet.Put(Text("m"))
		n.flood(n.site, n.centre, "bulk", 60_000, 4)
		n.flood(n.site, n.centre, "routed.1", 60_000, 4)
		n.flood(n.centre, n.site, "back", 10, 4)
		for range 20 {
			began := time.Now()
			if quiet.Put(Text("m")); time.Since(began) > 8*time.Second {
				n.Fatalf("a quiet client has waited for %v", time.Since(began))
			}
		}
	})
}
