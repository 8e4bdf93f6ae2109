package router

import (
	"slices"

	"qdrouter/address"
	"qdrouter/router/internal/bindstate"
)

// This file moves a binding's link into and out of the address table (QUEUE 4.3), and keeps the entry that has its statistics.

// ordinaryAddress returns how a new link to the name would be attached. ok is true if no queue, template or waypoint has the name any
// more, and the address is available.
func (b *queueBinding) ordinaryAddress() (v attachDecision, ok bool) {
	r := b.r
	if b.Kind == bindstate.Relay || b.Template || r.catalog.MayServe(b.name) {
		return v, false
	}
	cfg := r.configFor(b.name)
	v = r.resolver.resolveAddress(address.NameOf(b.name), nil, RoleNormal, !b.isSender())
	return v, v.refusal == nil && !v.mustExist && v.key.Text() == b.name && (cfg == nil || cfg.IngressPhase == cfg.EgressPhase)
}

// entryKey returns the key of the link's side of the queue's waypoint, or that of its ordinary address once the queue is gone.
func (b *queueBinding) entryKey() address.Key {
	if v, ok := b.ordinaryAddress(); ok {
		return v.key
	}
	phase, egress := b.r.waypoints.phases(b.name)
	if !b.isSender() && !b.Template {
		phase = egress
	}
	return address.MobileKey(phase, b.name)
}

// holdEntry returns the address entry that has the link's statistics, and pins it in the table until releaseEntry.
func (b *queueBinding) holdEntry() *addressEntry {
	key := b.entryKey()
	if b.entry != nil && b.entry.key == key {
		return b.entry
	}
	dist, priority := Balanced, int32(-1)
	if cfg := b.r.configFor(b.name); cfg != nil && cfg.Distribution != Unavailable && cfg.IngressPhase != cfg.EgressPhase {
		dist, priority = cfg.Distribution, int32(cfg.Priority)
	}
	b.releaseEntry()
	b.entry = b.r.ensureAddress(key, dist, priority)
	b.entry.refs++
	return b.entry
}

func (b *queueBinding) releaseEntry() {
	if a := b.entry; a != nil {
		b.entry = nil
		a.refs--
		b.r.dropIfUnused(a)
	}
}

// leaveWaypoint removes the link from the address table, so that its credit comes from broker links.
func (b *queueBinding) leaveWaypoint() {
	var a *addressEntry // the address that management shows for the link
	if b.name != "" {
		if held := b.holdEntry(); b.Kind != bindstate.Relay {
			a = held
		}
	}
	b.State = bindstate.Direct
	if b.Kind == bindstate.Anonymous {
		return
	}
	end := &directEnd{relay: b.Kind == bindstate.Relay, consumer: !b.isSender(), entry: a, kept: b.kept, external: b.External}
	if b.requested != nil {
		end.defaultOutcome, end.browses = b.requested.DefaultOutcome, b.browses()
	}
	if end.browses && !end.relay {
		b.browser = &browser{}
	}
	end.browser = b.browser
	b.near().useQueue(end)
}

// useWaypoint binds the link to the address table, on its side of the queue's waypoint.
func (b *queueBinding) useWaypoint() {
	if b.State == bindstate.Waypoint && b.entry.key == b.entryKey() {
		return
	}
	for _, x := range slices.Clone(b.links) {
		x.retire()
	}
	if b.client.bound { // it may be at the wrong phase
		b.leaveWaypoint()
	}
	b.replyToAttach(nil)
	if b.isClosed() {
		return
	}
	a := b.holdEntry()
	b.State = bindstate.Waypoint
	b.near().useTable(a)
}
