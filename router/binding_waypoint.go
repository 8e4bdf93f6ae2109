package router

import (
	"slices"

	"qdrouter/address"
	"qdrouter/router/internal/bindstate"
)

// This file moves a binding's link into and out of the address table (QUEUE 4.3), and keeps the
// entry that has its statistics.

// ordinaryAddress returns how a new link to the name would be attached. ok is true if no queue,
// template or waypoint has the name any more, and the address is available.
func (qb *queueBinding) ordinaryAddress() (v attachDecision, ok bool) {
	co := qb.core
	if qb.Kind == bindstate.Relay || qb.Template || co.catalog.MayServe(qb.name) {
		return v, false
	}
	cfg := co.configFor(qb.name)
	v = co.resolver.resolveAddress(address.NameOf(qb.name), nil, RoleNormal, !qb.isSender())
	isAvailable := v.refusal == nil && !v.mustExist
	return v, isAvailable && v.key.Text() == qb.name && !cfg.changesPhase()
}

// entryKey returns the key of the address table's entry for the client's link: the queue's entry
// for senders or for receivers, or the ordinary address once the queue is gone.
func (qb *queueBinding) entryKey() address.Key {
	if v, ok := qb.ordinaryAddress(); ok {
		return v.key
	}
	phase, egress := qb.core.waypoints.phases(qb.name)
	if !qb.isSender() && !qb.Template {
		phase = egress
	}
	return address.MobileKey(phase, qb.name)
}

// holdEntry returns the address entry that has the link's statistics, and pins it in the table
// until releaseEntry.
func (qb *queueBinding) holdEntry() *addressEntry {
	key := qb.entryKey()
	if qb.entry != nil && qb.entry.key == key {
		return qb.entry
	}
	dist, priority := Balanced, int32(-1)
	if cfg := qb.core.configFor(qb.name); cfg != nil && cfg.Distribution != Unavailable && cfg.IngressPhase != cfg.EgressPhase {
		dist, priority = cfg.Distribution, int32(cfg.Priority)
	}
	qb.releaseEntry()
	qb.entry = qb.core.ensureAddress(key, dist, priority)
	qb.entry.refs++
	return qb.entry
}

func (qb *queueBinding) releaseEntry() {
	if a := qb.entry; a != nil {
		qb.entry = nil
		a.refs--
		qb.core.dropIfUnused(a)
	}
}

// leaveWaypoint switches the client's link from ordinary routing to its own links to the queue's
// brokers. It removes the link from the address table, so that its credit comes from the brokers.
func (qb *queueBinding) leaveWaypoint() {
	var a *addressEntry // the address that management shows for the link
	if qb.name != "" {
		if held := qb.holdEntry(); qb.Kind != bindstate.Relay {
			a = held
		}
	}
	qb.State = bindstate.Direct
	if qb.Kind == bindstate.Anonymous {
		return
	}
	end := &queueEnd{relay: qb.Kind == bindstate.Relay, consumer: !qb.isSender(), entry: a, kept: qb.kept, external: qb.External}
	if qb.requested != nil {
		end.defaultOutcome, end.browses = qb.requested.DefaultOutcome, qb.browses()
	}
	if end.browses && !end.relay {
		qb.browser = &browser{}
	}
	end.browser = qb.browser
	qb.near().useQueue(end)
}

// useWaypoint ends the client's own links to brokers, and binds its link to the address table. Its
// messages are then routed one by one, through links to the queue that all clients share.
func (qb *queueBinding) useWaypoint() {
	if qb.State == bindstate.Waypoint && qb.entry.key == qb.entryKey() {
		return
	}
	for _, bl := range slices.Clone(qb.links) {
		bl.retire()
	}
	if qb.client.bound { // the link may be bound at the wrong phase
		qb.leaveWaypoint()
	}
	qb.replyToAttach(nil)
	if qb.isClosed() {
		return
	}
	a := qb.holdEntry()
	qb.State = bindstate.Waypoint
	qb.near().useTable(a)
}
