package router

import (
	"fmt"
	"runtime"
	"testing"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/testkit/testsize"
)

// With ten times as many objects, one operation may cost a little more, but not ten times as much. The test counts allocated bytes:
// they are the same on any machine, and code that copies or lists all objects has to allocate.
func TestCostDoesNotGrowWithScale(t *testing.T) {
	testsize.Heavy(t)
	exchange := func(g *rig) {
		if _, err := g.r.AddExchange(Exchange{Name: "x", Address: "x", Method: address.MatchAMQP}); err != nil {
			t.Fatal(err)
		}
	}
	bind := func(g *rig, i int) uint64 {
		b, err := g.r.AddBinding(Binding{Name: fmt.Sprint(i), Exchange: "x", Key: fmt.Sprint("a.", i), NextHop: "q"})
		if err != nil {
			t.Fatal(err)
		}
		return b.ID
	}
	configure := func(g *rig, i int) uint64 {
		c, err := g.r.AddAddressConfig(AddressConfig{Name: fmt.Sprint(i), Prefix: fmt.Sprint("p", i), Priority: -1})
		if err != nil {
			t.Fatal(err)
		}
		return c.ID
	}
	tests := []struct {
		name string
		// make creates n objects and returns the operation to measure.
		make func(g *rig, n int) func(i int)
	}{
		{"a consumer attaches and detaches", func(g *rig, n int) func(int) {
			p, other := g.peer(nil), g.peer(nil)
			for range n {
				p.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("q")}, Target: &amqp.Target{}})
			}
			g.run()
			return func(int) { other.receiver("q", 0).close() }
		}},
		{"a sender settles a queued delivery", func(g *rig, n int) func(int) {
			g.peer(nil).receiver("q", 0)
			p := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 1 << 30 })
			s := p.sender("q")
			s.sendN(n)
			g.run()
			return func(int) { s.send("").sendDisposition(p, amqp.StateAccepted, true) }
		}},
		{"a binding is created and deleted", func(g *rig, n int) func(int) {
			exchange(g)
			for i := range n {
				bind(g, i)
			}
			return func(i int) { _ = g.r.DeleteBinding(bind(g, n+i)) }
		}},
		{"an address configuration is created and deleted", func(g *rig, n int) func(int) {
			for i := range n {
				configure(g, i)
			}
			return func(i int) { _ = g.r.DeleteAddressConfig(configure(g, n+i)) }
		}},
		{"one entity of each type is read", func(g *rig, n int) func(int) {
			exchange(g)
			p := g.peer(nil)
			var binding, configured uint64
			for i := range n {
				p.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some(fmt.Sprint("q", i))}, Target: &amqp.Target{}})
				binding, configured = bind(g, i), configure(g, i)
			}
			g.run()
			link := g.r.Links()[n/2]
			return func(int) {
				if len(g.r.Links(link.ID)) != 1 || len(g.r.Addresses(link.OwningAddr)) != 1 || len(g.r.Connections(link.ConnectionID)) != 1 ||
					len(g.r.Bindings(binding)) != 1 || len(g.r.AddressConfigs(configured)) != 1 {
					t.Fatal("an entity was not found")
				}
			}
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			cost := func(n int) uint64 {
				g := newRig(t, nil)
				do := tt.make(g, n)
				const times = 100
				var before, after runtime.MemStats
				do(0) // warm up one-time allocations
				runtime.ReadMemStats(&before)
				for i := range times {
					do(i + 1)
				}
				runtime.ReadMemStats(&after)
				return (after.TotalAlloc - before.TotalAlloc) / times
			}
			if few, many := cost(300), cost(3000); many > 3*few+1000 {
				t.Errorf("the operation allocates %d bytes with 300 objects and %d with 3000; want at most about three times as much", few, many)
			}
		})
	}
}

// A peer that keeps changing the state of many deliveries without settling them is allowed a few updates for each. Then its session
// is ended.
func TestUnsettledDispositionsAreLimited(t *testing.T) {
	for _, role := range []amqp.Role{amqp.RoleReceiver, amqp.RoleSender} {
		t.Run(fmt.Sprint(role), func(t *testing.T) {
			g := newRig(t, nil)
			b := g.peer(nil)
			r := b.receiver("q", 1000)
			a := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 1000 })
			list := a.sender("q").sendN(500)
			g.run()
			p, first := b, r.got[0].id
			if role == amqp.RoleSender {
				p, first = a, list[0].id
			}
			words := 0
			say := func(n int) {
				words++
				p.s.Dispose(role, first, first+amqp.Serial(n-1), false, amqp.AppendReceived(nil, amqp.Received{SectionNumber: uint32(words)}))
				g.run()
			}
			for range 1000 {
				say(uncountedUpdates)
			}
			for range updatesPerDelivery {
				say(500)
			}
			if p.ended != 0 {
				t.Fatal("the session ended too soon")
			}
			say(500)
			if p.ended != 1 || p.endError == nil || p.endError.Condition != amqp.ErrCondResourceLimitExceeded {
				t.Errorf("%d sessions ended, %v", p.ended, p.endError)
			}
		})
	}
}
