package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/catalog"
	"qdrouter/router/internal/gate"
)

// relayToBroker extends a broker link that another router has attached by one hop towards its broker.
func (r *core) relayToBroker(l *link, a *amqp.Attach, p gate.Permit, to queuelink.Address) {
	b := r.newBinding(bindstate.Relay, l, p.Name())
	to.Queue = b.name
	l.binding, b.host, b.pendingAttach = b, to.Host, a.Clone()
	if next, _ := r.routeAndCost(to.Host, to.Queue); next == nil || next == l.conn {
		b.fail(errNoRoute)
		return
	}
	if l.out != nil && l.conn.sponsor() != "" && queuelink.IsOwned(to.Queue) && !b.hasCreatorBeside() {
		b.fail(queuelink.NotOwner(to.Queue))
		return
	}
	b.relaysCreator = l.in != nil && catalog.IsTemporary(to.Queue) && queuelink.ParseTopicClient(a.Properties).Action == queuelink.Create
	if l.in != nil {
		b.near().prepareRelay(a, to)
	} else {
		b.requested = queueSourceOptions(b.pendingAttach.Source)
	}
	if q := r.catalog.Lookup(to.Queue); q != nil {
		b.Template = q.Template
	}
	b.leaveWaypoint()
	next := &amqp.Attach{Role: a.Role, Source: b.pendingAttach.Source, Target: b.pendingAttach.Target, Properties: b.pendingAttach.Properties}
	if a.DesiredCapabilities.HasSymbol(queuelink.Resume) {
		next.DesiredCapabilities = queuelink.ResumeCapabilities
	}
	b.attachBrokerLink(to.Host, next)
}

// hasCreatorBeside reports whether the relay's connection also has the link that has created its temporary node (QUEUE 8.6).
func (b *queueBinding) hasCreatorBeside() bool {
	for other := range b.r.queueBindings.byName[b.name] {
		if other.relaysCreator && other.client.conn == b.client.conn && other.host == b.host && other.pendingAttach == nil {
			return true
		}
	}
	return false
}
