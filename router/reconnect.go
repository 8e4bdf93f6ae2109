package router

import (
	"slices"
	"time"

	"qdrouter/internal/departure"
)

// A Reconnect makes clients reconnect, so that a changed certificate, password or policy applies to
// them too. It covers the connections that exist when it is created, and closes them gracefully at
// a limited rate. Client libraries then reconnect by themselves, to the same router or to another
// one from the failover list in its open frame.
type Reconnect struct {
	ID   uint64 // identity; assigned by AddReconnect
	Name string

	// These select the connections. Listener is a listener's name or host:port. "" matches any.
	Listener, User, Vhost string

	PerSecond int // connections closed per second, 1..1000
	// Reason is sent to the clients with amqp:connection:forced. If it is empty, Proton and rhea
	// get no close frame, and other libraries get a standard text. Proton for Python stops reading
	// after a close frame, and notices only when it has written two heartbeats.
	Reason string

	// Read only.
	Connections uint32 // selected connections
	Gone        uint32 // selected connections that have ended
}

// maxReconnects limits how many reconnects are kept. A new one evicts the oldest that has finished.
const maxReconnects = 100

// The reasons for refusing a Reconnect.
var (
	errPerSecond  = error(wireText("perSecond must be between 1 and 1000"))
	errReconnects = error(wireText("Too many unfinished reconnects: at most 100 reconnects may be in progress. Wait for one to finish, or delete one"))
)

// reconnect is the runtime state of a Reconnect. The core owns it.
type reconnect struct {
	Reconnect
	core      *core
	conns     []uint64        // connections still to be closed, oldest first
	visitors  map[uint64]bool // selected broker clients that are still open
	startedAt int64
	started   int // connections whose close has been started
	watches   []*Watch
	timer     *Timer
}

// AddReconnect starts closing the selected client connections. The requester's connection, by,
// stays open. So do connections to routers, which carry the traffic of other clients.
func (r *Router) AddReconnect(cfg Reconnect, by uint64) (Reconnect, error) {
	if cfg.PerSecond < 1 || cfg.PerSecond > 1000 {
		return cfg, errPerSecond
	}
	err := ErrForbidden // the router is closing
	r.callCore(func(co *core) {
		if co.reconnects.Has(cfg.Name) {
			err = ErrNameConflict
			return
		}
		if !co.makeSpaceForReconnect() {
			err = errReconnects
			return
		}
		err = nil
		cfg.ID = co.nextIdentity()
		x := &reconnect{Reconnect: cfg, core: co, startedAt: co.now(), visitors: map[uint64]bool{}}
		for _, c := range co.open.all {
			if c.opts.ID != by && x.selects(&c.opts, c.remote.Load().vhost) {
				x.conns = append(x.conns, c.opts.ID)
				w := &Watch{Number: c.opts.ID, Opened: func(*Conn) {}, Closed: x.connEnded}
				x.watches = append(x.watches, w)
				(&Core{co}).Watch(w)
			}
		}
		for _, v := range co.visitors.all() {
			if x.selects(&v.o, v.vhost) {
				x.conns, x.visitors[v.o.ID] = append(x.conns, v.o.ID), true
			}
		}
		slices.Sort(x.conns)
		x.Connections = uint32(len(x.conns))
		co.reconnects.Add(x.ID, x.Name, x)
		co.logf("ROUTER_CORE", Info, "Reconnect started for %d client connections", x.Connections)
		x.closeDue()
		cfg = x.Reconnect
	})
	return cfg, err
}

// makeSpaceForReconnect evicts the oldest finished reconnect if maxReconnects is reached. It
// reports whether another can be added.
func (co *core) makeSpaceForReconnect() bool {
	if co.reconnects.Len() < maxReconnects {
		return true
	}
	for x := range co.reconnects.All() {
		if x.Gone == x.Connections {
			co.reconnects.Remove(x.ID)
			return true
		}
	}
	return false
}

// DeleteReconnect cancels and removes a reconnect. Clients that it has not reached yet stay
// connected.
func (r *Router) DeleteReconnect(id uint64) error {
	err := ErrNotFound
	r.callCore(func(co *core) {
		x, ok := co.reconnects.Remove(id)
		if !ok {
			return
		}
		err = nil
		if x.timer != nil {
			x.timer.Stop()
		}
		for _, w := range x.watches {
			(&Core{co}).Unwatch(w)
		}
	})
	return err
}

// Reconnects returns the reconnects in order of creation.
func (r *Router) Reconnects() (list []Reconnect) {
	r.callCore(func(co *core) {
		for x := range co.reconnects.All() {
			list = append(list, x.Reconnect)
		}
	})
	return list
}

// selects reports whether the reconnect covers a connection.
func (x *reconnect) selects(o *ConnOptions, vhost string) bool {
	isClient := o.Incoming && (o.Role == RoleNormal || o.Role == RoleRouteContainer)
	matchesListener := x.Listener == "" || x.Listener == o.Name || x.Listener == o.Listener
	matchesUser := x.User == "" || x.User == o.User
	matchesVhost := x.Vhost == "" || x.Vhost == vhost
	return isClient && matchesListener && matchesUser && matchesVhost
}

// connEnded counts a selected connection that has ended, and logs the end of the reconnect after
// the last one.
func (x *reconnect) connEnded(*Conn) {
	x.Gone++
	if x.Gone == x.Connections {
		x.watches = nil
		x.core.logf("ROUTER_CORE", Info, "Reconnect finished: all %d client connections have closed", x.Connections)
	}
}

// closeDue starts closing the connections that the rate allows by now, and schedules itself for the
// next.
func (x *reconnect) closeDue() {
	every := int64(time.Second) / int64(x.PerSecond)
	for due := 1 + int((x.core.now()-x.startedAt)/every); len(x.conns) > 0; x.conns = x.conns[1:] {
		c, v := x.core.open.all[x.conns[0]], x.core.visitors.get(x.conns[0])
		if c == nil && v == nil {
			continue // the connection has already ended
		}
		if x.started == due {
			x.timer = x.core.after(time.Duration(x.startedAt+int64(due)*every-x.core.now()), x.closeDue)
			return
		}
		x.started++
		plan := departure.Within(commitWait)
		plan.Reason = x.Reason
		x.core.closeGracefully(x.conns[0], plan)
	}
	x.conns = nil
	x.timer = nil
}
