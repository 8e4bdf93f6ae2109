package router

import "hash/maphash"

// A multicast that left on one uplink can return on the next, whose interior router does not know
// where it came from. To avoid duplicates, the edge router marks the multicasts that its own
// consumers have received (EDGE 3.11). Qpid Dispatch shows the mark to its clients, which may send
// it again with a new message. A mark therefore applies only to one address, and only after a
// change of uplink.

// uplinkBits is the number of low bits of the annotation x-opt-qd.uplink, by which an edge router
// recognizes its own multicasts, that identify the connection. The others identify the router and
// the address.
const uplinkBits = 24

func (r *Router) uplinkMark(a *addressEntry, uplink *Conn) int64 {
	return int64(maphash.String(r.uplink.seed, string(a.key))<<uplinkBits | uplink.opts.ID%(1<<uplinkBits))
}

// markForUplink annotates a multicast that goes both to the uplink and to a local consumer, so that
// the edge router can drop it as a duplicate if it returns on another uplink.
func (r *Router) markForUplink(m *message, a *addressEntry, legs []leg) {
	if r.opts.Mode != Edge || len(legs) < 2 {
		return
	}
	for _, l := range legs {
		if l.out != nil && l.out.conn.opts.Role == RoleEdge {
			m.notes.Uplink = r.uplinkMark(a, l.out.conn)
			return
		}
	}
}

// hasReturned reports whether the multicast m is a duplicate: this edge router sent it to the
// address a on another uplink than the one on which it has arrived.
func (r *Router) hasReturned(m *message, a *addressEntry) bool {
	if m.notes.Uplink == 0 || !m.in.isOnEdgeConn() {
		return false
	}
	current := r.uplinkMark(a, m.in.edgeConn)
	return m.notes.Uplink != current && m.notes.Uplink>>uplinkBits == current>>uplinkBits
}
