package access

import (
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 3.19.
func TestDeadLetterQueueNeedsTheRightToItsSource(t *testing.T) {
	t.Parallel()
	const declared, ofClient = "events.eu.$dead/billing", "events.eu.$dead/app/d"
	for _, c := range []struct {
		dead, rights string
		opens        bool
	}{
		{"orders.dead", `"sourcePattern": "*.dead"`, false},
		{"orders.dead", `"sources": "orders.*"`, false},
		{"orders.dead", `"sources": "orders"`, false},
		{"orders.dead", `"sources": "orders*"`, true},
		{"orders.dead", `"sources": "orders.dead"`, true},
		{declared, `"sources": "events.*"`, false},
		{declared, `"sources": "events.*, events.eu::billing"`, true},
		{ofClient, `"sources": "events.eu.*"`, false},
		{ofClient, `"sources": "events.*", "clientIds": "other"`, false},
		{ofClient, `"sources": "events.*", "clientIds": "app"`, true},
	} {
		ForBothRoles(t, c.dead+" "+c.rights, func(t *Simulation, role string) {
			r := Standalone(t, VhostPolicy, QueueSection("orders"), EventsTemplate, billingSection)
			port := r.Group("readers", role, c.rights)
			Start(r)
			s := DialAs(t, r.Clients, "app").Session()
			consumers := []*Receiver{s.Receiver("orders"), s.Receiver(billing), s.Receiver("events.eu", DurableSubscriber("d"))}
			consumers[2].ExpectAttached()
			r.Publish("orders", "m")
			r.Publish("events.eu", "m")
			for _, l := range consumers {
				l.Fetch("m").Settle(StateRejected)
			}
			time.Sleep(time.Second)
			if l := Dial(t, port).Session().Receiver(c.dead); c.opens {
				l.ExpectOnly("m")
			} else {
				l.ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, "disallowed")
			}
		})
	}
}

func TestReceiverThatPrecedesADeadLetterQueueGetsNothing(t *testing.T) {
	t.Parallel()
	for name, template := range map[string]string{"plain address": "", "template": Section("queueTemplate", Attributes{"prefix": "orders"})} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, VhostPolicy, QueueSection("orders"), template)
			port := r.Group("readers", "normal", `"sources": "orders.*"`)
			Start(r)
			l := Dial(t, port).Session().Receiver("orders.dead")
			if template != "" {
				l.ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, "disallowed")
				return
			}
			l.ExpectAttached()
			l.Grant(1)
			r.Publish("orders", "m")
			r.Connect(t).Receiver("orders").Fetch("m").Settle(StateRejected)
			l.ExpectDetach(amqp.ErrCondUnauthorizedAccess)
			if got := l.Unread(); len(got) > 0 {
				t.Errorf("the receiver has got %q", Bodies(got))
			}
			r.ExpectQueued("orders.dead", "m")
		})
	}
}

func TestEdgeRouterHostsTheDeadLetterQueueOfItsQueue(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, site := Interior(t, "H", VhostPolicy), Edge(t, "E", QueueSection("orders"))
		site.ConnectTo(hub.Group("site", "edge", `"targets": "_$qd.*, orders", "managementScope": "none", "sources": "_$qd.*, E, orders"`))
		Start(hub, site)
		hub.AwaitOnline(site)
		hub.Publish("orders", "m")
		hub.Connect(t).Receiver("orders").Fetch("m").Settle(StateRejected)
		time.Sleep(3 * time.Second)
		hub.ExpectQueued("orders.dead", "m")
	})
}

func TestTenantPaysForItsDeadLettersOrTurnsThemOff(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		s, operator := startAsTenant(t, Attributes{"dataDir": t.TempDir()}, nil)
		own := s.AgentAt("_local/$management")
		own.MustCreate("queue", "acme/q", nil)
		s.Sender(Named, "q").Put(Text("kept"), Text("dropped"))
		l := s.Receiver("q")
		l.Fetch("kept").Settle(StateRejected)
		operator.Await("queue", "acme/q.dead", Attributes{"msgDepth": 1, "chargedTo": `the queues of "acme/"`})
		own.ChangeQueue("acme/q", "deadLetterAddress", "none")
		l.Fetch("dropped").Settle(StateRejected)
		operator.Await("queue", "acme/q", Attributes{"msgDepth": 0})
		s.Receiver("q.dead").ExpectOnly("kept")
	})
}

func TestTenantGetsNoDeadLettersOfASourceThatIsNamedLikeIt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ sections, source, guess string }{
		"subscription": {TopicSection("acme") + Section("subscription", Attributes{"name": "acme::audit"}), "acme::audit", "$dead/audit"},
		"queue":        {QueueSection("acme") + Section("queueTemplate", Attributes{"prefix": "*"}), "acme", ".dead"},
	} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, c.sections)
			port := r.Listen(Attributes{"multiTenant": true, "policyVhost": "acme"})
			Start(r)
			l := Dial(t, port).Session().Receiver(c.guess)
			l.ExpectAttached()
			r.Publish("acme", "m")
			r.Connect(t).Receiver(c.source).Fetch("m").Settle(StateRejected)
			time.Sleep(time.Second)
			l.ExpectOnly()
			r.ExpectQueued(queuelink.DeadLetterName(c.source), "m")
		})
	}
}
