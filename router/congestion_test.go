package router

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/amqp"
)

// returnWithNote settles a delivery with an outcome of 15 kB, and passes that to the router.
func (p *peer) returnWithNote(d *got) {
	note := amqp.Map{{Key: amqp.Symbol("x-opt-note"), Value: fmt.Sprint(d.id, strings.Repeat("x", 15000))}}
	state := amqp.AppendModified(nil, true, false, amqp.AppendValue(nil, note))
	p.eng.Out = amqp.AppendFrame(p.eng.Out, 0, 0, &amqp.Disposition{Role: amqp.RoleReceiver, First: uint32(d.id), Settled: true, State: state})
	p.pump()
}

// QUEUE 3.9: the client waits until the broker reads again.
func TestFloodNeverEndsTheBrokersConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count, stall = 600, time.Minute
		g := newRig(t, func(o *Options) { o.Log = silent{} })
		broker, p := embeddedBroker(g), g.peer(nil)
		in := p.receiver(p.ownQueue("q"), count)
		for range count {
			broker.routerLinks[0].send("m")
			g.run()
		}
		broker.w.fullAfter(0)
		var waiting int
		time.AfterFunc(stall, func() {
			waiting = broker.unwritten()
			broker.w.unblock()
		})
		start := time.Now()
		for _, d := range in.got {
			p.returnWithNote(d)
		}
		if took := time.Since(start); took < stall || took > stall+time.Second || waiting > congestedOutput+2*congestionQuantum {
			t.Errorf("the client took %v, and %d bytes waited for the broker", took, waiting)
		}

		s := broker.c.lock()
		s.eng.Out = make([]byte, maxOutputBytes+1)
		if !s.checkOutputLimit() {
			t.Error("the broker's connection is cut for its backlog")
		}
		s.eng.Out = nil
		s.chargeOutput()
		s.unlock()
	})
}

// A peer that stops reading on purpose delays no router's reader, and is cut when its outcomes pile up.
func TestUntrustedPeerStallsNoSharedReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count = 2400
		g := newRig(t, func(o *Options) { o.Mode, o.Log = Interior, silent{} })
		shared := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role = RoleEdge })
		stalled := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role, o.LinkCapacity = RoleRouteContainer, count })
		in, out := shared.receiver("q", count), stalled.sender("q")
		for range count {
			out.send("m")
			g.run()
		}
		stalled.w.fullAfter(0)
		start := time.Now()
		for _, d := range in.got {
			shared.returnWithNote(d)
		}
		if _, cut := stalled.w.take(); !cut || time.Since(start) > 0 {
			t.Errorf("the edge router waited for %v; the peer that does not read is cut: %v", time.Since(start), cut)
		}
	})
}
