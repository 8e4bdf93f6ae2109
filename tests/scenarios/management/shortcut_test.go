package management

import (
	"slices"
	"sync"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// RT F52: a link that closes a ring of five routers halves the radius. Requests, replies and presettled messages to a closest address
// that are in flight on the old path of four hops still arrive.
func TestNewLinkLosesNothingOnTheLongerPath(t *testing.T) {
	t.Parallel()
	Simulate(t, 20*time.Millisecond, func(t *Simulation) {
		closest := Section("address", Attributes{"prefix": "plain", "distribution": "closest"})
		ring := []*Router{Interior(t, "A", closest, QueueSection("orders"))}
		for _, id := range []string{"B", "C", "D", "E"} {
			ring = append(ring, Interior(t, id, closest).Join(ring[len(ring)-1]))
		}
		host, access := ring[0], ring[4]
		access.Join(host)
		closeRing := t.Network.Block(simnet.Between(host.ID, access.ID))
		Start(ring...)
		access.AwaitOnline(host)
		in, out := host.Connect(t).Receiver("plain"), access.Connect(t).Sender(Named, "plain")
		in.AcceptAll()
		time.Sleep(5 * time.Second) // until the routers in between know the address too

		const count, interval = 100, 20 * time.Millisecond
		var requests sync.WaitGroup
		for i, m := range Numbered(count) {
			if i == count/5 {
				closeRing()
			}
			out.Send(m, Presettled)
			requests.Go(func() {
				manager := access.Agent(t)
				manager.Requests.Conn.Patience = 2 * time.Minute
				if _, err := manager.Call("PURGE", "queue", "orders", nil); err != nil {
					t.Errorf("request %d: %v", i, err)
				}
			})
			time.Sleep(interval)
		}
		access.AwaitLog("'A': 1") // the cost over the new link
		requests.Wait()
		got := Bodies(in.Unread())
		if lost := slices.DeleteFunc(Numbers(0, count), func(body string) bool { return slices.Contains(got, body) }); len(lost) > 0 {
			t.Errorf("the presettled messages %v are lost", lost)
		}
	})
}
