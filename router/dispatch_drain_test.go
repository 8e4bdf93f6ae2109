package router

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/directory"
)

// IR 9.10.
func TestDrainEndsBesideDispatch(t *testing.T) {
	for i, side := range []string{"consumer", "sender"} {
		t.Run(side, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g, client, container := routed(t)
				c := []*peer{client, container}[i].c
				remote := *c.remote.Load()
				remote.dispatch = true
				c.remote.Store(&remote)

				near, far := routedReceiver(t, client, container, 0)
				near.l.Draining = true
				near.grant(3)
				for _, body := range []string{"a", "b"} {
					time.Sleep(drainQuiet * 3 / 4)
					far.send(body)
					g.run()
				}
				time.Sleep(3 * drainQuiet)
				far.send("late")
				g.run()
				if wantBodies(t, near, "a", "b"); near.l.CreditOut() != 0 {
					t.Error("the drain has no answer")
				}
				near.l.Draining = false
				near.grant(2)
				wantBodies(t, near, "a", "b", "late")
				if far.l.Credit() != 1 || slices.ContainsFunc(far.flows, func(f amqp.Flow) bool { return f.Drain }) {
					t.Errorf("the sender has %d credit after the flows %+v, want 1 and no drain", far.l.Credit(), far.flows)
				}

				near.l.Draining = true
				near.grant(10)
				var last *sent
				for range 11 { // the link is never quiet
					time.Sleep(drainQuiet * 3 / 4)
					last = far.send("steady")
					g.run()
				}
				time.Sleep(2 * drainQuiet)
				g.run()
				wantDispositions(t, []*sent{last}) // it waits for the next credit

				near.grant(20)
				time.Sleep(2 * drainQuiet)
				far.send("stale")
				if far.close(); near.detach == nil {
					t.Error("a waiting message has delayed the detach")
				}
			})
		})
	}
}

// 1.19 reports a peer's properties in its table of connections, and writes a key without a value for anything but a string or an integer
// other than 0. No client can then decode that table.
func TestDispatchCanReportOurProperties(t *testing.T) {
	g := newRig(t, nil)
	g.r.StartJoin(nil, true, time.Hour)
	g.r.DescribeBroker("b1", directory.Header{ID: "store"}, true)
	g.run()
	v, _ := g.r.openProperties(&ConnOptions{ID: 1, Role: RoleInterRouter, Cost: 2}).Value()
	if _, ok := v.(amqp.Map).Get(capLists); !ok {
		t.Fatalf("the properties %v lack %s", v, capLists)
	}
	for _, p := range v.(amqp.Map) {
		_, isText := p.Value.(string)
		if n, _ := p.Value.(int32); n == 0 && !isText {
			t.Errorf("the property %s is %#v", p.Key, p.Value)
		}
	}
}
