package sim

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/testkit/testsize"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// The tenants of TestHostileTenant.
const (
	victimTenant  = "beta"
	hostileTenant = "acme"
)

// TestHostileTenant runs the usual workloads as one tenant, beside another that does all that the limits allow. The limits are small, so that
// it reaches them. Half of the seeds have no faults, and the checker then allows no rejected send.
func TestHostileTenant(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	forEachSeed(t, 6, func(t *testing.T, seed uint64) {
		simulateSeed(t, seed, victimTenant, func(r *run) {
			r.faultless = Chance(r.random, 2)
			r.addHostileTenant()
		})
	})
}

func (r *run) addHostileTenant() {
	ports := map[*node]int{}
	for _, n := range r.nodes {
		ports[n] = n.Listen(Attributes{"multiTenant": true, "policyVhost": hostileTenant})
	}
	r.history.Flooded = true
	if members := ids(r.brokers); r.hosting.isClustered() { // Raft's log has one order for all clients, so its network must keep up with them
		r.Network.Limit(func(from, to string) bool { return slices.Contains(members, from) && slices.Contains(members, to) }, 1_000_000_000/8)
	}
	r.limitMemory()
	setting("maxQueuesPerUser: 200", "broker")(r)
	at := r.place(false)
	at.addSection("queueTemplate", Attributes{"prefix": hostileTenant + "/q"})
	at.addSection("topicTemplate", Attributes{"prefix": hostileTenant + "/t"})
	for i := range 3 {
		r.addApp(fmt.Sprint("hostile", i), &r.sending, func(a *app) {
			a.hostile = true
			for !a.ending() {
				n := Pick(a.random, r.busy, r.brokers[0], Pick(a.random, r.nodes...))
				a.tryAtPort(n, ports[n], func(s *Session) { (&hostile{a, s, ports[n]}).misbehave() })
				a.think(5 * time.Second)
			}
			a.tryAtPort(r.busy, ports[r.busy], endStalledSubscriptions)
		})
	}
}

// A hostile is one connection of the hostile tenant. Any of its requests may be refused, and its connection may be closed.
type hostile struct {
	*app
	s    *Session
	port int
}

// hostileMoves is the table of what it does.
var hostileMoves = []func(*hostile){
	(*hostile).trespass, (*hostile).trespass, (*hostile).floodAttaches, (*hostile).fillQueues, (*hostile).annotate, (*hostile).publishCostly,
	(*hostile).holdTransaction, (*hostile).createQueues, (*hostile).stallConnections, (*hostile).createTemporaries,
	(*hostile).updateQueues, (*hostile).expireIntoMemory, (*hostile).useLargestNames,
}

func (h *hostile) misbehave() {
	for range 1 + h.random.IntN(3) {
		Pick(h.random, hostileMoves...)(h)
	}
	time.Sleep(UpTo(h.random, 15*time.Second)) // it keeps what it has taken
	h.s.Conn.Do(func() {
		for _, l := range h.s.Links {
			for _, d := range l.Inbox {
				if m, err := amqp.DecodeMessage(d.Payload); err != nil || m.Properties == nil || m.Properties.CorrelationID != hostileTenant {
					h.report(history.ForeignMessage, h.history.Now(), "has received %.100q from %q", d.Payload, l.Address)
				}
			}
		}
	})
}

// own returns one of a few names below a prefix of the tenant's templates.
func (h *hostile) own(prefix string) string { return fmt.Sprint(prefix, ".", h.random.IntN(3)) }

func hostileMessage(size int) *amqp.Message {
	m := Text(strings.Repeat("a", size))
	m.Properties.CorrelationID = hostileTenant
	return m
}

// pour sends messages for as long as the link has credit soon, and waits for no outcome.
func pour(l *Sender, m *amqp.Message, count int, options ...SendOption) {
	for range count {
		if l.Refused() || !l.Within(time.Second, func() bool { return l.Credit() > 0 }) {
			return
		}
		l.Send(m, options...)
	}
}

// trespass aims at the other tenant's destinations, temporary queues and subscriptions.
func (h *hostile) trespass() {
	for range 10 {
		address := Pick(h.random, "", "/", "../", "x:/_$temp.y:/", "x:/y:/_local/../", "$broker/"+h.brokers[0].ID+":broker/queue/", "_topo/0/"+h.at.ID+"/") +
			Pick(h.random, victimTenant+"/", "") + Pick(h.random, h.destinations...)
		if l := h.s.Receiver(address, Pick(h.random, Subscriber, DurableSubscriber(fmt.Sprint("d", h.random.Uint32())), Browsing)); !l.Refused() {
			l.Grant(10)
		}
		pour(h.s.Sender(Pick(h.random, SenderKinds...), address), hostileMessage(10), 1)
	}
	h.temporaries.Range(func(name, _ any) bool {
		if l := h.s.Receiver(name.(string)); !l.Refused() {
			h.report(history.ForeignMessage, h.history.Now(), "has a receiver at %q", name)
		}
		return true
	})
	s := DialAs(h.app, h.port, Pick(h.random, h.apps...).name).Session()
	for name, options := range map[string][]LinkOption{s.Conn.Container + "-1": nil, "workers|global": {Globally}} {
		if l := s.FindSubscription(name, options...); !l.Refused() {
			h.report(history.ForeignMessage, h.history.Now(), "has found the subscription %q to %q", name, l.Answer.Source.Address.V)
		}
	}
}

// largestName continues a prefix to the most bytes and words that a name may have.
func largestName(prefix string) string {
	name := prefix + strings.Repeat(".a", address.MaxWords-len(address.Pattern(prefix).Tokens()))
	return name + strings.Repeat("a", address.MaxBytes-len(name))
}

// useLargestNames has its largest names matched against its costliest patterns.
func (h *hostile) useLargestNames() {
	manager := h.s.Conn.Session().AgentAt("_local/$management")
	for i := range 3 { // the last exceeds the limit
		manager.Create("router.config.address", fmt.Sprint("costly", i), Attributes{"pattern": fmt.Sprint(hostileTenant, "/", strings.Repeat("#.a.", 63), i)})
	}
	for _, prefix := range []string{"q", "t", "t.#", "plain"} {
		name := strings.TrimPrefix(largestName(hostileTenant+"/"+prefix), hostileTenant+"/")
		h.s.Receiver(name)
		pour(h.s.Sender(Pick(h.random, SenderKinds...), name), hostileMessage(10), 5)
	}
}

func (h *hostile) floodAttaches() {
	selector := WithSelector(strings.Repeat("a=1 OR ", 2000) + "a=2")
	for range 100 {
		a := &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(h.own("q"))}, Target: &amqp.Target{}}
		selector(a)
		h.s.Conn.Do(func() {
			h.s.Conn.Write(h.s.Channel, &amqp.Detach{Handle: h.s.SendAttach("flood", a).Handle, Closed: true})
		})
	}
}

func (h *hostile) fillQueues() {
	m := hostileMessage(60 << 10)
	if Chance(h.random, 2) {
		m.MessageAnnotations = amqp.Map{{Key: amqp.Symbol("x-opt-delivery-delay"), Value: time.Now().UnixMilli()}}
	}
	pour(h.s.Sender(Pick(h.random, SenderKinds...), h.own("q")), m, 200)
}

// annotate makes short messages long.
func (h *hostile) annotate() {
	queue := h.own("q.short")
	pour(h.s.Sender(Named, queue), hostileMessage(1), 200)
	l := h.s.Receiver(queue)
	for round := 0; round < 3 && !l.Refused(); round++ {
		l.Grant(200)
		time.Sleep(time.Second)
		note := amqp.Map{{Key: amqp.Symbol(fmt.Sprint("x-opt-", h.random.Uint32())), Value: strings.Repeat("a", 15000)}}
		for _, d := range l.Unread() {
			d.Settle(amqp.AppendModified(nil, false, false, amqp.AppendValue(nil, note)))
		}
	}
}

func (h *hostile) publishCostly() {
	topic := h.own("t")
	for range 20 {
		h.s.Receiver(topic, Subscriber, WithSelector("p LIKE '%"+strings.Repeat("a_", 100)+"b%'"))
	}
	h.s.Receiver(topic, DurableSubscriber(fmt.Sprint("stalled", h.random.IntN(3), topic)))
	m := hostileMessage(20 << 10)
	m.ApplicationProperties = amqp.Map{{Key: "p", Value: strings.Repeat("a", 1000)}}
	pour(h.s.Sender(Named, topic), m, 50)
}

// endStalledSubscriptions lets the topics of publishCostly resume. Until then, routers keep the messages of publishers that have left.
func endStalledSubscriptions(s *Session) {
	for i := range 9 {
		if l := s.FindSubscription(fmt.Sprint("stalled", i/3, "t.", i%3)); !l.Refused() {
			l.Detach()
		}
	}
}

func (h *hostile) holdTransaction() {
	pour(h.s.Sender(Named, h.own("q")), hostileMessage(60<<10), 200, h.s.Controller().Declare().Enlist)
}

// manage makes a request for a queue of the tenant, and reports whether it has succeeded.
func (h *hostile) manage(operation, name string, settings Attributes) bool {
	manager := &Agent{T: h.app, Requests: h.s.Conn.Session().Sender(Named, "_local/$management"), Replies: h.s.Conn.Session().DynamicReceiver()}
	manager.Replies.AcceptAll()
	if h.at != h.brokers[0] || h.hosting.isClustered() { // elsewhere the request would start another broker
		return false
	}
	body := amqp.Map{}
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		body = append(body, amqp.MapEntry{Key: key, Value: settings[key]})
	}
	_, err := manager.Request(amqp.Map{{Key: "operation", Value: operation}, {Key: "type", Value: "org.apache.qpid.dispatch.queue"},
		{Key: "name", Value: hostileTenant + "/" + name}}, body)
	return err == nil
}

func (h *hostile) createQueues() {
	if name := h.own("made"); h.manage("CREATE", name, nil) {
		pour(h.s.Sender(Named, name), hostileMessage(60<<10), 300)
	}
}

// updateQueues tries to take a template's queue out of the quota.
func (h *hostile) updateQueues() {
	name := h.own("q.updated")
	l := h.s.Sender(Named, name)
	if h.manage("UPDATE", name, Attributes{"maxDeliveryAttempts": int64(5)}) {
		pour(l, hostileMessage(60<<10), 300)
	}
}

// expireIntoMemory has stored messages move to a queue that keeps them in memory.
func (h *hostile) expireIntoMemory() {
	from, to := h.own("stored"), h.own("expired")
	h.manage("CREATE", to, Attributes{"durable": false})
	if h.manage("CREATE", from, Attributes{"maxTtl": int64(3000), "expiryAddress": hostileTenant + "/" + to}) {
		pour(h.s.Sender(Named, from), hostileMessage(60<<10), 300)
	}
}

// stallConnections fills the router's memory with incomplete messages, on connections that each hold little.
func (h *hostile) stallConnections() {
	m := hostileMessage(60 << 10)
	for range 40 {
		s := Dial(h.app, h.port).Session()
		for range 7 {
			l := s.Sender(Anonymous, "nowhere")
			l.Prepare(m).SendUpTo(59 << 10)
		}
	}
}

func (h *hostile) createTemporaries() {
	for range 250 {
		a := SenderAttach()
		a.Target.Dynamic, a.Target.Capabilities = true, Symbols(Pick[amqp.Symbol](h.random, "temporary-queue", "temporary-topic"))
		h.s.Conn.Do(func() { h.s.SendAttach("temporary", a) })
	}
}

// isTenantWorkload reports whether a workload runs with the rights of a tenant.
func isTenantWorkload(name string) bool {
	return !slices.Contains([]string{"create and delete", "odd clients"}, name)
}
