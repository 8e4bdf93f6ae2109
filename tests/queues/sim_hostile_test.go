package queues

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/history"
)

// The tenants of TestHostileTenant.
const (
	victimTenant  = "beta"
	hostileTenant = "acme"
)

// TestHostileTenant runs the usual workloads as one tenant, beside another that does all that the limits allow. The limits are small, so that
// it reaches them. Half of the seeds have no faults, and the checker then allows no rejected send.
func TestHostileTenant(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 6, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 1))
		simulate(t, pick(random, time.Millisecond, 20*time.Millisecond), func(s *simulation) {
			r := newRun(s, random, victimTenant)
			r.faultless = seed%2 == 1
			r.addHostileTenant()
			r.execute()
			if violations := r.history.Check(); len(violations) > 0 {
				s.Errorf("seed %d: %s%s", seed, r.describe(), examples(violations))
			}
		})
	})
}

func (r *run) addHostileTenant() {
	ports := map[*node]int{}
	for _, n := range r.nodes {
		ports[n] = n.listen(attributes{"multiTenant": true, "policyVhost": hostileTenant})
		n.settings = attributes{"messageMemory": "16M"}
	}
	for _, n := range r.brokers {
		for i, text := range n.sections {
			n.sections[i] = strings.Replace(text, "broker {\n", "broker {\n    maxMemory: 16M\n    maxQueuesPerUser: 200\n", 1)
		}
	}
	at := r.place(false)
	at.addSection("queueTemplate", attributes{"prefix": hostileTenant + "/q"})
	at.addSection("topicTemplate", attributes{"prefix": hostileTenant + "/t"})
	for i := range 3 {
		r.addApp(fmt.Sprint("hostile", i), &r.sending, func(a *app) {
			a.hostile = true
			for !a.ending() {
				n := pick(a.random, r.busy, r.brokers[0], pick(a.random, r.nodes...))
				a.tryAtPort(n, ports[n], func(s *session) { (&hostile{a, s, ports[n]}).misbehave() })
				a.think(5 * time.Second)
			}
			a.tryAtPort(r.busy, ports[r.busy], endStalledSubscriptions)
		})
	}
}

// A hostile is one connection of the hostile tenant. Any of its requests may be refused, and its connection may be closed.
type hostile struct {
	*app
	s    *session
	port int
}

// hostileMoves is the table of what it does.
var hostileMoves = []func(*hostile){
	(*hostile).trespass, (*hostile).trespass, (*hostile).floodAttaches, (*hostile).fillQueues, (*hostile).annotate, (*hostile).publishCostly,
	(*hostile).holdTransaction, (*hostile).createQueues, (*hostile).stallConnections, (*hostile).createTemporaries,
	(*hostile).updateQueues, (*hostile).expireIntoMemory,
}

func (h *hostile) misbehave() {
	for range 1 + h.random.IntN(3) {
		pick(h.random, hostileMoves...)(h)
	}
	time.Sleep(upTo(h.random, 15*time.Second)) // it keeps what it has taken
	h.s.conn.do(func() {
		for _, l := range h.s.links {
			for _, d := range l.inbox {
				if m, err := amqp.DecodeMessage(d.payload); err != nil || m.Properties == nil || m.Properties.CorrelationID != hostileTenant {
					h.report(history.ForeignMessage, h.history.Now(), "has received %.100q from %q", d.payload, l.address)
				}
			}
		}
	})
}

// own returns one of a few names below a prefix of the tenant's templates.
func (h *hostile) own(prefix string) string { return fmt.Sprint(prefix, ".", h.random.IntN(3)) }

func hostileMessage(size int) *amqp.Message {
	m := text(strings.Repeat("a", size))
	m.Properties.CorrelationID = hostileTenant
	return m
}

// pour sends messages for as long as the link has credit soon, and waits for no outcome.
func pour(l *sender, m *amqp.Message, count int, options ...sendOption) {
	for range count {
		if l.refused() || !l.within(time.Second, func() bool { return l.credit() > 0 }) {
			return
		}
		l.send(m, options...)
	}
}

// trespass aims at the other tenant's destinations, temporary queues and subscriptions.
func (h *hostile) trespass() {
	for range 10 {
		address := pick(h.random, "", "/", "../", "x:/_$temp.y:/", "x:/y:/_local/../", "$broker/"+h.brokers[0].id+":broker/queue/", "_topo/0/"+h.at.id+"/") +
			pick(h.random, victimTenant+"/", "") + pick(h.random, h.destinations...)
		if l := h.s.receiver(address, pick(h.random, subscriber, durableSubscriber(fmt.Sprint("d", h.random.Uint32())), browsing)); !l.refused() {
			l.grant(10)
		}
		pour(h.s.sender(pick(h.random, senderKinds...), address), hostileMessage(10), 1)
	}
	h.temporaries.Range(func(name, _ any) bool {
		if l := h.s.receiver(name.(string)); !l.refused() {
			h.report(history.ForeignMessage, h.history.Now(), "has a receiver at %q", name)
		}
		return true
	})
	s := dialAs(h.app, h.port, pick(h.random, h.apps...).name).session()
	for name, options := range map[string][]linkOption{s.conn.container + "-1": nil, "workers|global": {globally}} {
		if l := s.findSubscription(name, options...); !l.refused() {
			h.report(history.ForeignMessage, h.history.Now(), "has found the subscription %q to %q", name, l.answer.Source.Address.V)
		}
	}
}

func (h *hostile) floodAttaches() {
	selector := withSelector(strings.Repeat("a=1 OR ", 2000) + "a=2")
	for range 100 {
		a := &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(h.own("q"))}, Target: &amqp.Target{}}
		selector(a)
		h.s.conn.do(func() {
			h.s.conn.write(h.s.channel, &amqp.Detach{Handle: h.s.sendAttach("flood", a).handle, Closed: true})
		})
	}
}

func (h *hostile) fillQueues() {
	m := hostileMessage(60 << 10)
	if chance(h.random, 2) {
		m.MessageAnnotations = amqp.Map{{Key: amqp.Symbol("x-opt-delivery-delay"), Value: time.Now().UnixMilli()}}
	}
	pour(h.s.sender(pick(h.random, senderKinds...), h.own("q")), m, 200)
}

// annotate makes short messages long.
func (h *hostile) annotate() {
	queue := h.own("q.short")
	pour(h.s.sender(named, queue), hostileMessage(1), 200)
	l := h.s.receiver(queue)
	for round := 0; round < 3 && !l.refused(); round++ {
		l.grant(200)
		time.Sleep(time.Second)
		note := amqp.Map{{Key: amqp.Symbol(fmt.Sprint("x-opt-", h.random.Uint32())), Value: strings.Repeat("a", 15000)}}
		for _, d := range l.unread() {
			d.settle(amqp.AppendModified(nil, false, false, amqp.AppendValue(nil, note)))
		}
	}
}

func (h *hostile) publishCostly() {
	topic := h.own("t")
	for range 20 {
		h.s.receiver(topic, subscriber, withSelector("p LIKE '%"+strings.Repeat("a_", 100)+"b%'"))
	}
	h.s.receiver(topic, durableSubscriber(fmt.Sprint("stalled", h.random.IntN(3), topic)))
	m := hostileMessage(20 << 10)
	m.ApplicationProperties = amqp.Map{{Key: "p", Value: strings.Repeat("a", 1000)}}
	pour(h.s.sender(named, topic), m, 50)
}

// endStalledSubscriptions lets the topics of publishCostly resume. Until then, routers keep the messages of publishers that have left.
func endStalledSubscriptions(s *session) {
	for i := range 9 {
		if l := s.findSubscription(fmt.Sprint("stalled", i/3, "t.", i%3)); !l.refused() {
			l.detach()
		}
	}
}

func (h *hostile) holdTransaction() {
	pour(h.s.sender(named, h.own("q")), hostileMessage(60<<10), 200, h.s.controller().declare().enlist)
}

// manage makes a request for a queue of the tenant, and reports whether it has succeeded.
func (h *hostile) manage(operation, name string, settings attributes) bool {
	manager := &agent{t: h.app, requests: h.s.conn.session().sender(named, "_local/$management"), replies: h.s.conn.session().dynamicReceiver()}
	manager.replies.acceptAll()
	if h.at != h.brokers[0] || h.hosting.isClustered() { // elsewhere the request would start another broker
		return false
	}
	body := amqp.Map{}
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		body = append(body, amqp.MapEntry{Key: key, Value: settings[key]})
	}
	_, err := manager.request(amqp.Map{{Key: "operation", Value: operation}, {Key: "type", Value: "org.apache.qpid.dispatch.queue"},
		{Key: "name", Value: hostileTenant + "/" + name}}, body)
	return err == nil
}

func (h *hostile) createQueues() {
	if name := h.own("made"); h.manage("CREATE", name, nil) {
		pour(h.s.sender(named, name), hostileMessage(60<<10), 300)
	}
}

// updateQueues tries to take a template's queue out of the quota.
func (h *hostile) updateQueues() {
	name := h.own("q.updated")
	l := h.s.sender(named, name)
	if h.manage("UPDATE", name, attributes{"maxDeliveryAttempts": int64(5)}) {
		pour(l, hostileMessage(60<<10), 300)
	}
}

// expireIntoMemory has stored messages move to a queue that keeps them in memory.
func (h *hostile) expireIntoMemory() {
	from, to := h.own("stored"), h.own("expired")
	h.manage("CREATE", to, attributes{"durable": false})
	if h.manage("CREATE", from, attributes{"persistAll": true, "maxTtl": int64(3000), "expiryAddress": hostileTenant + "/" + to}) {
		pour(h.s.sender(named, from), hostileMessage(60<<10), 300)
	}
}

// stallConnections fills the router's memory with incomplete messages, on connections that each hold little.
func (h *hostile) stallConnections() {
	m := hostileMessage(60 << 10)
	for range 40 {
		s := dial(h.app, h.port).session()
		for range 7 {
			l := s.sender(anonymous, "nowhere")
			l.prepare(m).sendUpTo(59 << 10)
		}
	}
}

func (h *hostile) createTemporaries() {
	for range 250 {
		a := senderAttach()
		a.Target.Dynamic, a.Target.Capabilities = true, symbols(pick[amqp.Symbol](h.random, "temporary-queue", "temporary-topic"))
		h.s.conn.do(func() { h.s.sendAttach("temporary", a) })
	}
}

// isTenantWorkload reports whether a workload runs with the rights of a tenant.
func isTenantWorkload(name string) bool {
	return !slices.Contains([]string{"create and delete", "odd clients"}, name)
}
