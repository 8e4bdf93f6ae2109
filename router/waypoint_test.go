package router

import (
	"strings"
	"testing"

	"qdrouter/amqp"
)

// RT A24.
func TestWaypointRefusesWhatItWouldIgnore(t *testing.T) {
	selecting := func(text string) amqp.Source {
		filter := amqp.Described{Descriptor: amqp.Symbol("apache.org:selector-filter:string"), Value: text}
		return amqp.Source{Filter: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("jms-selector"), Value: filter}})}
	}
	copying := amqp.Source{DistributionMode: "copy"}
	for _, tt := range []struct {
		name, address               string
		source                      amqp.Source
		isolated, autoLink, message bool
		refused                     string
	}{
		{name: "consumer", address: "way"},
		{name: "selector", address: "way", source: selecting("k = 1"), refused: "a selector"},
		{name: "blank selector", address: "way", source: selecting(" ")},
		{name: "browser", address: "way", source: copying, refused: "browsing"},
		{name: "JMS subscriber", address: "way", source: amqp.Source{DistributionMode: "copy", Capabilities: amqp.AppendSymbol(nil, "topic")}, refused: "a subscriber"},
		{name: "durable receiver", address: "way", source: amqp.Source{Durable: amqp.Some[uint32](2), ExpiryPolicy: "never"}},
		{name: "durable browser", address: "way", source: amqp.Source{DistributionMode: "copy", Durable: amqp.Some[uint32](2), ExpiryPolicy: "never"}, refused: "browsing"},
		{name: "multicast subscriber", address: "news", source: copying},
		{name: "multicast selector", address: "news", source: selecting("k = 1"), refused: "a selector"},
		{name: "selector at an ordinary address", address: "plain", source: selecting("k = 1"), refused: "a selector"},
		{name: "browser at an ordinary address", address: "other", source: copying, refused: "browsing"},
		{name: "before the first neighbour", address: "way", source: copying, isolated: true},
		{name: "before the first neighbour, then a message", address: "way", source: copying, isolated: true, message: true, refused: "browsing"},
		{name: "before the first neighbour, with an autolink", address: "way", source: copying, isolated: true, autoLink: true, refused: "browsing"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			g := newRig(t, func(o *Options) {
				if tt.isolated {
					o.Mode = Edge
				}
			}, AddressConfig{Prefix: "way", Distribution: Balanced, EgressPhase: 1},
				AddressConfig{Prefix: "news", Distribution: Multicast, EgressPhase: 1}, AddressConfig{Prefix: "plain", Distribution: Balanced})
			if tt.autoLink {
				var hold *AddressHold
				g.r.InCore(func(k *Core) { hold = k.HoldAddress(tt.address, 1, false) })
				defer g.r.InCore(func(*Core) { hold.Release() })
			}
			tt.source.Address = amqp.Some(tt.address)
			e := g.peer(nil).attach(amqp.RoleReceiver, amqp.Attach{Source: &tt.source, Target: &amqp.Target{}})
			g.run()
			if tt.message {
				e.grant(1)
				broker := g.peer(nil).attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{},
					Target: &amqp.Target{Address: tt.source.Address, Capabilities: amqp.AppendSymbol(nil, "qd.waypoint")}})
				g.run()
				m := broker.send("m")
				g.run()
				wantDispositions(t, []*sent{m}, "released settled")
			}
			got := ""
			if e.detach != nil {
				got = e.detach.Error.Description
			}
			if (got == "") != (tt.refused == "") || !strings.Contains(got, tt.refused) {
				t.Errorf("refused %q, want %q", got, tt.refused)
			}
		})
	}
}
