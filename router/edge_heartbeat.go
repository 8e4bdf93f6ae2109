package router

import (
	"time"

	"qdrouter/amqp"
)

// edgeHeartbeat is the address of the endpoint to which edge routers send heartbeats (RT X9, X10, EDGE 6). Anonymous links cannot
// reach it.
const edgeHeartbeat = "_$qd.edge_heartbeat"

const (
	heartbeatCredit        = 2
	heartbeatCheckInterval = 2 * time.Second
	minHeartbeatTimeout    = 8 * time.Second
)

// addHeartbeatEndpoint registers the heartbeat endpoint when the router starts.
func (r *core) addHeartbeatEndpoint() {
	say := func(l *link, what string) {
		r.logf("ROUTER_CORE", Info, "[C%d] Client %s heartbeat server (container=%s, endpoint=%d)", l.conn.o.ID, what, l.conn.ContainerID(), l.id)
	}
	r.addEndpoint(edgeHeartbeat, &endpoint{
		credit: heartbeatCredit,
		admits: func(l *link) bool {
			if l.out != nil { // EDGE 6.1
				r.logf("ROUTER_CORE", Error, "Attempt to attach to heartbeat server rejected (container=%s)", l.conn.ContainerID())
			}
			return l.in != nil
		},
		attached: func(r *core, l *link) { r.watchHeartbeats(l.conn, true); say(l, "attached to") },
		detached: func(r *core, l *link) { r.watchHeartbeats(l.conn, false); say(l, "detached from") },
	}, func(q *Request) {
		r.heartbeatMu.Lock()
		if b, ok := r.heartbeats[q.Connection]; ok {
			r.heartbeats[q.Connection] = heartbeatState{r.now(), b.timeout}
		}
		r.heartbeatMu.Unlock()
		q.Settle(amqp.StateAccepted)
	})
}

// heartbeatState is the time of a connection's last heartbeat and the timeout for the next, in nanoseconds.
type heartbeatState struct{ at, timeout int64 }

// heartbeatTimeout returns how long the peer may go without a heartbeat, in nanoseconds. A packet that is lost twice can arrive ten
// seconds late, so an edge router gets the idle timeout of its listener if that is longer (EDGE 6.2).
func (c *Conn) heartbeatTimeout() int64 {
	if c.o.Role == RoleEdge {
		return int64(max(minHeartbeatTimeout, c.o.IdleTimeout))
	}
	return int64(minHeartbeatTimeout)
}

// watchHeartbeats starts, restarts or stops the heartbeat timeout of a connection.
func (r *Router) watchHeartbeats(c *Conn, on bool) {
	r.heartbeatMu.Lock()
	if on {
		r.heartbeats[c.o.ID] = heartbeatState{r.now(), c.heartbeatTimeout()}
		r.timers.wakeLoop()
	} else {
		delete(r.heartbeats, c.o.ID)
	}
	r.heartbeatMu.Unlock()
}

// checkHeartbeats cuts the connections whose heartbeat has timed out, but restarts the timeout if a heartbeat may still be unread
// or in transit. It returns the time of the next check, or 0 if none is needed. Times are nanoseconds on the router's clock.
func (r *Router) checkHeartbeats(now int64) (next int64) {
	var silent []uint64
	awake := r.resumedAt.Load()
	r.heartbeatMu.Lock()
	for id, b := range r.heartbeats {
		if now-max(b.at, awake) > b.timeout {
			silent = append(silent, id)
			delete(r.heartbeats, id)
		}
	}
	if len(r.heartbeats) > 0 {
		next = now + int64(heartbeatCheckInterval)
	}
	r.heartbeatMu.Unlock()
	for _, id := range silent {
		r.connMu.Lock()
		c := r.conns[id]
		r.connMu.Unlock()
		switch {
		case c == nil:
		case c.wire.Unread(), c.o.Role == RoleEdge && now-c.lastNonEmptyRead.Load() <= c.heartbeatTimeout():
			r.watchHeartbeats(c, true) // the heartbeat may be unread, or queued behind a large message on a slow network
		default:
			r.logf("ROUTER_CORE", Info, "[C%d] Lost heartbeat from container %s, closing connection", id, c.ContainerID())
			c.wire.Cut()
		}
	}
	return next
}

// heartbeatInterval is how often an edge router sends a heartbeat (IR 6.8).
const heartbeatInterval = 2 * time.Second

// scheduleHeartbeat sends a heartbeat on p after d, and then one every heartbeatInterval until p is closed or replaced. It skips a
// heartbeat if there is no credit, and abandons an uplink that is unresponsive.
func (e *edge) scheduleHeartbeat(p *serviceLink, d time.Duration) {
	e.heartbeatTimer = e.r.after(d, func() {
		if e.heartbeatLink != p || p.link.closed {
			return
		}
		if e.uplinkUnresponsive() {
			e.abandonUplink()
			return
		}
		if e.r.freeCredit(p.link.out) > 0 {
			m := amqp.Message{BodyKind: amqp.BodyValue, Body: e.heartbeatSeq}
			e.heartbeatSeq++
			e.r.sendOwn(p.link.out, m.Append(nil))
		}
		e.scheduleHeartbeat(p, heartbeatInterval)
	})
}
