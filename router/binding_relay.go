package router

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/gate"
)

// relayToBroker extends the broker link l by one hop towards its broker. The peer is another
// router, or a queue that forwards its messages.
func (co *core) relayToBroker(l *link, a *amqp.Attach, p gate.Permit, to queuelink.Address) {
	qb := co.newBinding(bindstate.Relay, l, p.Name())
	to.Queue = qb.name
	l.binding, qb.queueHost, qb.pendingAttach = qb, to.Host, a.Clone()
	qb.External = to.Host.IsExternal()
	if next, _ := co.routeAndCost(to.Host, to.Queue); next == nil || (next == l.conn && !next.Embedded()) {
		qb.fail(errNoRoute)
		return
	}
	if l.out != nil && l.conn.sponsor() != "" && queuelink.IsOwned(to.Queue) && !qb.hasCreatorBeside() {
		qb.fail(queuelink.NotOwner(to.Queue))
		return
	}
	qb.relaysCreator = l.in != nil && queuelink.IsTemporary(to.Queue) && queuelink.ParseTopicClient(a.Properties).Action == queuelink.Create
	if l.in != nil {
		qb.near().prepareRelay(a, to)
	} else {
		qb.requested = queueSourceOptions(qb.pendingAttach.Source)
		if _, browses := queuelink.ParsePlaces(a.Properties); browses || (qb.External && qb.browses()) {
			qb.browser = &browser{}
		}
	}
	if q := co.catalog.Lookup(to.Queue); q != nil {
		qb.Template = q.Template
	}
	qb.leaveWaypoint()
	next := &amqp.Attach{Role: a.Role, Source: qb.pendingAttach.Source, Target: qb.pendingAttach.Target, Properties: qb.pendingAttach.Properties}
	if a.DesiredCapabilities.HasSymbol(queuelink.Resume) {
		next.DesiredCapabilities = queuelink.ResumeCapabilities
	}
	qb.attachBrokerLink(to.Host, next)
}

// hasCreatorBeside reports whether the connection of a relayed link to a temporary queue or topic
// also carries the link that created that node. Only then may a restricted peer consume from a node
// that has an owner (QUEUE 8.6).
func (qb *queueBinding) hasCreatorBeside() bool {
	for other := range qb.core.queueBindings.byName[qb.name] {
		if other.relaysCreator && other.client.conn == qb.client.conn && other.queueHost == qb.queueHost && other.pendingAttach == nil {
			return true
		}
	}
	return false
}

// endRelay ends the broker link of a relay whose link from the previous router has ended. After a
// loss, a consumer's broker link stays for timing.ConsumerGrace, so that the broker reserves its
// messages, groups and role for the link that resumes it. The router waits, and not the broker,
// because only routing can distinguish a router that is gone from a path that has changed.
func (bl *brokerLink) endRelay() {
	co, near := bl.binding.core, bl.binding.client
	end := bl.binding.near().describeEnd()
	detached, err := end.detached, end.err
	edgeGone := near.conn.opts.Role == RoleEdge && co.opts.Mode == Interior && end.peerGone && !co.stopping.Load()
	brokerStops := end.leaving && co.stopsBrokers && bl.link.conn.opts.Broker != ""
	switch {
	case bl.far().holdsReturns():
		bl.retire()
	case bl.private: // the client's router has awaited the outcomes, or sends the messages again
		bl.stopNewDeliveries()
		bl.detach()
	case !bl.mayResume() || (detached && !queuelink.IsLoss(err)):
		bl.retire()
	case !bl.up:
		bl.farewell = errPathLost
		bl.retire()
	case bl.binding.isSender() || edgeGone || (detached && err.Condition == queuelink.ClientLost):
		bl.farewell = errClientLost
		bl.retire()
	default:
		bl.stopNewDeliveries()
		grace := timing.ConsumerGrace
		if near.conn.abortReason.Load() == errUplinkSilent { // the other router detects the dead uplink later
			grace += max(0, time.Duration(near.conn.lastRead.Load()+near.conn.heartbeatTimeout()-co.now())) + heartbeatInterval
		} else if brokerStops { // the edge router may have no other uplink, and returns after the restart
			grace = timing.NodeGrace
		}
		co.queueBindings.graces[bl] = co.after(grace, bl.endGrace)
		bl.checkGrace()
	}
}

// checkGrace stops keeping a lost consumer's link to the broker open for resumption, if the
// consumer's router has become unreachable.
func (bl *brokerLink) checkGrace() {
	if n := bl.binding.core.nodes[bl.clientRouter]; n != nil && n.unreachable() {
		bl.endGrace()
	}
}

func (bl *brokerLink) endGrace() {
	bl.farewell = errClientLost
	if bl.binding.core.stopping.Load() { // the client is not lost; this router is stopping
		bl.farewell = errPathLost
	}
	bl.detach()
}
