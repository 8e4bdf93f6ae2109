package router

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/amqp"
)

// returnWithNote settles a delivery with an outcome of about size bytes, and passes that to the router.
func (p *peer) returnWithNote(d *got, size int) {
	note := amqp.Map{{Key: amqp.Symbol("x-opt-note"), Value: fmt.Sprint(d.id, strings.Repeat("x", size))}}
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
		for i, d := range in.got {
			if i < count/2 {
				p.returnWithNote(d, 15000)
			} else {
				p.returnWithNote(d, 400) // not shortened
			}
		}
		if took := time.Since(start); took < stall || took > stall+time.Second || waiting > congestedOutput+2*congestionQuantum {
			t.Errorf("the client took %v, and %d bytes waited for the broker", took, waiting)
		}

		lc := broker.c.lock()
		lc.eng.Out = make([]byte, maxOutputBytes+1)
		if !lc.checkOutputLimit() {
			t.Error("the broker's connection is cut for its backlog")
		}
		lc.eng.Out = nil
		lc.chargeOutput()
		lc.unlock()
	})
}

// A peer that stops reading on purpose delays no router's reader, and its outcomes are shortened when they pile up.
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
			shared.returnWithNote(d, 15000)
		}
		if n := stalled.unwritten(); n > congestedOutput+1<<20 || time.Since(start) > 0 {
			t.Errorf("the edge router waited for %v, and %d bytes wait for the other peer", time.Since(start), n)
		}
	})
}

// One frame rejects deliveries that are not adjacent, so each needs a frame of its own.
func TestRangeDispositionIsNotAmplified(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count = 2000
		g := newRig(t, func(o *Options) { o.Log = silent{} })
		broker, p := embeddedBroker(g), g.peer(nil)
		in := p.receiver(p.ownQueue("q"), count)
		var last *sent
		for range count {
			last = broker.routerLinks[0].send("m")
			g.run()
		}
		dispose := func(first, last int, state amqp.Raw) {
			p.eng.Out = amqp.AppendFrame(p.eng.Out, 0, 0, &amqp.Disposition{
				Role: amqp.RoleReceiver, First: uint32(in.got[first].id), Last: amqp.Some(uint32(in.got[last].id)), Settled: true, State: state})
		}
		for i := 0; i < count; i += 2 {
			dispose(i, i, amqp.StateAccepted)
		}
		g.run()
		broker.w.fullAfter(0)
		dispose(0, count-1, rejection("example:bad", strings.Repeat("x", 15000)))
		p.pump()
		if n := broker.unwritten(); n > congestedOutput+1<<20 {
			t.Errorf("%d bytes wait for the broker", n)
		}
		broker.w.unblock()
		synctest.Wait()
		if g.run(); len(last.dispositions) != 1 || !strings.Contains(last.dispositions[0], "example:bad") {
			t.Errorf("the last delivery has the dispositions %.200q", last.dispositions)
		}
	})
}
