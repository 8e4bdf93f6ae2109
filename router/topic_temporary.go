package router

import (
	"cmp"
	"maps"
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

// temporaryNode returns the hosts of a temporary node, or nil for any other name.
func (d *queueDirectory) temporaryNode(name string) *directory.Name {
	first, topic, ok := queuelink.ParseTemporaryName(name)
	if !ok {
		return nil
	}
	hosts := slices.Collect(maps.Keys(d.movedTemporaries[name]))
	if last := d.lastHosts[name]; len(hosts) == 0 && last != nil && !d.names.IsOfEarlierRelease(first) {
		hosts = d.hostsInPlaceOf(last.host)
	} else if len(hosts) == 0 {
		hosts = d.hostsInPlaceOf(first)
	}
	return directory.Temporary(name, topic, slices.DeleteFunc(hosts, func(h queuelink.Host) bool { return d.route(h) == nil }))
}

// A lastHost is where a temporary node that has moved was last seen.
type lastHost struct {
	host   queuelink.Host
	expiry *Timer
}

// noteLastHost keeps the links of a temporary node with a host that may only be restarting, for as long as the creator would wait. The
// node's first host may still have an earlier instance, which nobody reads. A host of an earlier release has none, and does not advertise
// a node that returns to it.
func (d *queueDirectory) noteLastHost(name string, host queuelink.Host) {
	if earlier := d.lastHosts[name]; earlier != nil {
		earlier.expiry.Stop()
	}
	d.lastHosts[name] = &lastHost{host, d.r.after(timing.HostPatience+timing.RetryPatience, func() {
		delete(d.lastHosts, name)
		d.changed[name] = struct{}{}
		d.scheduleReconcile()
	})}
}

// hasMoved reports whether a temporary node has a record, or has just had one.
func (d *queueDirectory) hasMoved(name string) bool {
	return len(d.movedTemporaries[name]) > 0 || d.lastHosts[name] != nil
}

func isTemporaryNode(name string) bool {
	_, _, ok := queuelink.ParseTemporaryName(name)
	return ok
}

// nearestHost returns the closest online host that creates temporary nodes, or "".
func (d *queueDirectory) nearestHost() (best queuelink.Host) {
	var least int32
	for host := range d.temporaryHosts {
		if c, cost := d.routeAndCost(host, ""); c != nil && (best == "" || cmp.Or(cmp.Compare(cost, least), cmp.Compare(host, best)) < 0) {
			best, least = host, cost
		}
	}
	return best
}

// createTemporary binds a client's link to a new temporary node at the nearest broker, if the attach asks for one and a broker is
// online or expected, and reports whether it did. It writes the node's address into a.Target.
func (r *core) createTemporary(l *link, a *amqp.Attach, p gate.Permit) bool {
	if l.in == nil || a.Target == nil || !a.Target.Dynamic || !l.conn.servesClients() {
		return false
	}
	topic := a.Target.Capabilities.HasSymbol(queuelink.TemporaryTopic)
	if !topic && !a.Target.Capabilities.HasSymbol(queuelink.TemporaryQueue) {
		return false
	}
	host := r.queues.nearestHost()
	if host == "" {
		return r.queueBindings.holdCreator(l, a, p)
	}
	name := queuelink.TemporaryName(l.conn.ownerMark.String()+RandomName(), topic, host)
	p = p.ForNode(name)
	a.Target.Address = amqp.Some("amqp:/" + name)
	b := r.newClientBinding(bindstate.Creator, l, a, p)
	b.host, b.Topic = host, topic
	r.queueBindings.created[name] = b
	b.reconcile()
	return true
}

// hostsInPlaceOf returns host if it is online, and otherwise the leader of its cluster, if there is one.
func (d *queueDirectory) hostsInPlaceOf(host queuelink.Host) []queuelink.Host {
	if d.route(host) != nil {
		return []queuelink.Host{host}
	}
	return slices.DeleteFunc(d.names.FellowMembers(host), func(h queuelink.Host) bool { return d.route(h) == nil })
}

// noteReachable records when a host goes offline or comes online. It must precede [directory.Directory.SetReachable].
func (d *queueDirectory) noteReachable(host queuelink.Host, reachable bool) {
	now := d.r.now()
	if reachable != d.names.IsReachable(host) {
		maps.DeleteFunc(d.changedAt, func(_ queuelink.Host, at int64) bool { return now-at > int64(timing.NodeGrace) })
		d.changedAt[host] = now
	}
}

// mayBeOlderLeader reports whether an online host may have just become a cluster's leader. Members of earlier releases do not say to which
// cluster they belong.
func (d *queueDirectory) mayBeOlderLeader(host queuelink.Host) bool {
	return d.names.IsOfEarlierRelease(host) && d.r.now()-d.changedAt[host] < int64(olderElectionTime)
}

// offlineFor returns for how long a host and its cluster have been offline, or a time above timing.NodeGrace.
func (d *queueDirectory) offlineFor(host queuelink.Host) time.Duration {
	var since int64
	for _, member := range append([]queuelink.Host{host}, d.names.FellowMembers(host)...) {
		if d.names.IsReachable(member) && d.route(member) == nil { // noteReachable has yet to record that
			return 0
		}
		since = max(since, d.changedAt[member])
	}
	return time.Duration(d.r.now() - since)
}

const (
	// olderElectionTime is how long a host that has come online counts as newly elected.
	olderElectionTime = 10 * time.Second
)

// reconcileCreator keeps a temporary node in existence. If its broker stays away, the node is created again, empty, at the nearest one. It
// does not wait for a broker that has not kept it.
func (b *queueBinding) reconcileCreator() {
	d := &b.r.queues
	hosts := d.hostsInPlaceOf(b.host)
	nearest := d.nearestHost()
	if len(hosts) == 0 && nearest != "" && (!b.wasResumable || d.mayBeOlderLeader(nearest) || b.hasWaitedFor(b.host, timing.HostPatience)) {
		hosts = append(hosts, nearest)
	}
	if len(hosts) > 0 {
		b.moved = b.moved || b.host != hosts[0]
		b.host, hosts = hosts[0], hosts[:1]
	}
	b.useBrokerLinks(hosts)
}

// hasWaitedFor reports whether a host has been offline for that long. If not, it has the binding reconciled then.
func (b *queueBinding) hasWaitedFor(host queuelink.Host, wait time.Duration) bool {
	left := wait - b.r.queues.offlineFor(host)
	if left > 0 && b.recheck == nil {
		b.recheck = b.r.after(left, func() {
			b.recheck = nil
			b.reconcile()
		})
	}
	return left <= 0
}

// hasVanished reports whether the binding's name is that of a temporary node whose creator would have moved it to an online broker by
// now. q is what serves the name, or nil.
func (b *queueBinding) hasVanished(q *directory.Name) bool {
	d := &b.r.queues
	first, _, temporary := queuelink.ParseTemporaryName(b.name)
	if !temporary || q == nil || len(q.Holders[0].Online) > 0 || d.r.queueBindings.created[b.name] != nil || d.hasMoved(b.name) {
		return false
	}
	return d.nearestHost() != "" && b.hasWaitedFor(first, timing.NodeGrace)
}

// hasLocalCreator reports whether another link at this router keeps the binding's temporary node in existence.
func (b *queueBinding) hasLocalCreator() bool {
	return b.r.queueBindings.created[b.name] != nil && b.Kind != bindstate.Creator
}

// awaitsLocalCreator reports whether that link is about to create the node again. The end of its former broker link deletes the node,
// even if other links have attached to it since.
func (b *queueBinding) awaitsLocalCreator() bool {
	return b.hasLocalCreator() && !slices.ContainsFunc(b.r.queueBindings.created[b.name].links, func(x *brokerLink) bool { return x.up })
}

// A temporaryInlet makes a temporary node reachable from the router that hosts it. It is a link to the node that is a consumer of
// its address, like the autolink of a waypoint. It serves routers without a directory.
type temporaryInlet struct {
	r      *core
	record queuelink.Record // advertised if the node has moved
	hold   *AddressHold
	link   *Link // nil once it has ended
}

// openInlet holds the address of a temporary node that was created through x, and attaches the inlet's link to it. It advertises
// the node if that has ever left the host that its name states. It runs at the host's router. If the attach fails, the inlet has no
// link.
func (r *core) openInlet(x *brokerLink) *temporaryInlet {
	t := &temporaryInlet{r: r, record: queuelink.Record{Kind: queuelink.Live, Host: x.host, Name: x.queue}}
	if first, _, _ := queuelink.ParseTemporaryName(x.queue); first != x.host || x.moved || r.queues.hasMoved(x.queue) {
		r.queues.setOrigin(t.record, recordOrigin{}, true)
	}
	k := &Core{r}
	t.hold = k.HoldAddress(x.queue, 0, false)
	t.link, _ = k.Attach(x.link.conn, RoutedSession, &amqp.Attach{ // without it, broker links still reach the node
		Name: brokerLinkPrefix + RandomName(), Role: amqp.RoleSender, Source: &amqp.Source{},
		Target:              &amqp.Target{Address: amqp.Some(queuelink.Address{Host: x.host, Queue: x.queue}.String())},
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
	t.r.queues.setOrigin(t.record, recordOrigin{}, false)
}
