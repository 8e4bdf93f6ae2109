package router

import (
	"testing"

	"qdrouter/amqp"
)

// QUEUE 12.5: a message that reaches a relay between the end of its private link and its own detach is sent again.
func TestRelayLeavesALateMessageToTheClientsRouter(t *testing.T) {
	s := newSite(t, 1, AddressConfig{Prefix: "q", Distribution: Balanced, EgressPhase: 1})
	g := s.interiors[0]
	broker := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role = RoleRouteContainer })
	broker.onAttach = func(e *end) {
		e.l.Attach(&amqp.Attach{Source: e.answer.Source, Target: e.answer.Target})
		e.l.Grant(10)
	}
	var hold *AddressHold
	g.r.InCore(func(k *Core) {
		hold = k.HoldAddress("q", 0, false)
		q := k.AddExternalQueue(hold, ExternalOptions{Mode: "queue", Attach: amqp.Attach{Role: amqp.RoleSender, Source: &amqp.Source{}, Target: target("q")}})
		q.Open(broker.c, func(bool) {}).shared = &Link{link: &link{}} // the shard is online once it has had one
		q.review()
	})
	defer g.r.InCore(func(*Core) { hold.Release() })
	s.connect(0)
	sender := s.edge.peer(nil).sender("q")
	g.run()

	late := sender.send("late")
	sender.p.pump()
	s.edge.awaitCore()
	s.edge.awaitFlushers() // the message is now between the routers
	var relay *queueBinding
	g.r.callCore(func(co *core) { // the first steps of abandon
		for relay = range co.queueBindings.byName["q"] {
			bl := relay.links[0]
			bl.stopNewDeliveries()
			bl.detach()
		}
	})
	if relay == nil {
		t.Fatal("the sender has no relay")
	}
	g.run()
	wantDispositions(t, []*sent{late}) // none

	g.r.callCore(func(*core) { relay.linkFailed(errLinkLost) })
	eventually(t, "the message is on the next private link", func() bool {
		g.run()
		return len(broker.routerLinks) == 2 && len(broker.routerLinks[1].bodies()) == 1
	})
}
