package router

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/outbox"
)

// Each file NAME_host.go connects the router to an internal package that makes decisions. The
// package's tests use a fake router, and so cannot notice a call that the real router omits. This
// file and invariants_*.go therefore check the following contracts.
//
//   - binding_host.go: a binding and its links refer to each other, and an address counts exactly
//     its consumers that use broker links. An external shard is marked as full only for a pause
//     after its latest rejection, and a consumer that polls shards has a timer.
//   - catalog_host.go: the catalog counts exactly the address configurations with Brokered. Its
//     other calls are notices, which leave nothing to recount.
//   - clientid_host.go: a client's claim for an id is in the table, and ends with its connection.
//     The connections of a broker's own listener are not visible to the check.
//   - credit.go: a sender's unused credit, its messages in flight and its account add up to its
//     window.
//   - deflate_host.go: a connection compresses only if both routers have agreed to that.
//   - fair_host.go: every delivery that waits for another router has an arrival time in the fair
//     queue, and an empty link refers to no flow. The scheduler's counts equal the links that wait.
//     Every sender that has left is counted as a departure.
//   - gate_host.go: the counts that policy limits equal the peer's open links.
//   - incident_host.go: nothing to conserve. It only adds to a history that bounds itself.
//   - merge_host.go: nothing to conserve. Each request ends by itself, and package merge owns the
//     rest.
//   - meter_host.go: the meter is busy exactly while a link waits for a fair turn.
//   - outbox_host.go: a connection has one buffer for each open binding of its senders. A buffer's
//     counts equal its messages, and those are charged to their session and connection.
//   - shardturn_host.go: a shard turn lists exactly the consumers and open transactions that refer
//     to it.
//   - txn_host.go: a transaction ends with its coordinator, has at most one discharge, and is
//     charged for its deferred messages.
//   - window_host.go: the use of the pool equals the sum of the enlargements of the open senders.

// CheckInvariants returns an error that lists every broken invariant of the router's state, or nil.
// It is meant for tests: it changes nothing, but holds up the core while it visits every address,
// link and unsettled delivery.
//
// Deliveries may be in flight and peers may be failing, but the router's goroutines must be idle,
// as they are after synctest.Wait. It must not be called from the core.
func (r *Router) CheckInvariants() error { return r.checkInvariants(true) }

// checkInvariants returns an error that lists every broken invariant, or nil. Unless idle is set,
// it leaves out the invariants that a running goroutine breaks for a moment.
func (r *Router) checkInvariants(idle bool) error {
	k := &invariantCheck{core: r.enterCore(true), idle: idle, endedFlows: map[any]bool{}}
	defer k.leaveCore()
	k.pausedCopies = r.countPausedCopies()
	links, _ := r.links.all()
	linksOf := make(map[*Conn][]*link)
	for _, l := range links {
		linksOf[l.conn] = append(linksOf[l.conn], l)
	}
	conns, buffersOf := r.allConns(), k.buffersByConn()
	for _, c := range conns {
		lc := c.lock()
		k.checkConn(lc, linksOf[c], buffersOf[c])
		lc.unlock()
		delete(linksOf, c)
	}
	if idle {
		for c, left := range linksOf {
			k.failf(c, "has ended, but %d of its links are registered", len(left))
		}
		k.checkBudgets(conns)
		k.checkCredit(links)
		k.checkWindowPool()
		k.checkDepartures()
		k.checkClientIDs(conns)
		k.checkExternalShards()
	}
	k.checkAddresses()
	k.checkRoutes()
	k.checkBindings()
	k.checkQueueConsumers()
	k.checkCalls()
	k.checkCatalog()
	return errors.Join(k.broken...)
}

// An invariantCheck collects broken invariants. It acts as the core.
type invariantCheck struct {
	*core
	idle   bool
	broken []error

	pausedCopies map[*outLink]int // the messages that have been routed to a link, and wait in paused readers

	// Sums over the connections.
	enlargedBytes int64        // the bytes by which senders' windows are enlarged
	endedFlows    map[any]bool // the connections and sessions whose senders have left
}

// countPausedCopies counts, by link, the messages in the batches of paused readers.
func (r *Router) countPausedCopies() map[*outLink]int {
	r.memory.mu.Lock()
	defer r.memory.mu.Unlock()
	counts := map[*outLink]int{}
	for _, w := range r.memory.paused {
		for _, i := range w.batch.pending {
			for _, o := range w.batch.work[i].transfers {
				counts[o.out] += oneIf(o.kind != transferChunk)
			}
		}
	}
	return counts
}

// failf records a broken invariant of subject.
func (k *invariantCheck) failf(subject any, format string, args ...any) {
	switch s := subject.(type) {
	case *Conn:
		subject = fmt.Sprintf("[C%d]", s.opts.ID)
	case *link:
		subject = fmt.Sprintf("[C%d][L%d]", s.conn.opts.ID, s.id)
	case *addressEntry:
		subject = fmt.Sprintf("address %q", s.key)
	case *node:
		subject = "router " + s.id
	case *queueBinding:
		subject = fmt.Sprintf("[C%d][L%d] binding to %q", s.client.conn.opts.ID, s.client.id, s.name)
	}
	k.broken = append(k.broken, fmt.Errorf("%v: %s", subject, fmt.Sprintf(format, args...)))
}

// require records the invariant rule of subject as broken unless it holds.
func (k *invariantCheck) require(holds bool, subject any, rule string) {
	if !holds {
		k.failf(subject, "%s", rule)
	}
}

// requirer binds require to one subject, in the form that the Check methods of the internal
// packages expect.
func (k *invariantCheck) requirer(subject any) func(holds bool, rule string) {
	return func(holds bool, rule string) { k.require(holds, subject, rule) }
}

// requireCount compares a counter of subject with the number that it must equal.
func (k *invariantCheck) requireCount(subject any, counter string, got, want int) {
	if got != want {
		k.failf(subject, "%s is %d, want %d", counter, got, want)
	}
}

// inTable reports whether a is the table's entry for its key.
func (k *invariantCheck) inTable(a *addressEntry) bool { return a != nil && k.table[a.key] == a }

func (k *invariantCheck) checkAddresses() {
	for key, a := range k.table {
		k.require(a.key == key && !a.removed.Load(), a, "a table entry must have its key and not be marked as removed")
		k.require(a.inUse() || k.waypoints.keepsCounters(a) || !k.catalog.IsSettled(), a, "an unused entry must leave the table")
		k.require(0 <= a.hops && a.hops <= a.refs, a, "the references must include those of exchanges")
		if f := a.fallback; f != nil {
			k.require(k.inTable(f) && f.fallbackFor == a, a, "its fallback must be in the table and refer back to it")
		}
		consumers := a.outs.appendTo(nil)
		for i, out := range consumers {
			k.require(out.bound && !out.removed && out.consumerIndex == i, a, "a consumer must be a bound link that knows its index")
		}
		for in := range a.ins {
			k.require(!in.removed && in.addr.Load() == a, a, "a producer must be a live link to this address")
		}
		for _, n := range a.remotes {
			_, mapped := n.mapped[key]
			builtIn := a == n.addr || slices.Contains(k.floodAddresses, a)
			k.require(k.nodes[n.id] == n && (mapped || builtIn), a, "a remote destination must be a known router that maps it")
		}
		f := a.fwd.Load()
		reachable := slices.DeleteFunc(slices.Clone(a.remotes), (*node).unreachable)
		k.require(slices.Equal(f.outs.appendTo(nil), consumers), a, "the forwarding set must have its consumers")
		k.require(slices.Equal(f.remotes, reachable), a, "the forwarding set must have its reachable routers")
		k.checkWaitingLinks(a)
	}
}

func (k *invariantCheck) checkWaitingLinks(a *addressEntry) {
	a.waiting.mu.Lock()
	defer a.waiting.mu.Unlock()
	for i, in := range a.waiting.links {
		k.require(in.waitingIndex == i+1, a, "a link that waits for credit must know its index")
	}
}

func (k *invariantCheck) checkRoutes() {
	k.require(maps.Equal(*k.nodesView.Load(), knownNodes(k.nodes)), "routes", "readers must see the routers that the core knows")
	indexes := map[int]bool{0: true}
	for _, n := range k.nodes {
		k.require(!indexes[n.index], n, "its index must be unique")
		indexes[n.index] = true
		k.require(k.inTable(n.addr), n, "its address must be in the table")
		if via := n.route.Load().via; via != nil {
			k.require(k.neighbourByLink[via.link] == via && via.up, n, "its route must use a neighbour with a control link")
		}
		for key := range n.mapped {
			a := k.table[key]
			k.require(a != nil && slices.Contains(a.remotes, n), n, "it must be a destination of each address that it maps")
		}
	}
	up := 0
	for _, near := range k.neighbourByLink {
		if near.up {
			up++
		}
	}
	k.requireCount("routes", "the count of neighbours", int(k.neighbours.Load()), up)
}

// checkConn checks the state that a connection's lock guards. links are the connection's registered
// links, and buffers are the outbox buffers of its open bindings.
func (k *invariantCheck) checkConn(lc *lockedConn, links []*link, buffers []*outbox.Buffer) {
	charged := lc.outputCharged + k.checkTransactions(lc) + lc.outboxes.Check(buffers, k.requirer(lc.Conn))
	k.checkWindows(links)
	k.checkFairOutput(lc, links)
	k.checkCompression(lc)
	k.checkShardTurns(lc, links)
	if k.idle {
		k.checkLeftSenders(lc, links)
		k.checkLinkCounts(lc)
	}
	for _, l := range links {
		k.checkLink(l)
		if l.in != nil {
			k.checkInLink(l.in)
		} else {
			k.checkOutLink(lc, l.out)
			charged += l.out.queuedBytes
		}
	}
	lc.eng.Sessions(func(s *amqp.Session) {
		if sess, ok := s.Owner.(*session); ok {
			k.checkSession(sess)
		}
	})
	// The account is also charged for requests and incomplete messages, which other goroutines own.
	if used := lc.account.Used.Load(); used < int64(charged) {
		k.failf(lc.Conn, "is charged %d bytes, but holds at least %d", used, charged)
	}
	anonymous := 0
	for _, bindings := range lc.anonymous.byLink {
		anonymous += len(bindings)
	}
	k.requireCount(lc.Conn, "the count of anonymous bindings", lc.anonymous.count, anonymous)
}

// checkLink checks a link whose connection is locked.
func (k *invariantCheck) checkLink(l *link) {
	k.require(!l.removed, l, "a removed link must leave the registry")
	k.require(!l.bound || !l.usesQueue(), l, "a link must not use both the address table and broker links")
	if qb := l.binding; qb != nil {
		_, registered := k.queueBindings.byName[qb.name][qb]
		k.require(registered, l, "its binding must be registered")
		if l.usesQueue() {
			for _, bl := range l.queueEnd.links {
				k.require(slices.Contains(qb.links, bl), l, "its deliveries must use the broker links of its binding")
			}
		}
	}
	if bl := l.brokerLink; bl != nil && !bl.retired {
		k.require(bl.binding.State != bindstate.Closed && slices.Contains(bl.binding.links, bl), l, "a broker link in service must belong to an open binding")
	}
	if l.closed {
		k.require(l.counts.Unsettled == 0 && l.counts.Undelivered == 0, l, "a closed link must have no deliveries")
	}
}

func (k *invariantCheck) checkInLink(in *inLink) {
	l := &in.link
	if in.bound {
		a := in.addr.Load() // not in the table if it is a private inbox
		_, listed := a.ins[in]
		k.require(listed && !a.removed.Load(), l, "a bound link must be a producer of its address")
	}
	unsettled, old, advanced := 0, 0, 0
	var prev *delivery
	for d := in.first; d != nil && d.prev == prev; d = d.next {
		k.require(d.kept == (d.keptMessage() != nil), l, "a kept delivery must have an entry in its buffer")
		k.require(d.in == in && in.sess.in.Get(d.id) == d, l, "an unsettled delivery must be in its session's table")
		unsettled++
		old += oneIf(d.old)
		advanced += oneIf(d.creditAdvanced)
		prev = d
	}
	k.require(in.last == prev, l, "the list of unsettled deliveries must be linked in both directions")
	k.requireCount(l, "the count of unsettled deliveries", int(in.counts.Unsettled), unsettled)
	k.requireCount(l, "the count of old deliveries", in.oldCount, old)
	k.requireCount(l, "the count of deliveries with advanced credit", int(in.advancedUnsettled.Load()), advanced)
	if in.credit.Pending() > 0 && !in.closed {
		hasEnough := in.isLimitedByBytes() && in.amqp.CreditOut() > 0
		k.require(in.credit.IsWithheld() || in.credit.WaitsForMemory() || hasEnough, l,
			"credit that is held back must wait for a consumer, for memory, or for a sender of large messages to use the credit that it has")
	}
}

func (k *invariantCheck) checkOutLink(lc *lockedConn, out *outLink) {
	l := &out.link
	if out.bound {
		a := out.addr
		listed := k.inTable(a) && out.consumerIndex < a.outs.len() && a.outs.at(out.consumerIndex) == out
		k.require(listed, l, "a bound link must be a consumer of its address")
	}
	unsettled, old := 0, 0
	var prev *deliveryCopy
	for dc := out.first; dc != nil && dc.prev == prev; dc = dc.next {
		k.require(dc.out == out && out.sess.out.Get(dc.id) == dc, l, "an unsettled delivery must be in its session's table")
		unsettled++
		old += oneIf(dc.old)
		prev = dc
	}
	k.require(out.last == prev, l, "the list of unsettled deliveries must be linked in both directions")
	k.requireCount(l, "the count of unsettled deliveries", int(out.counts.Unsettled), unsettled)
	k.requireCount(l, "the count of old deliveries", out.oldCount, old)

	queued, charged, streams, load := 0, 0, 0, unsettled
	for it := range out.queue.all() {
		queued++
		charged += it.charged
		streams += oneIf(it.stream != nil)
		listed := it.started && !out.presettles // counted as unsettled, or settled by the receiver
		load += oneIf(it.settled || (it.copy != nil && !listed))
	}
	k.requireCount(l, "the length of the queue", out.queue.len(), queued)
	if out.isRouted() { // the transfers of a routed link may also wait in the session's lane
		return
	}
	k.requireCount(l, "the count of undelivered deliveries", int(out.counts.Undelivered), queued)
	if streams == 0 { // the chunks of a stream are charged apart from its entry
		k.requireCount(l, "the charge for the queue", out.queuedBytes, charged)
	}
	for key, order := range lc.streams.orders {
		for _, step := range order.steps {
			if key.chosen == out && step.out != out {
				load += step.queued
			}
			if step.out == out {
				k.require(step.queued > 0 && step.queued <= queued, l, "a step of a sender's order must count queued deliveries")
			}
		}
	}
	if k.idle {
		k.requireCount(l, "the load", int(out.load.Load()), load+k.pausedCopies[out])
	}
	if queued > 0 && streams == 0 && out.up && !out.awaitsEarlierMessages() && out.amqp.Credit() > 0 && k.idle {
		k.require(out.awaitsFairTurn() || slices.Contains(lc.blockedLinks, out), l, "a queued delivery that has credit must wait for output space")
	}
}

// checkSession checks that the session's tables have no delivery that its link has dropped.
func (k *invariantCheck) checkSession(sess *session) {
	sess.in.All(func(_ amqp.Serial, d *delivery) bool {
		listed := d.in != nil && (d.prev != nil || d.in.first == d)
		k.require(listed, sess.conn, "a received delivery in a session's table must be in its link's list")
		return true
	})
	sess.out.All(func(_ amqp.Serial, dc *deliveryCopy) bool {
		listed := dc.out != nil && (dc.prev != nil || dc.out.first == dc)
		k.require(listed, sess.conn, "a sent delivery in a session's table must be in its link's list")
		return true
	})
}

// checkBudgets compares the router's budgets with the accounts of its connections.
func (k *invariantCheck) checkBudgets(conns []*Conn) {
	var messages, links int64
	for _, c := range conns {
		messages += c.account.Used.Load()
		links += c.linkAccount.Used.Load()
	}
	k.requireCount("memory", "the charge for links", int(k.linkBudget.Used.Load()), int(links))
	// A connection that has ended stays charged until its requests are answered and its
	// transactions are discharged.
	if used := k.budget.Used.Load(); used < messages {
		k.failf("memory", "the charge for messages is %d, but the connections hold %d", used, messages)
	}
}

func oneIf(b bool) int {
	if b {
		return 1
	}
	return 0
}
