package router

import (
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/gate"
)

// A temporary queue or topic is a node at an embedded broker that ends with the client's link that created it (QUEUE 8). Its name
// states its first host, so it needs no directory record.

// createTemporary binds a client's link to a new temporary node at the nearest broker, if the attach asks for one and a broker is
// online or expected, and reports whether it did. It writes the node's address into a.Target.
func (co *core) createTemporary(l *link, a *amqp.Attach, p gate.Permit) bool {
	if l.in == nil || a.Target == nil || !a.Target.Dynamic || !l.conn.servesClients() {
		return false
	}
	topic := a.Target.Capabilities.HasSymbol(queuelink.TemporaryTopic)
	if !topic && !a.Target.Capabilities.HasSymbol(queuelink.TemporaryQueue) {
		return false
	}
	host := co.catalog.NearestHost()
	if host == "" {
		return co.queueBindings.holdCreator(l, a, p)
	}
	name := queuelink.TemporaryName(l.conn.ownerMark.String()+RandomName(), topic, host)
	p = p.ForNode(name)
	a.Target.Address = amqp.Some("amqp:/" + name)
	qb := co.newClientBinding(bindstate.Creator, l, a, p)
	qb.queueHost = host
	qb.Topic = topic
	co.queueBindings.created[name] = qb
	qb.reconcile()
	return true
}

// reconcileCreator keeps a temporary node in existence. If its broker stays away, the node is created again, empty, at the nearest one. It
// does not wait for a broker that has not kept it.
func (qb *queueBinding) reconcileCreator() {
	d := qb.core.catalog
	hosts := d.HostsInPlaceOf(qb.queueHost)
	nearest := d.NearestHost()
	if len(hosts) == 0 && nearest != "" && (!qb.wasResumable || d.MayBeOlderLeader(nearest) || qb.hasWaitedFor(qb.queueHost, timing.HostPatience)) {
		hosts = append(hosts, nearest)
	}
	if len(hosts) > 0 {
		qb.moved = qb.moved || qb.queueHost != hosts[0]
		qb.queueHost = hosts[0]
		hosts = hosts[:1]
	}
	qb.useBrokerLinks(hosts)
}

// hasWaitedFor reports whether a host has been offline for that long. If not, it has the binding reconciled then.
func (qb *queueBinding) hasWaitedFor(host queuelink.Host, wait time.Duration) bool {
	left := wait - qb.core.catalog.OfflineFor(host)
	if left > 0 && qb.recheck == nil {
		qb.recheck = qb.core.after(left, func() {
			qb.recheck = nil
			qb.reconcile()
		})
	}
	return left <= 0
}

// hasVanished reports whether the binding's name is that of a temporary node whose creator would have moved it to an online broker by
// now. q is what serves the name, or nil.
func (qb *queueBinding) hasVanished(q *directory.Name) bool {
	d := qb.core.catalog
	first, _, temporary := queuelink.ParseTemporaryName(qb.name)
	if !temporary || q == nil || len(q.Holders[0].Online) > 0 || qb.core.queueBindings.created[qb.name] != nil || d.HasMoved(qb.name) {
		return false
	}
	return d.NearestHost() != "" && qb.hasWaitedFor(first, timing.NodeGrace)
}

// hasLocalCreator reports whether another link at this router keeps the binding's temporary node in existence.
func (qb *queueBinding) hasLocalCreator() bool {
	return qb.core.queueBindings.created[qb.name] != nil && qb.Kind != bindstate.Creator
}

// awaitsLocalCreator reports whether that link is about to create the node again.
func (qb *queueBinding) awaitsLocalCreator() bool {
	return qb.hasLocalCreator() && !slices.ContainsFunc(qb.core.queueBindings.created[qb.name].links, func(bl *brokerLink) bool { return bl.up })
}

// A temporaryInlet makes a temporary node reachable from the router that hosts it. It is a link to the node that is a consumer of
// its address, like the autolink of a waypoint. It serves routers without a directory.
type temporaryInlet struct {
	core   *core
	record queuelink.Record // advertised if the node has moved
	hold   *AddressHold
	link   *Link // nil once it has ended
}

// openInlet holds the address of a temporary node that was created through bl, and attaches the inlet's link to it. It advertises
// the node if that has ever left the host that its name states. It runs at the host's router. If the attach fails, the inlet has no
// link.
func (co *core) openInlet(bl *brokerLink) *temporaryInlet {
	t := &temporaryInlet{core: co, record: queuelink.Record{Kind: queuelink.Live, Host: bl.queueHost, Name: bl.queue}}
	if first, _, _ := queuelink.ParseTemporaryName(bl.queue); first != bl.queueHost || bl.moved || co.catalog.HasMoved(bl.queue) {
		co.catalog.SetMoved(t.record.Name, t.record.Host, true)
	}
	k := &Core{co}
	t.hold = k.HoldAddress(bl.queue, 0, false)
	t.link, _ = k.Attach(bl.link.conn, RoutedSession, &amqp.Attach{ // without it, broker links still reach the node
		Name: brokerLinkPrefix + RandomName(), Role: amqp.RoleSender, Source: &amqp.Source{},
		Target:              &amqp.Target{Address: amqp.Some(queuelink.Address{Host: bl.queueHost, Queue: bl.queue}.String())},
		DesiredCapabilities: amqp.AppendValue(nil, []amqp.Symbol{queuelink.Waypoint}),
	}, t)
	return t
}

// Attached implements LinkOwner. It binds the link to the node's address, unless the broker has refused it.
func (t *temporaryInlet) Attached(a *amqp.Attach) {
	if !t.link.isRefusal(a) {
		t.link.Bind(t.hold, a, false)
	}
}

// Detached implements LinkOwner.
func (t *temporaryInlet) Detached(bool, *amqp.Error) { t.detach() }

// Lost implements LinkOwner.
func (t *temporaryInlet) Lost(bool) { t.detach() }

func (t *temporaryInlet) detach() {
	if t.link != nil {
		t.link.Detach(true, nil)
		t.link = nil
	}
}

// close detaches the link, releases the address and withdraws the advertised record.
func (t *temporaryInlet) close() {
	t.detach()
	t.hold.Release()
	t.core.catalog.SetMoved(t.record.Name, t.record.Host, false)
}

// creatorWait holds the links that ask for a temporary node while a broker starts or fails over. They would otherwise get an address that
// stores nothing (QUEUE 8.1). Their bindings have no name yet.
type creatorWait struct {
	hadHost bool // one has been online since the router's start
	expired bool // none has come online within timing.HostPatience
	timeout *Timer
}

// restart gives the next host the whole of timing.HostPatience.
func (h *creatorWait) restart() {
	if h.timeout != nil {
		h.timeout.Stop()
	}
	h.expired = false
	h.timeout = nil
}

// expectsHost reports whether a broker that creates temporary nodes is worth waiting for.
func (t *bindingTable) expectsHost() bool {
	if t.creators.expired {
		return false
	}
	return t.creators.hadHost || t.core.catalog.ExpectsTemporaryHost()
}

// holdCreator leaves an attach unanswered if a host is expected, and reports whether it has.
func (t *bindingTable) holdCreator(l *link, a *amqp.Attach, p gate.Permit) bool {
	if !t.expectsHost() {
		return false
	}
	qb := t.core.newClientBinding(bindstate.Sender, l, a, gate.Permit{})
	qb.hold(p)
	t.reviewCreators()
	return true
}

// reviewCreators releases the links if a host is online or none is expected, and otherwise limits their wait.
func (t *bindingTable) reviewCreators() {
	switch h := &t.creators; {
	case t.core.catalog.NearestHost() != "":
		h.hadHost = true
		h.restart()
		t.releaseCreators()
	case !t.expectsHost(): // the timeout runs on, so that a broker without temporary nodes causes only one wait
		t.releaseCreators()
	case h.timeout == nil:
		h.timeout = t.core.after(timing.HostPatience, func() {
			h.expired = true
			if t.releaseCreators() {
				t.core.warnOfIrregularity("No broker has been online for %v. New temporary queues store no messages until one is", timing.HostPatience)
			}
		})
	}
}

// releaseCreators handles the held attaches again, and reports whether there were any.
func (t *bindingTable) releaseCreators() (released bool) {
	for qb := range t.byName[""] {
		if qb.State == bindstate.Held && qb.isSender() {
			qb.attachAgain()
			released = true
		}
	}
	return released
}
