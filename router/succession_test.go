package router

import (
	"strings"
	"testing"

	"qdrouter/amqp"
)

// EDGE 7.2: the attaches of a connection that waits for its id are charged, and end with their links.
func TestHeldAttachesAreChargedAndDropped(t *testing.T) {
	g := newSite(t, 1).interiors[0]
	claim := func(ticket string) *peer {
		p := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role = RoleEdge })
		p.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("shop"), Capabilities: amqp.AppendSymbol(nil, capDownlink)},
			Properties: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("qd.succession"), Value: amqp.List{ticket}}})})
		g.run()
		return p
	}
	claim("AAAAAAAAAAAAAAAA")
	p := claim("BBBBBBBBBBBBBBBA")
	const links, size = 20, 10000
	attach := func() *end {
		e := p.attach(amqp.RoleSender, amqp.Attach{Target: &amqp.Target{Address: amqp.Some("a")},
			Properties: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("x"), Value: strings.Repeat("x", size)}})})
		g.run()
		return e
	}
	var ends []*end
	for range links {
		ends = append(ends, attach())
	}
	if used := p.c.linkAccount.Used.Load(); used < (links-1)*size { // an attach is charged with the next one
		t.Errorf("%d held attaches of %d bytes are charged with %d", links, size, used)
	}
	for _, e := range ends {
		e.close()
	}
	g.run()
	attach()
	var held int
	g.inCore(func(*Core) { held = len(p.c.succession.held) })
	if used := p.c.linkAccount.Used.Load(); held != 2 || used > 3*size {
		t.Errorf("two links are left, but %d attaches are held and %d bytes charged", held, used)
	}
}
