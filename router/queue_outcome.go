package router

import (
	"bytes"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// This file tells a queue what only the client's router can know about a consumer's outcomes
// (QUEUE 3.11, 3.12).

// releaseForQueue returns the state that tells a queue that the client itself has released a
// message in sess, or nil if a plain release is to be passed on. Releases in a transacted session
// are plain: such a session releases its prefetch at each rollback, which says nothing about the
// messages.
func (c *Conn) releaseForQueue(sess *session, state amqp.Raw) amqp.Raw {
	if c.opts.Role.OfRouters() && !bytes.Equal(state, queuelink.StateClientReleased) {
		return nil
	}
	if c.servesClients() && (sess.transacted || queuelink.IsRouter(c.remote.Load().properties)) {
		return nil
	}
	return queuelink.StateClientReleased
}

// mayReturnBatch reports whether a released copy may be part of a batch that the consumer returns:
// the consumer uses several shards, has no credit, and has held other messages together with this
// copy. No shard could detect that by itself, because more messages may wait in the router. It must
// be called for each release, because it updates queueEnd.heldAtRelease.
func (dc *deliveryCopy) mayReturnBatch() bool {
	out, qe := dc.out, dc.out.queueEnd
	if qe == nil || len(qe.links) < 2 || out.amqp.Credit() > 0 {
		return false
	}
	latest := uint64(out.last.id) + 1
	alone := out.first == out.last && qe.heldAtRelease != latest
	qe.heldAtRelease = latest
	return !alone
}

// progressInterval is the least time between two reports of the progress of a consumer, or of a
// session.
const progressInterval = int64(250 * time.Millisecond)

// reportProgress shows brokers that a consumer is still working, although their own messages are
// unsettled. It is called with each state that a receiver gives a copy.
//
// When a client has processed a message, the brokers that do not see the outcome are notified that
// their messages wait behind it. If the message is the session's oldest, so are the brokers of the
// session's other consumers, which may share a thread in the client. A relaying router passes these
// reports on.
func (fh frameHandler) reportProgress(dc *deliveryCopy, state amqp.Raw, code uint64) {
	qe, sess, b := dc.out.queueEnd, dc.out.sess, fh.reader.b
	switch {
	case qe != nil && qe.consumer && qe.relay:
		if code == amqp.CodeReceived && !dc.terminal {
			b.reportOutcome(dc, state, false)
		}
	case !isTerminal(code) && code != amqp.CodeTransactionalState:
	case sess.resume != nil && b.now-sess.resume.reportedAt >= progressInterval && fh.servesClients() && dc.isOldestOfSession():
		b.reportAllWaiting(sess, dc)
	case qe != nil && b.now-qe.reportedAt >= progressInterval:
		qe.reportedAt = b.now
		b.reportWaiting(dc.next, dc)
	}
}

// reportInTransit notifies an embedded broker that its next message for a consumer waits for a busy
// connection between routers. It returns the time at which to repeat the report, or 0.
func (b *batch) reportInTransit(out *outLink) (next int64) {
	qe := out.queueEnd
	if !qe.consumer || qe.external || !out.awaitsFairTurn() || out.queue.n == 0 {
		return 0
	}
	if b.now-qe.reportedAt >= progressInterval {
		qe.reportedAt = b.now
		if dc := out.queue.at(0).copy; dc != nil && dc.state == nil {
			b.reportOutcome(dc, queuelink.StateWaiting(uint64(b.now)), false)
		}
	}
	return qe.reportedAt + progressInterval
}

// reportPause tells the brokers of a client's consumers for how long the router has not read the client since the last
// report, because its outcomes and commits may have waited in its socket. It returns the time at which to repeat
// the report, or 0.
func (lc *lockedConn) reportPause(now int64) (next int64) {
	w := &lc.slow
	if w.pausedAt != 0 {
		w.unreported, w.pausedAt, next = w.unreported+max(now-w.pausedAt, 0), now, now+slowPollInterval
	}
	if ms := w.unreported / int64(time.Millisecond); ms > 0 {
		w.unreported %= int64(time.Millisecond)
		lc.forEachLink(func(l *link) {
			if l.out != nil && l.usesQueue() {
				l.out.reportUnread(l.queueEnd.unread + ms)
			}
		})
	}
	return next
}

// beginPause starts to measure a pause of a client's reader for reportPause.
func (lc *lockedConn) beginPause(now int64) {
	lc.slow.pausedAt = now
	lc.scheduleSlowCheck(now + slowPollInterval)
}

// endPause ends the measurement that beginPause has started. A check that reports it is already scheduled.
func (lc *lockedConn) endPause(now int64) {
	lc.slow.unreported += max(now-lc.slow.pausedAt, 0)
	lc.slow.pausedAt = 0
}

// reportUnread sends the flow property qd.unread to the embedded brokers of a consumer, if its value n has risen.
// out is the link to the client, or at a relay to the client's router. Its connection must be locked.
func (out *outLink) reportUnread(n int64) {
	qe := out.queueEnd
	if !qe.consumer || n <= qe.unread {
		return
	}
	qe.unread = n
	for _, bl := range qe.links {
		if bl.canResume.Load() {
			out.conn.r.postCall(func(co *core) {
				co.withConnLocked(bl.in.conn, func(lc *lockedConn, _ *batch) {
					if !lc.dead && !bl.in.closed {
						queuelink.SetUnread(bl.in.amqp, n)
					}
				})
			})
		}
	}
}

// reportAllWaiting notifies the brokers of all consumers in a session that their next deliveries
// wait behind done, which the client has just processed. done may be nil.
func (b *batch) reportAllWaiting(sess *session, done *deliveryCopy) {
	sess.resume.reportedAt = b.now
	sess.s.Links(func(l *amqp.Link) {
		if out, ok := l.Owner.(*outLink); ok {
			b.reportWaiting(out.first, done)
		}
	})
}

func (dc *deliveryCopy) isOldestOfSession() bool {
	_, _, older := dc.out.sess.out.Next(dc.id-1<<30, dc.id-1)
	return !older
}

// reportWaiting notifies each broker of a consumer that the broker's next delivery waits behind
// done, which the client has just processed. Brokers that can infer this from the outcome of done
// are skipped. first is the unsettled delivery at which the search starts. first and done may be
// nil.
func (b *batch) reportWaiting(first, done *deliveryCopy) {
	if first == nil || !first.out.usesQueue() || !first.out.queueEnd.consumer || first.out.queueEnd.external {
		return
	}
	untold := append(make([]*brokerLink, 0, 8), first.out.queueEnd.links...)
	if done != nil && done.source() != nil && !done.isOrphan() {
		source := done.source()
		inOrder := done.out.sess.resume == nil || !done.out.sess.resume.reordered
		untold = slices.DeleteFunc(untold, func(bl *brokerLink) bool { return bl == source || (inOrder && bl.queueHost == source.queueHost) })
	}
	for dc := first; dc != nil && len(untold) > 0; dc = dc.next {
		if i := slices.Index(untold, dc.source()); i >= 0 && dc.state == nil {
			untold = slices.Delete(untold, i, i+1)
			b.reportOutcome(dc, queuelink.StateWaiting(uint64(b.now)), false)
		}
	}
}
