package router

import (
	"fmt"
	"sync/atomic"

	"qdrouter/amqp"
)

// countIngressRouter counts a delivery that entered the network at another router.
func (out *outLink) countIngressRouter(router int) {
	if more := router + 1 - len(out.ingressCounts); more > 0 {
		out.ingressCounts = append(out.ingressCounts, make([]uint64, more)...)
	}
	out.ingressCounts[router]++
}

// linkCounts holds the statistics of a link.
type linkCounts struct {
	LinkCounts
	rate     settleRate
	progress linkProgress
}

// settleRate counts settlements per second over the last five whole seconds (RT 6.1).
type settleRate struct {
	second  uint32
	buckets [6]uint32
}

// advance moves the window to now and clears the buckets that it passes.
func (s *settleRate) advance(now uint32) {
	for n := 0; s.second != now && n < len(s.buckets); n++ {
		s.second++
		if now-s.second >= uint32(len(s.buckets)) {
			s.second = now - uint32(len(s.buckets)) + 1
		}
		s.buckets[s.second%uint32(len(s.buckets))] = 0
	}
	s.second = now
}

func (s *settleRate) add(n, now uint32) {
	if s.second != now {
		s.advance(now)
	}
	s.buckets[now%uint32(len(s.buckets))] += n
}

// isRecent reports whether there was a settlement in the second now or the one before. It also advances
// the window.
func (s *settleRate) isRecent(now uint32) bool {
	s.advance(now)
	n := uint32(len(s.buckets))
	return s.buckets[now%n]+s.buckets[(now+n-1)%n] > 0
}

// perSecond returns the average over the five whole seconds before now, which is in seconds. It
// also advances the window.
func (s *settleRate) perSecond(now uint32) uint32 {
	s.advance(now)
	var sum uint32
	for i, n := range s.buckets {
		if uint32(i) != now%uint32(len(s.buckets)) {
			sum += n
		}
	}
	return sum / uint32(len(s.buckets)-1)
}

// countOutcome counts n deliveries that were settled with the outcome code. Only accepted and
// rejected ones count towards the settle rate. hasBacklog is as for noteSettled, and now is in seconds.
func (k *linkCounts) countOutcome(code uint64, n uint32, hasBacklog bool, now uint32) {
	k.progress.noteSettled(code, hasBacklog, now)
	switch code {
	case amqp.CodeAccepted:
		k.Accepted += uint64(n)
		k.rate.add(n, now)
	case amqp.CodeRejected:
		k.Rejected += uint64(n)
		k.rate.add(n, now)
	case amqp.CodeReleased:
		k.Released += uint64(n)
	case amqp.CodeModified:
		k.Modified += uint64(n)
	}
}

// countPresettled counts one presettled delivery, as dropped unless wanted is set.
func (k *linkCounts) countPresettled(wanted bool, now uint32) {
	k.Presettled++
	if wanted {
		k.rate.add(1, now)
		k.progress.noteMoved(now)
	} else {
		k.DroppedPresettled++
	}
}

// countDelay counts a delivery as delayed if it took more than 1 or 10 seconds.
func (k *linkCounts) countDelay(waited uint32) {
	if waited > 10 {
		k.Delayed10Sec++
	} else if waited > 1 {
		k.Delayed1Sec++
	}
}

// stuckAfter returns the age in seconds at which a delivery counts as stuck, and a link without
// credit as blocked (RT S4, S5).
func (r *Router) stuckAfter() uint32 {
	if r.opts.TestHooks {
		return 3
	}
	return 10
}

// scanStuckDeliveries calls scanLink for all links. now is in nanoseconds on the router's clock.
func (r *Router) scanStuckDeliveries(now int64) {
	before := uint32(max(0, now/1e9-int64(r.stuckAfter())))
	links, _ := r.links.all()
	for _, l := range links {
		r.scanLink(l, before, now)
	}
}

// scanLink updates the link's count of stuck deliveries and its blocked state, and logs when it
// becomes stuck or blocked. A delivery is stuck if it arrived earlier than before. before is in
// seconds and now in nanoseconds, both on the router's clock. It takes the connection's lock.
func (r *Router) scanLink(l *link, before uint32, now int64) {
	c := l.conn
	lc := c.lock()
	for l.markOld(before) {
		c.unlock() // lets waiting goroutines use the connection
		c.lock()
	}
	was, without := l.counts.Stuck, false
	if in := l.in; in != nil {
		l.counts.Stuck = uint64(in.oldCount)
		without = in.up && in.amqp.CreditOut() == 0
	} else {
		out := l.out
		l.counts.Stuck = uint64(out.oldCount + out.queue.oldCount)
		without = out.up && out.amqp.Credit() == 0
	}
	lc.updateBlocked(l, without, now)
	whose := ""
	if was == 0 && l.counts.Stuck > 0 {
		whose = lc.describeLink(l)
	}
	c.unlock()
	if whose != "" {
		r.logf("ROUTER_CORE", Info, "[C%d][L%d] Stuck delivery: At least one delivery on this link has been undelivered/unsettled for more than %d seconds%s",
			c.opts.ID, l.id, r.stuckAfter(), whose)
	}
}

// describeLink identifies a link and its peer for a log line. It uses the address of the attach,
// because the core may not have resolved the link yet.
func (lc *lockedConn) describeLink(l *link) string {
	var address string
	if l.in != nil {
		address = string(l.in.targetAddress)
	} else {
		address = l.out.source
	}
	return fmt.Sprintf(": address=%s container=%s host=%s", address, lc.ContainerID(), lc.opts.Host)
}

// updateBlocked sets whether the link counts as blocked, which it does after stuckAfter seconds
// without credit, and logs when it becomes so. without is true if it has no credit now.
func (lc *lockedConn) updateBlocked(l *link, without bool, now int64) {
	// A waypoint link is often idle, and a broker link only mirrors the credit of its client's
	// link, so neither counts as blocked.
	if !without || l.noCreditSince == 0 || l.waypoint || l.leadsToBroker() {
		l.blocked = false
		return
	}
	if n := (now - l.noCreditSince) / 1e9; n > int64(lc.r.stuckAfter()) {
		if !l.blocked {
			lc.r.logf("ROUTER_CORE", Info, "[C%d][L%d] Link blocked with zero credit for %d seconds%s", lc.opts.ID, l.id, n, lc.describeLink(l))
		}
		l.blocked = true
	}
}

// Deliveries are listed in order of arrival, so the old ones come first. A scan marks and counts
// them, and the next scan continues after the last marked one.

// scanBatchSize is how many deliveries a scan visits before it releases the connection's lock.
const scanBatchSize = 500

// markOld marks and counts a batch of the deliveries that arrived earlier than before, in seconds
// on the router's clock. If more is true, the caller must call it again.
func (l *link) markOld(before uint32) (more bool) {
	if l.in != nil {
		return l.in.markOld(before)
	}
	return l.out.markOld(before)
}

// markOld marks a batch of the copies that arrived earlier than before as stuck: first queued
// copies, then sent ones. If more is true, the caller must call it again.
func (out *outLink) markOld(before uint32) (more bool) {
	if out.queue.markOld(before) {
		return true
	}
	dc := out.first
	if out.lastOld != nil {
		dc = out.lastOld.next
	}
	for range scanBatchSize {
		if dc == nil || out.sess.out.Get(dc.id).d.arrivedAt >= before {
			return false
		}
		dc.old = true
		out.lastOld = dc
		out.oldCount++
		dc = dc.next
	}
	return true
}

// markOld marks a batch of the unsettled deliveries that arrived earlier than before as stuck. If
// more is true, the caller must call it again.
func (in *inLink) markOld(before uint32) (more bool) {
	d := in.first
	if in.lastOld != nil {
		d = in.lastOld.next
	}
	for range scanBatchSize {
		if d == nil || d.arrivedAt >= before {
			return false
		}
		d.old = true
		in.lastOld = d
		in.oldCount++
		d = d.next
	}
	return true
}

// consumerOutcomes counts the outcomes that this router's clients give to messages from queues. The
// router's totals would miss them, because they reach no sender's link. Accepted is omitted: each
// such message was already counted as accepted at its sender (QUEUE 4.1).
type consumerOutcomes struct{ rejected, released, modified atomic.Uint64 }

func (o *consumerOutcomes) count(code uint64) {
	switch code {
	case amqp.CodeRejected:
		o.rejected.Add(1)
	case amqp.CodeReleased:
		o.released.Add(1)
	case amqp.CodeModified:
		o.modified.Add(1)
	}
}

func (o *consumerOutcomes) addTo(s *RouterStats) {
	s.Rejected += o.rejected.Load()
	s.Released += o.released.Load()
	s.Modified += o.modified.Load()
}

// lacksSenderLink reports whether a copy for a client has come from an embedded broker, on an
// internal link that counts no outcomes, so that its outcome must be counted separately. Unlike
// fromQueue, it is true for the autolink from a queue at this router, and false for a link route to
// another router's broker. The client's connection must be locked.
func (dc *deliveryCopy) lacksSenderLink() bool {
	in := dc.d.in
	return dc.out.queueEnd.leadsToEmbedded() || (in != nil && in.conn != nil && in.conn.opts.Broker != "")
}
