package linkroute

import (
	"fmt"
	"testing"

	"qdrouter/amqp"
	"qdrouter/router"
)

// A site is a router with two brokers. The first has the coordinator, the link routes "q" and the waypoint "jobs". The second has "q2" and
// "jobs2". The link route "down" and the waypoint "stopped" have no broker.
type site struct {
	*rig
	routes         *LinkRoutes
	broker, second *peer
}

// runSite runs a subtest. accept answers the attaches at the first broker, which names a product.
func runSite(t *testing.T, name, product string, accept func(*link), test func(s *site)) {
	var addresses []router.AddressConfig
	for _, prefix := range []string{"jobs", "jobs2", "stopped"} {
		addresses = append(addresses, router.AddressConfig{Prefix: prefix, Distribution: router.Balanced, EgressPhase: 1, Priority: -1})
	}
	addresses = append(addresses, router.AddressConfig{Prefix: "all", Distribution: router.Multicast, Priority: -1},
		router.AddressConfig{Prefix: "q.strict", Distribution: router.Unavailable, Priority: -1})
	t.Run(name, func(t *testing.T) {
		bubble(t, func(g *rig) {
			s, autoLinks := &site{rig: g, routes: NewLinkRoutes(g.r, true)}, NewAutoLinks(g.r)
			s.broker = g.peer(router.ConnOptions{Role: router.RoleRouteContainer, Name: "b"}, "B", accept, amqp.MapEntry{Key: amqp.Symbol("product"), Value: product})
			s.second = g.container("b2", "B2", take)
			for prefix, connection := range map[string]string{"q": "b", coordinator: "b", subscription: "b", "q2": "b2", "down": "none"} {
				for _, direction := range []string{"in", "out"} {
					g.addRoute(s.routes, LinkRoute{Prefix: prefix, Direction: direction, Connection: connection})
				}
			}
			for address, connection := range map[string]string{"jobs": "b", "jobs2": "b2"} {
				if _, err := autoLinks.Add(AutoLink{Address: address, Direction: "out", Connection: connection}); err != nil {
					t.Fatal(err)
				}
			}
			g.run()
			test(s)
			if err := g.r.CheckInvariants(); err != nil {
				t.Error(err)
			}
		}, addresses...)
	})
}

// expect compares the printed form of a value.
func (s *site) expect(what string, got any, want string) {
	s.t.Helper()
	if text := fmt.Sprint(got); text != want {
		s.t.Errorf("%s: got %.200s, want %.200s", what, text, want)
	}
}

// sender attaches a new client's sender, which is anonymous if the address is "".
func (p *peer) sender(address string) *link {
	return p.attach(amqp.RoleSender, address, 0, func(a *amqp.Attach) { a.Target.Address.Set = address != "" })
}

func messageTo(address, body string) []byte {
	return append((&amqp.Properties{To: amqp.Some(address)}).Append(nil), dataSection(body)...)
}

func (p *peer) lastLink() *link { return p.links[len(p.links)-1] }

// received returns the bodies that all links have got.
func (p *peer) received() (all []string) {
	for _, k := range p.links {
		all = append(all, k.bodies...)
	}
	return all
}

// failure returns the condition of the router's detach, or "".
func (k *link) failure() amqp.Symbol {
	if k.detach == nil || k.detach.Error == nil {
		return ""
	}
	return k.detach.Error.Condition
}

func takeUpTo(size uint64) func(*link) {
	return func(k *link) {
		k.attach.MaxMessageSize = amqp.Some(size)
		take(k)
	}
}

func takeWithoutCredit(k *link) { k.l.Attach(k.attach.Clone()) }
