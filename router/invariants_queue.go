package router

// This file checks the state of clients' links to queues. invariants.go lists the contracts.

import (
	"slices"

	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/outbox"
)

func (k *invariantCheck) checkBindings() {
	holds := make(map[*addressEntry]int)
	for name, bindings := range k.queueBindings.byName {
		for qb := range bindings {
			k.require(qb.name == name && qb.State != bindstate.Closed, qb, "a registered binding must have its name and be open")
			k.require(qb.client.removed == (qb.State == bindstate.Leaving), qb, "it must end with its link")
			hasLostConsumerLink := !qb.isSender() && len(qb.lost) > 0
			k.require(qb.State != bindstate.Leaving || qb.departure != nil || qb.flushing || hasLostConsumerLink, qb,
				"it must leave within a time limit, unless it has messages to send or a lost consumer link to end")
			owner := qb.client.binding
			if qb.Kind == bindstate.Anonymous {
				owner = qb.client.conn.anonymous.byLink[qb.client][name]
			}
			k.require(owner == qb || qb.flushing, qb, "its link must refer back to it")
			k.require(qb.State != bindstate.Waypoint || len(qb.links) == 0, qb, "it must not use both the waypoint and broker links")
			k.require(qb.Kind != bindstate.Relay || len(qb.links) == 1, qb, "a relay must have one broker link")
			if qb.entry != nil {
				holds[qb.entry]++
			}
			k.checkBrokerLinks(qb)
		}
	}
	for a, n := range holds {
		k.require(k.inTable(a) && a.refs-a.hops >= n, a, "its bindings must hold it in the table")
	}
}

func (k *invariantCheck) checkBrokerLinks(qb *queueBinding) {
	for i, bl := range qb.links {
		k.require(bl.binding == qb && !bl.retired && !bl.ended, qb, "its broker links must be its own and in service")
		k.require(!bl.link.removed, qb, "it must drop a broker link that has ended")
		sameHost := func(y *brokerLink) bool { return y.queueHost == bl.queueHost }
		k.require(!slices.ContainsFunc(qb.links[:i], sameHost), qb, "it must have at most one broker link to each host")
	}
}

func (k *invariantCheck) checkCalls() {
	for call, host := range k.calls {
		k.require(call.link != nil && !call.link.removed, host, "a watched call to it must be in progress")
	}
}

// checkTransactions checks a connection's open transactions, and returns the bytes charged for
// them.
func (k *invariantCheck) checkTransactions(lc *lockedConn) (charged int) {
	all := lc.transactions
	if all == nil {
		return 0
	}
	all.own.Check(k.requirer(lc.Conn))
	for open := range all.own.All {
		t := open.(*transaction)
		k.require(t.Sealed() || !t.coordinator.closed, lc.Conn, "a transaction must end with its coordinator")
		k.require((t.charged > 0) == (len(t.deferred) > 0), lc.Conn, "a transaction must be charged for its deferred messages")
		charged += t.charged
	}
	return charged
}

// allBindings iterates over the open bindings, each of which connects a client's link to a queue or
// topic.
func (k *invariantCheck) allBindings(yield func(*queueBinding) bool) {
	for _, bindings := range k.queueBindings.byName {
		for qb := range bindings {
			if !yield(qb) {
				return
			}
		}
	}
}

func (k *invariantCheck) buffersByConn() map[*Conn][]*outbox.Buffer {
	buffers := map[*Conn][]*outbox.Buffer{}
	for qb := range k.allBindings {
		if qb.kept != nil {
			buffers[qb.client.conn] = append(buffers[qb.client.conn], qb.kept)
		}
	}
	return buffers
}

func (k *invariantCheck) checkQueueConsumers() {
	consumers := map[*addressEntry]int{}
	for qb := range k.allBindings {
		if qe := qb.client.queueEnd; qe != nil && qe.consumer {
			consumers[qe.entry]++
		}
	}
	for _, a := range k.table {
		k.requireCount(a, "the count of consumers with broker links", int(a.queueConsumers.Load()), consumers[a])
	}
}

// checkExternalShards checks the timers for the queues of external brokers: a queue is marked as
// full only for a pause after a rejection, and a consumer that polls several queues has a timer.
func (k *invariantCheck) checkExternalShards() {
	polling := 0
	for qb := range k.allBindings {
		for _, bl := range qb.links {
			pauseIsOver := k.now()-bl.rejectedAt.Load() > int64(2*fullPause) // doubled, to leave the timer time to run
			k.require(!bl.private || !bl.full.Load() || !pauseIsOver, qb, "an external shard must be marked as full only for a pause after a rejection")
		}
		qb.client.conn.lock()
		polling += oneIf(qb.client.usesQueue() && qb.client.queueEnd.polling.dueAt != 0)
		qb.client.conn.unlock()
	}
	k.require(polling <= int(k.shardPolls.Load()), "external queues", "a consumer that polls its shards must have a timer")
}

// checkShardTurns checks that a connection's consumers and transactions, and their shard turns,
// refer to each other.
func (k *invariantCheck) checkShardTurns(lc *lockedConn, links []*link) {
	turns, open := map[*shardTurn]bool{}, map[*transaction]bool{}
	for _, l := range links {
		if qe := l.queueEnd; qe != nil && qe.shards.turn != nil {
			turns[qe.shards.turn] = true
			k.require(slices.Contains(qe.shards.turn.consumers, l.out), l, "a consumer must be listed in its shard turn")
		}
	}
	if lc.transactions != nil {
		for host := range lc.transactions.own.All {
			t := host.(*transaction)
			open[t] = true
			if turn := t.shards.turn; turn != nil {
				turns[turn] = true
				k.require(slices.Contains(turn.open, t), lc.Conn, "an open transaction must be listed in its shard turn")
			}
		}
	}
	for turn := range turns {
		for _, out := range turn.consumers {
			k.require(out.usesQueue() && out.queueEnd.shards.turn == turn, &out.link, "a consumer that has left a shard turn must not be listed in it")
		}
		for _, t := range turn.open {
			k.require(open[t] && t.shards.turn == turn, lc.Conn, "a transaction that has ended must not hold a shard turn")
		}
	}
}

func (k *invariantCheck) checkCatalog() {
	brokered := 0
	for _, cfg := range k.AddressConfigs() {
		brokered += oneIf(cfg.Brokered)
	}
	k.requireCount("catalog", "the count of brokered address configurations", k.catalog.Brokered(), brokered)
}
