package router

import (
	"testing"

	"qdrouter/amqp"
)

// A starting router that has loaded its state file makes clients wait for a neighbour. A peer that stops during the handshake is none.
func TestAbandonedHandshakeDoesNotEndTheJoinWait(t *testing.T) {
	g := newRig(t, longHelloMaxAge)
	o := connOptions(g)
	o.Role, o.Incoming = RoleInterRouter, false
	g.r.StartJoin([]string{o.Host}, false, 0)
	g.r.callCore(func(co *core) {
		co.join.remembers, co.join.ignorant = true, false
		co.join.update()
	})

	c := g.r.NewConn(o, newWire())
	c.Start()
	c.Begin()
	c.Input(amqp.AppendFrame(amqp.AppendFrame(nil, 0, 0, &amqp.Open{}), 0, 0, &amqp.Close{}))
	c.End()
	c.Done()
	g.r.ConnectorAttemptEnded(o.Host)
	g.run()
	g.r.callCore(func(co *core) {
		if waits := co.join.gate.Load() != nil; !waits || !co.join.isolated {
			t.Errorf("clients wait: %t, and the router is isolated: %t; want both", waits, co.join.isolated)
		}
	})
}
