package router

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/gate"
)

// relayToBroker extends a broker link by one hop towards its broker. Another router has attached it, or a queue that forwards.
func (r *core) relayToBroker(l *link, a *amqp.Attach, p gate.Permit, to queuelink.Address) {
	b := r.newBinding(bindstate.Relay, l, p.Name())
	to.Queue = b.name
	l.binding, b.host, b.pendingAttach = b, to.Host, a.Clone()
	b.External = to.Host.IsExternal()
	if next, _ := r.routeAndCost(to.Host, to.Queue); next == nil || (next == l.conn && !next.Embedded()) {
		b.fail(errNoRoute)
		return
	}
	if l.out != nil && l.conn.sponsor() != "" && queuelink.IsOwned(to.Queue) && !b.hasCreatorBeside() {
		b.fail(queuelink.NotOwner(to.Queue))
		return
	}
	b.relaysCreator = l.in != nil && queuelink.IsTemporary(to.Queue) && queuelink.ParseTopicClient(a.Properties).Action == queuelink.Create
	if l.in != nil {
		b.near().prepareRelay(a, to)
	} else {
		b.requested = queueSourceOptions(b.pendingAttach.Source)
		if _, browses := queuelink.ParsePlaces(a.Properties); browses || (b.External && b.browses()) {
			b.browser = &browser{}
		}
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

// endRelay ends the broker link of a relay whose previous link has ended. If that was lost, a consumer's link stays for
// timing.ConsumerGrace, so that the broker keeps its messages, groups and role for the successor. The wait is here, because only
// routing can tell a router that is gone from a path that has changed.
func (x *brokerLink) endRelay() {
	r, near := x.binding.r, x.binding.client
	end := x.binding.near().describeEnd()
	detached, err := end.detached, end.err
	edgeGone := near.conn.o.Role == RoleEdge && r.opts.Mode == Interior && end.peerGone && !r.stopping.Load()
	brokerStops := end.leaving && r.stopsBrokers && x.link.conn.o.Broker != ""
	switch {
	case x.far().holdsReturns():
		x.retire()
	case x.private: // the client's router has awaited the outcomes, or sends the messages again
		x.stopNewDeliveries()
		x.detach()
	case !x.mayResume() || (detached && !queuelink.IsLoss(err)):
		x.retire()
	case !x.up:
		x.farewell = errPathLost
		x.retire()
	case x.binding.isSender() || edgeGone || (detached && err.Condition == queuelink.ClientLost):
		x.farewell = errClientLost
		x.retire()
	default:
		x.stopNewDeliveries()
		grace := timing.ConsumerGrace
		if near.conn.abortReason.Load() == errUplinkSilent { // the other end notices that later
			grace += max(0, time.Duration(near.conn.lastRead.Load()+near.conn.heartbeatTimeout()-r.now())) + heartbeatInterval
		} else if brokerStops { // the edge router may have no other uplink, and returns after the restart
			grace = timing.NodeGrace
		}
		r.queueBindings.graces[x] = r.after(grace, x.endGrace)
		x.checkGrace()
	}
}

// checkGrace ends the wait for a successor if the client's router is unreachable.
func (x *brokerLink) checkGrace() {
	if n := x.binding.r.nodes[x.clientRouter]; n != nil && n.unreachable() {
		x.endGrace()
	}
}

func (x *brokerLink) endGrace() {
	x.farewell = errClientLost
	if x.binding.r.stopping.Load() { // it is this router that goes away
		x.farewell = errPathLost
	}
	x.detach()
}
