package router

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/brokerconn"
	"qdrouter/internal/timing"
)

// RoleBroker is the role that management shows for the clients of a listener of role broker. The router has no
// connections of this role, so ParseRole does not return it.
const RoleBroker Role = 255

// errVisitorTrace refuses the frame trace of a connection that a broker serves.
var errVisitorTrace = error(wireText("Protocol trace is not supported on a listener of role broker"))

// visitorSet holds the open connections of listeners of role broker. The broker calls in with its lock held, so that lock must not
// be taken under mu.
type visitorSet struct {
	mu   sync.Mutex
	byID map[uint64]*Visitor
}

func (s *visitorSet) add(v *Visitor) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byID == nil {
		s.byID = map[uint64]*Visitor{}
	}
	s.byID[v.o.ID] = v
}

func (s *visitorSet) remove(v *Visitor) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byID, v.o.ID)
}

func (s *visitorSet) get(id uint64) *Visitor {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byID[id]
}

// all returns every visitor, or those with the given connection identities.
func (s *visitorSet) all(only ...uint64) (list []*Visitor) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(only) == 0 {
		return slices.Collect(maps.Values(s.byID))
	}
	for _, id := range only {
		if v := s.byID[id]; v != nil {
			list = append(list, v)
		}
	}
	return list
}

var _ brokerconn.Supervisor = (*Visitor)(nil)

// Settings returns the listener's settings for the broker to apply.
func (v *Visitor) Settings() brokerconn.Settings {
	o := v.o
	o.Cost = 0
	encoded, _ := v.r.openProperties(&o).Value()
	properties, _ := encoded.(amqp.Map)
	return brokerconn.Settings{
		MaxFrameSize: o.MaxFrameSize, MaxSessions: min(cmp.Or(o.MaxSessions, maxSessions), maxSessions), SessionFrames: o.MaxSessionFrames,
		IdleTimeout: o.IdleTimeout, LinkCapacity: o.LinkCapacity, ID: o.ID,
		Properties: slices.DeleteFunc(properties, func(e amqp.MapEntry) bool { return e.Key == amqp.Symbol("product") }), // the broker names itself
	}
}

// Admitted makes the connection visible to management, records the event that it opened, and returns the address space of its
// tenant.
func (v *Visitor) Admitted(c brokerconn.Conn) address.Space {
	v.conn, v.openedAt = c, v.r.now()
	v.r.visitors.add(v)
	v.r.NoteEvent(v.event(ConnectionOpened, ""))
	return v.tenant
}

// NextLinkID returns the identity of a new link.
func (v *Visitor) NextLinkID() uint64 { return v.r.NextIdentity() }

// unregister removes a connection that has ended from management, records the event that it closed, and notifies the reconnects
// that wait for it.
func (v *Visitor) unregister() {
	v.r.visitors.remove(v)
	reason := ""
	switch {
	case v.killed.Load():
		reason = "closed by management request"
	case v.leaving.Load():
		reason = "asked to reconnect"
	}
	v.r.NoteEvent(v.event(ConnectionClosed, reason))
	v.r.postCall(func(r *core) {
		for x := range r.reconnects.All() {
			if x.visitors[v.o.ID] {
				delete(x.visitors, v.o.ID)
				x.connEnded(nil)
			}
		}
	})
}

// event returns an event about this connection, without recording it.
func (v *Visitor) event(what, reason string) Failure {
	return Failure{What: what, Reason: reason, Where: v.o.Listener, ConnectionID: v.o.ID, Host: v.o.Host, Container: v.container, User: v.o.User}
}

// withVisitors adds the rows of visitors to list, the router's own connections, oldest first. If only is not empty, it adds just
// the visitors with those identities.
func (r *Router) withVisitors(list []ConnectionInfo, only []uint64) []ConnectionInfo {
	own := len(list)
	for _, v := range r.visitors.all(only...) {
		last := v.conn.LastDelivery()
		now := r.now()
		i := ConnectionInfo{
			ID: v.o.ID, Host: v.o.Host, Role: RoleBroker, Incoming: true, Container: v.container, Security: v.o.Security,
			Properties: v.properties, Tenant: string(v.tenant), Opened: true, Active: true, Closing: v.killed.Load(),
			UptimeSeconds: uint32((now - v.openedAt) / 1e9), Now: now, SlowedBy: v.conn.SlowedBy(), TokenExpires: v.interceptors.lease.Expires(),
		}
		if !last.IsZero() {
			i.LastDelivery = max(1, now-int64(time.Since(last)))
		}
		list = append(list, i)
	}
	if len(list) > own {
		slices.SortFunc(list, func(a, b ConnectionInfo) int { return cmp.Compare(a.ID, b.ID) })
	}
	return list
}

// withVisitorLinks adds the rows of visitors' links to list, the router's own links, oldest first. If only is not empty, it adds
// just the links with those identities.
func (r *Router) withVisitorLinks(list []LinkInfo, only []uint64) []LinkInfo {
	own := len(list)
	if len(only) > 0 && own == len(only) {
		return list
	}
	for _, v := range r.visitors.all() {
		for _, l := range v.conn.Links() {
			if len(only) == 0 || slices.Contains(only, l.ID) {
				list = append(list, v.linkInfo(&l))
			}
		}
	}
	if len(list) > own {
		slices.SortFunc(list, func(a, b LinkInfo) int { return cmp.Compare(a.ID, b.ID) })
	}
	return list
}

func (v *Visitor) linkInfo(l *brokerconn.Link) LinkInfo {
	i := LinkInfo{
		ID: l.ID, Name: l.Name, ConnectionID: v.o.ID, Type: linkEndpoint.String(), Incoming: l.Incoming, Capacity: l.Capacity,
		Priority: defaultPriority, CreditAvailable: l.Credit, Up: true, slowed: v.r.blockedByRate(&v.o, l.SlowedBy),
		LinkCounts: LinkCounts{
			Unsettled: l.Unsettled, Deliveries: l.Deliveries, Presettled: l.Presettled,
			Accepted: l.Accepted, Rejected: l.Rejected, Released: l.Released, Modified: l.Modified,
		},
	}
	if l.Queue != "" {
		i.OwningAddr = string(address.MobileKey('0', address.Plain(l.Queue)))
	}
	return i
}

// addVisitors counts the connections and links of visitors.
func (s *RouterStats) addVisitors(all []*Visitor) {
	s.ConnectionCount += uint64(len(all))
	for _, v := range all {
		s.LinkCount += uint64(v.links[0].Load() + v.links[1].Load())
	}
}

// IsStopping reports whether the router is shutting down.
func (v *Visitor) IsStopping() bool { return v.r.stopping.Load() }

// killVisitor closes the connection of the visitor id at the request of the connection by. It returns ErrNotFound if there is no
// such visitor.
func (r *Router) killVisitor(id, by uint64) error {
	v := r.visitors.get(id)
	if v == nil {
		return ErrNotFound
	}
	v.killed.Store(true)
	r.logf("ROUTER_CORE", Info, "[C%d] Connection force-closed by request from connection [C%d]", id, by)
	v.conn.Close(nil)
	return nil
}

// closeGracefully quiesces the connection and returns. A timer closes it, for its client to reconnect, once its deliveries are
// settled or settleWait has passed. A reason other than "" is sent as a connection-forced error. Later calls do nothing.
func (v *Visitor) closeGracefully(r *core, reason string) { v.closeWithin(r, reason, settleWait) }

// closeWithin is closeGracefully with the time that deliveries have to be settled.
func (v *Visitor) closeWithin(r *core, reason string, settleWait time.Duration) {
	if v.leaving.Swap(true) {
		return
	}
	deadline := r.now() + int64(settleWait)
	var poll func()
	poll = func() {
		if !v.conn.Quiesce() && r.now() < deadline {
			r.after(timing.CloseLinger, poll)
			return
		}
		r.logf("ROUTER_CORE", Info, "[C%d] Connection closed to make the client reconnect", v.o.ID)
		if reason == "" {
			v.conn.Close(nil)
		} else {
			v.conn.Close(&amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: reason})
		}
	}
	v.conn.Quiesce()
	r.after(timing.CloseLinger, poll) // for transfers that are in flight
}
