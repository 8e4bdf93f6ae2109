package router

import (
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/external"
	"qdrouter/router/internal/txn"
)

// This file gives a client one private link to each external queue, and moves that link to a better
// path (QUEUE 12.7).

// pathState is the part of a queueBinding that chooses among the paths to external queues.
type pathState struct {
	failedPaths      map[queuelink.Host]bool // the online paths to a broker on which an attach has failed
	hasTransactedAck bool                    // the consumer has acknowledged a message in a transaction
}

// choosePaths selects, from the online paths to a queue's brokers, those on which the client needs
// a link. For embedded brokers, these are all of them. For external brokers it selects one path to
// each broker's queue, by the client's transactions, earlier failures and cost. A transacted
// consumer gets only the queues on its coordinator's connection, if there are any.
func (qb *queueBinding) choosePaths(online []queuelink.Host) []queuelink.Host {
	if !qb.External {
		return online
	}
	maps.DeleteFunc(qb.failedPaths, func(host queuelink.Host, _ bool) bool { return !slices.Contains(online, host) })
	coordinators := qb.client.coordinatorConnections()
	var paths []external.Path
	for _, host := range qb.inTurn(online) {
		p := external.Path{Host: host, InUse: slices.Contains(qb.queueHosts, host) && qb.hasLinkTo(host), Failed: qb.failedPaths[host]}
		// A working consumer does not move to a cheaper path, because the broker would see a second
		// consumer. A browser never moves, because its next link would start at the head of the
		// queue.
		if qb.isSender() || !p.InUse {
			p.Cost = qb.costOfPath(host)
		}
		p.Coordinated = !qb.browses() && slices.ContainsFunc(coordinators, host.IsOn)
		paths = append(paths, p)
	}
	if qb.browses() {
		paths = external.WithoutRepeats(paths)
	}
	isTransacted := qb.hasTransactedAck || qb.client.conn.remote.Load().traits.TransactsBySession
	hosts, omitted := external.ChoosePaths(paths, isTransacted && !qb.isSender())
	if out := qb.client.out; out != nil {
		out.omitsShards.Store(omitted > 0)
	}
	return hosts
}

// costOfPath returns the routing cost to host, an external broker's queue, which must be online. An
// edge router knows no costs beyond its uplink, and adds one for a queue host that is not at its
// own interior router.
func (qb *queueBinding) costOfPath(host queuelink.Host) int32 {
	next, cost := qb.core.routeAndCost(host, qb.name)
	router, _ := host.Names()
	if qb.core.opts.Mode == Edge && next.opts.Role == RoleEdge && router != next.ContainerID() {
		cost++
	}
	return cost
}

// noteFailedPath records a failed attach, so that the queue's other paths are preferred. A second
// failure on one path means that all have failed, and clears the other paths' marks.
func (qb *queueBinding) noteFailedPath(host queuelink.Host) {
	if qb.failedPaths == nil {
		qb.failedPaths = map[queuelink.Host]bool{}
	}
	if qb.failedPaths[host] {
		maps.DeleteFunc(qb.failedPaths, func(other queuelink.Host, _ bool) bool { return other.ExternalQueue() == host.ExternalQueue() })
	}
	qb.failedPaths[host] = true
}

// coordinatorConnections returns the broker connections on which the transactions of a client's
// link may run. It uses the coordinators in the link's session. If there are none, and the client's
// transactions can span sessions, it uses the client's other coordinators.
func (l *link) coordinatorConnections() []queuelink.Host {
	var ofSession, others []queuelink.Host
	for _, p := range l.conn.routed.coordinators {
		switch {
		case p.in.removed:
		case p.in.sess == l.sess:
			ofSession = append(ofSession, p.broker)
		default:
			others = append(others, p.broker)
		}
	}
	if len(ofSession) > 0 || l.conn.remote.Load().traits.TransactsBySession {
		return ofSession
	}
	return others
}

// preferredRouter returns the router through which a client's new coordinator should reach its
// broker, so that none of the client's links to that broker has to move. It picks the router that
// an earlier coordinator uses, or else the router that a consumer in the same session uses. It
// returns "" if there is none.
func (l *link) preferredRouter() (router string) {
	if earlier := l.coordinatorConnections(); len(earlier) > 0 {
		router, _ = earlier[0].Names()
		return router
	}
	defer l.conn.lock().unlock()
	l.sess.s.Links(func(other *amqp.Link) {
		if out, ok := other.Owner.(*outLink); ok && out.hasBinding() && out.binding.External && len(out.binding.queueHosts) == 1 {
			router, _ = out.binding.queueHosts[0].Names()
		}
	})
	return router
}

// followCoordinator moves a client's links to external queues onto the broker connection that its
// new transaction coordinator p uses, before the client can declare a transaction.
func (co *core) followCoordinator(p *linkPair) {
	c := p.in.conn
	if p.broker == "" || !c.servesClients() {
		return
	}
	earlier := slices.DeleteFunc(c.routed.coordinators, func(other *linkPair) bool { return other.in.removed })
	isKnown := slices.ContainsFunc(earlier, func(other *linkPair) bool { return other.broker == p.broker })
	onlyItsSession := isKnown || c.remote.Load().traits.TransactsBySession
	c.routed.coordinators = append(earlier, p)
	var bindings []*queueBinding
	c.lock().forEachLink(func(l *link) {
		if onlyItsSession && l.sess != p.in.sess {
			return
		}
		if l.hasBinding() {
			bindings = append(bindings, l.binding)
		}
		bindings = slices.AppendSeq(bindings, maps.Values(c.anonymous.byLink[l]))
	})
	c.unlock()
	for _, qb := range bindings {
		if qb.External && qb.usesBrokerLinks() {
			qb.reconcile()
		}
	}
}

// noteTransactedAck notifies the core when a consumer of an external queue first acknowledges a
// message in a transaction, so that it is restricted to its coordinator's broker connection. The
// client's connection must be locked.
func (bl *brokerLink) noteTransactedAck(coordinator *linkPair, work *batch) {
	if !bl.feedsClient || bl.share.transacted || coordinator.broker == "" {
		return
	}
	bl.share.transacted = true
	work.post(event{kind: eventCall, call: func(*core) { bl.binding.confineTo(coordinator) }})
}

// confineTo restricts a transacted consumer to the queues on its coordinator's connection. Without
// such a queue the consumer is detached, because each failed commit would cost its messages a
// delivery attempt.
func (qb *queueBinding) confineTo(coordinator *linkPair) {
	if !qb.usesBrokerLinks() || qb.browses() {
		return
	}
	qb.hasTransactedAck = true
	qb.reconcile()
	isCoordinated := func(host queuelink.Host) bool { return host.IsOn(coordinator.broker) }
	if qb.usesBrokerLinks() && !coordinator.in.removed && len(qb.queueHosts) > 0 && !slices.ContainsFunc(qb.queueHosts, isCoordinated) {
		qb.fail(&amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: txn.SecondBroker + ", and this queue has no active autolink there"})
	}
}

// yieldTo ends the link, once it is idle, unless its path is among hosts, even if another path
// leads to the same broker. A consumer's link to an external broker is drained first, and
// pollShards ends it, because the broker counts a message in flight at the detach as a delivery
// attempt.
func (bl *brokerLink) yieldTo(hosts []queuelink.Host) {
	qb := bl.binding
	yields := !slices.Contains(hosts, bl.queueHost)
	holdsCredit := bl.private && bl.feedsClient && bl.up && !qb.browses()
	if yields && (!holdsCredit || len(hosts) == 0) {
		bl.retire()
	} else if holdsCredit {
		qb.core.withConnLocked(qb.client.conn, func(lc *lockedConn, work *batch) {
			if bl.share.Yielding != yields {
				bl.share.Yielding = yields
				lc.refreshQueueEnd(qb.client, work)
			}
		})
	}
}
