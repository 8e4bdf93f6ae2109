package router

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// returnPause is how long the release of a broker's message waits if a stale route has caused
// it (QUEUE 12.4a). Routes converge within about a second, in which the message then uses four of
// its delivery attempts. Brokers allow 10 or 20 by default.
const returnPause = 250 * time.Millisecond

// isSharedAutoLink reports whether in is the link of an autolink whose messages are routed by
// address, as opposed to one client's own link to the broker.
func (in *inLink) isSharedAutoLink() bool {
	return in.conn.opts.Role == RoleRouteContainer && in.hasOwner() && !in.isRouted() && !in.usesQueue()
}

// pausesRelease defers the outcome r of d for returnPause if d came from a shared autolink and a router
// has found no consumer for it, and reports whether it did. A broker resends a released message at
// once and may count each attempt, so it would drop the message before a stale route is withdrawn.
// A release with noPath needs no pause, because the link is drained.
func (lc *lockedConn) pausesRelease(d *delivery, r *inDisposition) bool {
	if !sameRaw(r.state, queuelink.ReleasedWithoutRoute) || r.noPath || !d.in.isSharedAutoLink() {
		return false
	}
	if len(lc.pausedReleases) == 0 {
		c := lc.Conn
		lc.r.postCall(func(co *core) {
			co.after(returnPause, func() { co.withConnLocked(c, (*lockedConn).sendPausedReleases) })
		})
	}
	lc.pausedReleases = append(lc.pausedReleases, inDisposition{sess: r.sess, first: d.id, last: d.id, state: amqp.StateReleased, settled: true})
	return true
}

func (lc *lockedConn) sendPausedReleases(b *batch) {
	releases := lc.pausedReleases
	lc.pausedReleases = nil
	for i := range releases {
		lc.applyInDisposition(&releases[i], b)
	}
	b.scheduleFlush(lc.Conn)
}
