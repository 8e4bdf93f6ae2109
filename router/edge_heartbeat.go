package router

import (
	"time"

	"qdrouter/amqp"
)

// edgeHeartbeat is the address of the endpoint to which edge routers send heartbeats (RT X9, X10, EDGE 6). Anonymous links cannot
// reach it.
const edgeHeartbeat = "_$qd.edge_heartbeat"

const (
	heartbeatCredit = 2
	heartbeatEvery  = 2 * time.Second
	heartbeatLost   = 8 * time.Second
)

// addHeartbeatEndpoint registers the heartbeat endpoint when the router starts.
func (r *core) addHeartbeat() {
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
		begun: func(r *core, l *link) { r.beatsFrom(l.conn, true); say(l, "attached to") },
		ended: func(r *core, l *link) { r.beatsFrom(l.conn, false); say(l, "detached from") },
	}, func(q *Request) {
		r.beatMu.Lock()
		if b, ok := r.beats[q.Connection]; ok {
			r.beats[q.Connection] = heard{r.now(), b.limit}
		}
		r.beatMu.Unlock()
		q.Settle(amqp.StateAccepted)
	})
}

// heartbeatState is the time of a connection's last heartbeat and the timeout for the next, in nanoseconds.
type heard struct{ at, limit int64 }

// heartbeatTimeout returns how long the peer may go without a heartbeat, in nanoseconds. A packet that is lost twice can arrive ten
// seconds late, so an edge router gets the idle timeout of its listener if that is longer (EDGE 6.2).
func (c *Conn) beatLimit() int64 {
	if c.o.Role == RoleEdge {
		return int64(max(heartbeatLost, c.o.IdleTimeout))
	}
	return int64(heartbeatLost)
}

// watchHeartbeats starts, restarts or stops the heartbeat timeout of a connection.
func (r *Router) beatsFrom(c *Conn, on bool) {
	r.beatMu.Lock()
	if on {
		r.beats[c.o.ID] = heard{r.now(), c.beatLimit()}
		r.timers.nudge()
	} else {
		delete(r.beats, c.o.ID)
	}
	r.beatMu.Unlock()
}

// checkHeartbeats cuts the connections whose heartbeat has timed out. It returns the time of the next check, or 0 if none is
// needed.
func (r *Router) checkBeats(now int64) (next int64) {
	var silent []uint64
	awake := r.awake.Load()
	r.beatMu.Lock()
	for id, b := range r.beats {
		if now-max(b.at, awake) > b.limit {
			silent = append(silent, id)
			delete(r.beats, id)
		}
	}
	if len(r.beats) > 0 {
		next = now + int64(heartbeatEvery)
	}
	r.beatMu.Unlock()
	for _, id := range silent {
		r.connMu.Lock()
		c := r.conns[id]
		r.connMu.Unlock()
		switch {
		case c == nil:
		case c.wire.Unread(), c.o.Role == RoleEdge && now-c.lastNews.Load() <= c.beatLimit():
			r.beatsFrom(c, true) // the heartbeat may be unread, or queued behind a large message on a slow network
		default:
			r.logf("ROUTER_CORE", Info, "[C%d] Lost heartbeat from container %s, closing connection", id, c.ContainerID())
			c.wire.Cut()
		}
	}
	return next
}

// heartbeatInterval is how often an edge router sends a heartbeat (IR 6.8).
const heartbeatSent = 2 * time.Second

// scheduleHeartbeat sends a heartbeat after d, and then one every heartbeatInterval. It abandons an uplink that is unresponsive.
func (e *edge) beatLater(p *post, d time.Duration) {
	e.beating = (&Core{e.r}).After(d, func() {
		if e.beats != p || p.link.closed {
			return
		}
		if e.hangs() {
			e.abandon()
			return
		}
		if e.r.free(p.link.out) > 0 {
			m := amqp.Message{BodyKind: amqp.BodyValue, Body: e.beat}
			e.beat++
			e.r.speak(p.link.out, m.Append(nil))
		}
		e.beatLater(p, heartbeatSent)
	})
}
