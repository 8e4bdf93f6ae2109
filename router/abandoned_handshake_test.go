package router

import (
	"slices"
	"testing"

	"qdrouter/amqp"
)

// openAndClose connects to a peer that sends an open and a close at once.
func openAndClose(g *rig, o ConnOptions, open *amqp.Open) {
	c := g.r.NewConn(o, newWire())
	c.Start()
	c.Begin()
	c.Input(amqp.AppendFrame(amqp.AppendFrame(nil, 0, 0, open), 0, 0, &amqp.Close{}))
	c.End()
	c.Done()
	g.r.ConnectorAttemptEnded(o.Host)
	g.run()
}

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

	openAndClose(g, o, &amqp.Open{})
	g.r.callCore(func(co *core) {
		if waits := co.join.gate.Load() != nil; !waits || !co.join.isolated {
			t.Errorf("clients wait: %t, and the router is isolated: %t; want both", waits, co.join.isolated)
		}
	})
}

// An edge router reports no uplink for a peer that stops during the handshake (RT E2b).
func TestAbandonedHandshakeIsNoUplink(t *testing.T) {
	product := amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("product"), Value: "other"}})
	for name, c := range map[string]struct {
		open amqp.Open
		want []string
	}{
		"empty open":      {amqp.Open{}, nil},
		"only an id":      {amqp.Open{ContainerID: "A"}, []string{RouterReached, RouterLost}},
		"only properties": {amqp.Open{Properties: product}, []string{RouterReached, RouterLost}},
	} {
		t.Run(name, func(t *testing.T) {
			g := newSite(t, 0).edge
			o := connOptions(g)
			o.Role, o.Incoming = RoleEdge, false
			openAndClose(g, o, &c.open)

			var got []string
			events, _ := g.r.Events()
			for _, e := range events {
				if e.What == RouterReached || e.What == RouterLost {
					got = append(got, e.What)
				}
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("the events about routers are %q, want %q", got, c.want)
			}
		})
	}
}
