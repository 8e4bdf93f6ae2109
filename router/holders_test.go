package router

import (
	"fmt"
	"runtime"
	"slices"
	"testing"
	"weak"

	"qdrouter/amqp"
)

// TestNothingHoldsAConnection: a closed connection can be garbage collected, however it interacted with connections that stay open.
func TestNothingHoldsAConnection(t *testing.T) {
	g := newRig(t, longHelloMaxAge)
	a, b := g.peer(nil), g.peer(nil)
	stays, relay := a.sender("q"), a.sender("")
	settled := b.receiver("q", 1000)
	for _, tt := range []struct {
		name string
		join func() *peer
	}{
		{"consumer", func() *peer {
			p := g.peer(nil)
			r := p.receiver("q", 100)
			stays.sendN(20)
			g.run()
			r.sendDisposition(0, len(r.got)/2, amqp.StateAccepted, true)
			return p
		}},
		{"sender", func() *peer {
			p := g.peer(nil)
			p.sender("q").sendN(20)
			return p
		}},
		{"sole consumer of an anonymous sender", func() *peer {
			p := g.peer(nil)
			p.receiver("only", 100)
			relay.transfer(&amqp.OutDelivery{}, addressed("only", "x"))
			return p
		}},
		{"router", func() *peer {
			p, fromA := g.routerPeer("A")
			caps := amqp.Raw(amqp.AppendSymbol(nil, capRouterData))
			p.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Capabilities: caps}, Target: &amqp.Target{Capabilities: caps}}).l.Grant(1000)
			g.run()
			g.r.callCore(func(co *core) { co.mapAddress("M0q", co.nodes["A"], 0) })
			stays.sendN(100)
			g.run()
			if got := len(p.ends[len(p.ends)-1].got); got == 0 {
				t.Error("the router got no message")
			}
			_ = fromA
			return p
		}},
	} {
		w := func() weak.Pointer[Conn] {
			p := tt.join()
			g.run()
			p.die()
			g.run()
			if n := len(settled.got); n > 0 {
				settled.sendDisposition(0, n-1, amqp.StateAccepted, true)
			}
			g.run()
			return weak.Make(p.c)
		}()
		g.peers = slices.DeleteFunc(g.peers, func(p *peer) bool { return p.done })
		eventually(t, fmt.Sprintf("the end of the %s's connection", tt.name), func() bool {
			runtime.GC()
			return w.Value() == nil
		})
	}
}
