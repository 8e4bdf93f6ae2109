package linkroute

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/router"
)

// RT L37: a link that was bound to an ordinary address before the link route was known, and has no counterpart, is asked to
// reattach. Links that are in use stay.
func TestStrays(t *testing.T) {
	bubble(t, func(g *rig) {
		s := NewLinkRoutes(g.r, true)
		for _, d := range []string{"in", "out"} {
			g.addRoute(s, LinkRoute{Prefix: "other", Direction: d, Connection: "broker"})
		}
		pass := func() {
			time.Sleep(2 * time.Second)
			g.run()
		}
		c := g.client()
		sender, receiver := c.attach(amqp.RoleSender, "db/x", 0), c.attach(amqp.RoleReceiver, "db/y", 10)
		consumer, busy := c.attach(amqp.RoleReceiver, "db/z", 10), c.attach(amqp.RoleSender, "db/z", 0)
		elsewhere := c.attach(amqp.RoleSender, "plain", 0)
		broker := g.container("broker", "A", take)
		pass()
		for i, k := range c.links {
			if k.detach != nil {
				t.Fatalf("link %d is detached for a link route to other addresses: %q", i, k.condition())
			}
		}
		for _, d := range []string{"in", "out"} {
			g.addRoute(s, LinkRoute{Prefix: "db", Direction: d, Connection: "broker"})
		}
		pass()
		for i, k := range []*link{sender, receiver} {
			if k.condition() != amqp.ErrCondDetachForced {
				t.Errorf("link %d has no counterpart and got the detach %+v, want detach-forced", i, k.detach)
			}
		}
		if busy.detach != nil || consumer.detach != nil || elsewhere.detach != nil {
			t.Errorf("links in use, or to another address, are detached: %v, %v, %v", busy.detach, consumer.detach, elsewhere.detach)
		}
		if again := c.attach(amqp.RoleSender, "db/x", 0); again.l.Credit() != 100 || len(broker.links) != 1 {
			t.Errorf("attached again: credit %d, the broker has %d links", again.l.Credit(), len(broker.links))
		}
		consumer.l.Detach(true, nil) // its sender now has no consumer
		g.run()
		pass()
		if busy.condition() != amqp.ErrCondDetachForced {
			t.Errorf("the sender whose consumer left got the detach %+v, want detach-forced", busy.detach)
		}
	})
}

// RT L37: a route serves an address if a local container or a reachable router serves it, however many routes there are.
func TestServes(t *testing.T) {
	bubble(t, func(g *rig) {
		s := routing{NewLinkRoutes(g.r, true)}
		reach := map[string]bool{}
		serves := func(sends bool, address string) string {
			_, now := s.Serves(sends, address, func(id string) bool { return reach[id] })
			return fmt.Sprint(now)
		}
		g.r.InCore(func(*router.Core) {
			s.Learned("Cdb", "B", 1, true)
			if got := serves(true, "db/x"); got != "false" {
				t.Errorf("served by an unreachable router: %s, want false", got)
			}
			reach["B"] = true
			if got := serves(true, "db/x") + serves(false, "db/x") + serves(true, "dbx"); got != "truefalsefalse" {
				t.Errorf("served for a sender, a receiver and another address: %s, want true, false, false", got)
			}
			s.Learned("Cdb", "B", 1, false)
			if got := serves(true, "db/x"); got != "false" {
				t.Errorf("served after the last route was removed: %s, want false", got)
			}
		})
	})
}
