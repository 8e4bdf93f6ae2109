package router

import "fmt"

// stuckAfter returns the age in seconds at which a delivery counts as stuck, and a link without credit as blocked (RT S4, S5).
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

// scanLink updates the link's count of stuck deliveries and its blocked state, and logs when it becomes stuck or blocked. A
// delivery is stuck if it arrived earlier than before. before is in seconds and now in nanoseconds, both on the router's clock. It
// takes the connection's lock.
func (r *Router) scanLink(l *link, before uint32, now int64) {
	c := l.conn
	s := c.lock()
	for l.markOld(before) {
		c.unlock() // lets waiting goroutines use the connection
		c.lock()
	}
	was, without := l.counts.Stuck, false
	if in := l.in; in != nil {
		l.counts.Stuck = uint64(in.oldCount)
		without = in.up && in.l.CreditOut() == 0
	} else {
		out := l.out
		l.counts.Stuck = uint64(out.oldCount + out.queue.oldCount)
		without = out.up && out.l.Credit() == 0
	}
	s.updateBlocked(l, without, now)
	whose := ""
	if was == 0 && l.counts.Stuck > 0 {
		whose = s.describeLink(l)
	}
	c.unlock()
	if whose != "" {
		r.logf("ROUTER_CORE", Info, "[C%d][L%d] Stuck delivery: At least one delivery on this link has been undelivered/unsettled for more than %d seconds%s",
			c.o.ID, l.id, r.stuckAfter(), whose)
	}
}

// describeLink identifies a link and its peer for a log line. It uses the address of the attach, because the core may not have
// resolved the link yet.
func (c *lockedConn) describeLink(l *link) string {
	var address string
	if l.in != nil {
		address = string(l.in.targetAddress)
	} else {
		address = l.out.source
	}
	return fmt.Sprintf(": address=%s container=%s host=%s", address, c.ContainerID(), c.o.Host)
}

// updateBlocked sets whether the link counts as blocked, which it does after stuckAfter seconds without credit, and logs when it
// becomes so. without is true if it has no credit now.
func (c *lockedConn) updateBlocked(l *link, without bool, now int64) {
	if !without || l.noCreditSince == 0 || l.waypoint || l.brokerLink != nil { // a waypoint is often idle; a broker link mirrors its client's
		l.blocked = false
		return
	}
	if n := (now - l.noCreditSince) / 1e9; n > int64(c.r.stuckAfter()) {
		if !l.blocked {
			c.r.logf("ROUTER_CORE", Info, "[C%d][L%d] Link blocked with zero credit for %d seconds%s", c.o.ID, l.id, n, c.describeLink(l))
		}
		l.blocked = true
	}
}

// Deliveries are listed in order of arrival, so the old ones come first. A scan marks and counts them, and the next scan continues
// after the last marked one.

// scanBatchSize is how many deliveries a scan visits before it releases the connection's lock.
const scanBatchSize = 500

// markOld marks and counts a batch of the deliveries that arrived earlier than before, in seconds on the router's clock. If more is
// true, the caller must call it again.
func (l *link) markOld(before uint32) (more bool) {
	if l.in != nil {
		return l.in.markOld(before)
	}
	return l.out.markOld(before)
}

// markOld is [link.markOld] for the queued copies, and then for the sent ones.
func (out *outLink) markOld(before uint32) (more bool) {
	if out.queue.markOld(before) {
		return true
	}
	st := out.first
	if out.lastOld != nil {
		st = out.lastOld.next
	}
	for range scanBatchSize {
		if st == nil || out.sess.out.Get(st.id).d.arrivedAt >= before {
			return false
		}
		st.old, out.lastOld = true, st
		out.oldCount++
		st = st.next
	}
	return true
}

// markOld is [link.markOld] for the unsettled deliveries.
func (in *inLink) markOld(before uint32) (more bool) {
	d := in.first
	if in.lastOld != nil {
		d = in.lastOld.next
	}
	for range scanBatchSize {
		if d == nil || d.arrivedAt >= before {
			return false
		}
		d.old, in.lastOld = true, d
		in.oldCount++
		d = d.next
	}
	return true
}
