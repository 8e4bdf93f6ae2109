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
		for b := range bindings {
			k.require(b.name == name && b.State != bindstate.Closed, b, "a registered binding must have its name and be open")
			k.require(b.client.removed == (b.State == bindstate.Leaving), b, "it must end with its link")
			k.require(b.State != bindstate.Leaving || b.departure != nil || b.flushing || (!b.isSender() && len(b.lost) > 0), b,
				"it must leave within a time limit, unless it has messages to send or a lost consumer link to end")
			owner := b.client.binding
			if b.Kind == bindstate.Anonymous {
				owner = b.client.conn.anonymous.byLink[b.client][name]
			}
			k.require(owner == b || b.flushing, b, "its link must refer back to it")
			k.require(b.State != bindstate.Waypoint || len(b.links) == 0, b, "it must not use both the waypoint and broker links")
			k.require(b.Kind != bindstate.Relay || len(b.links) == 1, b, "a relay must have one broker link")
			if b.entry != nil {
				holds[b.entry]++
			}
			k.checkBrokerLinks(b)
		}
	}
	for a, n := range holds {
		k.require(k.inTable(a) && a.refs-a.hops >= n, a, "its bindings must hold it in the table")
	}
}

func (k *invariantCheck) checkBrokerLinks(b *queueBinding) {
	for i, x := range b.links {
		k.require(x.binding == b && !x.retired && !x.ended, b, "its broker links must be its own and in service")
		k.require(!x.link.removed, b, "it must drop a broker link that has ended")
		sameHost := func(y *brokerLink) bool { return y.host == x.host }
		k.require(!slices.ContainsFunc(b.links[:i], sameHost), b, "it must have at most one broker link to each host")
	}
}

func (k *invariantCheck) checkCalls() {
	for c, host := range k.calls {
		k.require(c.link != nil && !c.link.removed, host, "a watched call to it must be in progress")
	}
}

// checkTransactions returns the bytes that c's transactions are charged.
func (k *invariantCheck) checkTransactions(c *lockedConn) (charged int) {
	all := c.transactions
	if all == nil {
		return 0
	}
	all.own.Check(k.requirer(c.Conn))
	for open := range all.own.All {
		t := open.(*transaction)
		k.require(t.Sealed() || !t.coordinator.closed, c.Conn, "a transaction must end with its coordinator")
		k.require((t.charged > 0) == (len(t.deferred) > 0), c.Conn, "a transaction must be charged for its deferred messages")
		charged += t.charged
	}
	return charged
}

// allBindings iterates over the bindings that are not closed.
func (k *invariantCheck) allBindings(yield func(*queueBinding) bool) {
	for _, bindings := range k.queueBindings.byName {
		for b := range bindings {
			if !yield(b) {
				return
			}
		}
	}
}

func (k *invariantCheck) buffersByConn() map[*Conn][]*outbox.Buffer {
	buffers := map[*Conn][]*outbox.Buffer{}
	for b := range k.allBindings {
		if b.kept != nil {
			buffers[b.client.conn] = append(buffers[b.client.conn], b.kept)
		}
	}
	return buffers
}

func (k *invariantCheck) checkDirectConsumers() {
	consumers := map[*addressEntry]int{}
	for b := range k.allBindings {
		if d := b.client.direct; d != nil && d.consumer {
			consumers[d.entry]++
		}
	}
	for _, a := range k.table {
		k.requireCount(a, "the count of consumers with broker links", int(a.directConsumers.Load()), consumers[a])
	}
}

// checkExternalShards checks that each full or polled external shard has a running timer.
func (k *invariantCheck) checkExternalShards() {
	polling := 0
	for b := range k.allBindings {
		for _, x := range b.links {
			pauseIsOver := k.now()-x.rejectedAt.Load() > int64(2*fullPause) // the margin is for the timer's own call
			k.require(!x.private || !x.full.Load() || !pauseIsOver, b, "an external shard must be marked as full only for a pause after a rejection")
		}
		b.client.conn.lock()
		polling += oneIf(b.client.direct != nil && b.client.direct.polling.dueAt != 0)
		b.client.conn.unlock()
	}
	k.require(polling <= int(k.shardPolls.Load()), "external queues", "a consumer that polls its shards must have a timer")
}

// checkShardTurns follows the references between a connection's consumers, its transactions and their turns, in both directions.
func (k *invariantCheck) checkShardTurns(c *lockedConn, links []*link) {
	turns, open := map[*shardTurn]bool{}, map[*transaction]bool{}
	for _, l := range links {
		if d := l.direct; d != nil && d.shards.turn != nil {
			turns[d.shards.turn] = true
			k.require(slices.Contains(d.shards.turn.consumers, l.out), l, "a consumer must be listed in its shard turn")
		}
	}
	if c.transactions != nil {
		for host := range c.transactions.own.All {
			t := host.(*transaction)
			open[t] = true
			if turn := t.shards.turn; turn != nil {
				turns[turn] = true
				k.require(slices.Contains(turn.open, t), c.Conn, "an open transaction must be listed in its shard turn")
			}
		}
	}
	for turn := range turns {
		for _, out := range turn.consumers {
			k.require(out.direct != nil && out.direct.shards.turn == turn, &out.link, "a consumer that has left a shard turn must not be listed in it")
		}
		for _, t := range turn.open {
			k.require(open[t] && t.shards.turn == turn, c.Conn, "a transaction that has ended must not hold a shard turn")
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
