package router

import (
	"slices"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/incident"
)

// exchangeFrames opens a connection whose peer sends the frames at once, and then disconnects. It returns the error that has ended the
// connection.
func exchangeFrames(g *rig, o ConnOptions, frames ...amqp.Performative) *amqp.Error {
	c := g.r.NewConn(o, newWire())
	if !o.Incoming {
		c.Start()
	}
	var input []byte
	for _, f := range frames {
		input = amqp.AppendFrame(input, 0, 0, f)
	}
	c.Begin()
	c.Input(input)
	c.End()
	g.run()
	c.Done()
	g.r.ConnectorAttemptEnded(o.Host)
	g.run()
	return c.Error()
}

// A starting router that has loaded its state file makes clients wait for a neighbour. A peer that abandons the handshake is not a neighbour.
func TestAbandonedHandshakeDoesNotEndTheJoinWait(t *testing.T) {
	g := newRig(t, longHelloMaxAge)
	o := connOptions(g)
	o.Role, o.Incoming = RoleInterRouter, false
	g.r.StartJoin([]string{o.Host}, false, 0)
	g.r.callCore(func(co *core) {
		co.join.remembers, co.join.ignorant = true, false
		co.join.update()
	})

	exchangeFrames(g, o, &amqp.Open{}, &amqp.Close{})
	g.r.callCore(func(co *core) {
		if waits := co.join.gate.Load() != nil; !waits || !co.join.isolated {
			t.Errorf("clients wait: %t, and the router is isolated: %t; want both", waits, co.join.isolated)
		}
	})
}

// A peer that sends an empty open is never reported as a router, and only a connector closes the connection to it (RT E2b).
func TestEmptyOpen(t *testing.T) {
	product := amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("product"), Value: "other"}})
	reachedAndLost := []string{incident.RouterReached, incident.RouterLost}
	for name, c := range map[string]struct {
		mode     Mode
		role     Role
		incoming bool
		open     amqp.Open
		closes   bool // a close follows the open
		events   []string
		err      *amqp.Error
	}{
		"uplink is abandoned":           {mode: Edge, role: RoleEdge, closes: true, err: errEmptyOpen},
		"uplink stays":                  {mode: Edge, role: RoleEdge, err: errEmptyOpen},
		"uplink has only an id":         {mode: Edge, role: RoleEdge, open: amqp.Open{ContainerID: "A"}, events: reachedAndLost},
		"uplink has only properties":    {mode: Edge, role: RoleEdge, open: amqp.Open{Properties: product}, events: reachedAndLost},
		"interior router stays":         {mode: Interior, role: RoleInterRouter, err: errEmptyOpen},
		"broker stays":                  {mode: Interior, role: RoleRouteContainer},
		"peer of a listener":            {mode: Interior, role: RoleEdge, incoming: true},
		"peer of a listener with an id": {mode: Interior, role: RoleEdge, incoming: true, open: amqp.Open{ContainerID: "E"}, events: []string{incident.RouterLost}},
	} {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, func(o *Options) { o.Mode = c.mode })
			o := connOptions(g)
			o.Role, o.Incoming = c.role, c.incoming
			frames := []amqp.Performative{&c.open}
			if c.closes {
				frames = append(frames, &amqp.Close{})
			}
			if err := exchangeFrames(g, o, frames...); err != c.err {
				t.Errorf("the connection has ended with the error %v, want %v", err, c.err)
			}

			var got []string
			events, _ := g.r.Events()
			for _, e := range events {
				if slices.Contains(reachedAndLost, e.What) {
					got = append(got, e.What)
				}
			}
			if !slices.Equal(got, c.events) {
				t.Errorf("the events about routers are %q, want %q", got, c.events)
			}
		})
	}
}

// A peer of an edge listener can send records after an empty open. They must end with its connection.
func TestRecordsAfterAnEmptyOpenAreWithdrawn(t *testing.T) {
	g := newRig(t, func(o *Options) { o.Mode = Interior })
	p := g.peer(func(o *ConnOptions, c *amqp.ConnConfig) { o.Role, c.ContainerID = RoleEdge, "" })
	record := queuelink.Record{Kind: queuelink.NeedsWaypoint, Name: "q"}
	report := &amqp.Message{Properties: &amqp.Properties{}, ApplicationProperties: amqp.Map{{Key: "opcode", Value: uint32(directoryOpcode)}},
		BodyKind: amqp.BodyValue, Body: amqp.List{amqp.List{record.String()}, amqp.List{}}}
	p.sender(edgeLookup).transfer(&amqp.OutDelivery{}, report.Append(nil))
	hasRecord := func() (has bool) {
		g.run()
		g.r.callCore(func(co *core) { has = co.catalog.NeedsWaypoint("q") })
		return has
	}
	if !hasRecord() {
		t.Fatal("the router has ignored the record")
	}
	p.die()
	if hasRecord() {
		t.Error("the record has outlasted the connection")
	}
}
