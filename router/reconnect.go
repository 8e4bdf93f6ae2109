package router

import (
	"slices"
	"time"

	"qdrouter/amqp"
)

// A Reconnect has clients connect again, so that what has changed holds for them too: a certificate, a password,
// a policy. It is for the connections that there are when it is made, and sees them off a few at a time. Client
// libraries connect again by themselves then, to the same router or another of the failover list that they got from
// its open.
type Reconnect struct {
	ID   uint64 // identity; assigned by AddReconnect
	Name string

	// Whose connections: of a listener, by its name or host:port, a user, a vhost. "" = of any.
	Listener, User, Vhost string

	PerSecond int // connections that are seen off in a second, 1..1000
	// Reason is what the clients are told, with amqp:connection:forced. Without one their connections just end. That
	// is what all libraries take notice of at once: those of Proton for Python do not read on after a close, and find
	// out when they have written two heartbeats.
	Reason string

	// Read only.
	Connections uint32 // it is for
	Gone        uint32 // of them, those that are gone
}

// maxReconnects bounds how many are kept. One that is done makes room for a new one.
const maxReconnects = 100

// How long a client has to end what it is about, and to go when it has been told to.
const (
	stopWait     = time.Second            // until its senders have no credit left
	settleWait   = 5 * time.Second        // until all is settled, from then on
	lookFirst    = 20 * time.Millisecond  // until it is looked whether that is so, then twice that, and so on
	lookLast     = 500 * time.Millisecond // up to this
	farewellWait = 200 * time.Millisecond // until the socket is cut, for which some libraries wait
)

// What a Reconnect is refused for.
var (
	ErrPerSecond  = error(wireText("perSecond must be between 1 and 1000"))
	ErrReconnects = error(wireText("There are too many that are not done yet: at most 100 reconnects may be in progress"))
)

// reconnect is a Reconnect at work. It belongs to the core.
type reconnect struct {
	Reconnect
	r        *core
	conns    []uint64        // to be seen off, oldest first
	visitors map[uint64]bool // those among its connections that are still open
	since    int64
	sent     int // seen off since then
	watch    []*Watch
	timer    *Timer
}

// AddReconnect begins to see clients off. The connection that asks for it stays. Those of routers stay too: what
// goes by way of them is not theirs.
func (r *Router) AddReconnect(cfg Reconnect, by uint64) (Reconnect, error) {
	if cfg.PerSecond < 1 || cfg.PerSecond > 1000 {
		return cfg, ErrPerSecond
	}
	err := ErrForbidden // the router is closing
	r.call(func(r *core) {
		if r.reconnects.Has(cfg.Name) {
			err = ErrNameConflict
			return
		}
		if !r.roomForReconnect() {
			err = ErrReconnects
			return
		}
		err = nil
		cfg.ID = r.NextIdentity()
		x := &reconnect{Reconnect: cfg, r: r, since: r.now(), visitors: map[uint64]bool{}}
		for _, c := range r.open.all {
			if c.o.ID != by && x.concerns(&c.o, c.remote.Load().vhost) {
				x.conns = append(x.conns, c.o.ID)
				w := &Watch{Number: c.o.ID, Opened: func(*Conn) {}, Closed: x.gone}
				x.watch = append(x.watch, w)
				(&Core{r}).Watch(w)
			}
		}
		for _, v := range r.visitors.all() {
			if x.concerns(&v.o, v.vhost) {
				x.conns, x.visitors[v.o.ID] = append(x.conns, v.o.ID), true
			}
		}
		slices.Sort(x.conns)
		x.Connections = uint32(len(x.conns))
		r.reconnects.Add(x.ID, x.Name, x)
		r.logf("ROUTER_CORE", Info, "%d clients are to connect again", x.Connections)
		x.next()
		cfg = x.Reconnect
	})
	return cfg, err
}

// roomForReconnect forgets the oldest that is done when there are many.
func (r *core) roomForReconnect() bool {
	if r.reconnects.Len() < maxReconnects {
		return true
	}
	for x := range r.reconnects.All() {
		if x.Gone == x.Connections {
			r.reconnects.Remove(x.ID)
			return true
		}
	}
	return false
}

// DeleteReconnect forgets one. Clients that it has not come to stay connected.
func (r *Router) DeleteReconnect(id uint64) error {
	err := ErrNotFound
	r.call(func(r *core) {
		x, ok := r.reconnects.Remove(id)
		if !ok {
			return
		}
		err = nil
		if x.timer != nil {
			x.timer.Stop()
		}
		for _, w := range x.watch {
			(&Core{r}).Unwatch(w)
		}
	})
	return err
}

// Reconnects returns those there are, in the order they were made.
func (r *Router) Reconnects() (list []Reconnect) {
	r.call(func(r *core) {
		for x := range r.reconnects.All() {
			list = append(list, x.Reconnect)
		}
	})
	return list
}

func (x *reconnect) concerns(o *ConnOptions, vhost string) bool {
	return o.Incoming && (o.Role == RoleNormal || o.Role == RoleRouteContainer) &&
		(x.Listener == "" || x.Listener == o.Name || x.Listener == o.Listener) && (x.User == "" || x.User == o.User) &&
		(x.Vhost == "" || x.Vhost == vhost)
}

func (x *reconnect) gone(*Conn) {
	x.Gone++
	if x.Gone == x.Connections {
		x.watch = nil
		x.r.logf("ROUTER_CORE", Info, "All of %d clients that were to connect again are gone", x.Connections)
	}
}

// next sees off those whose turn it is.
func (x *reconnect) next() {
	every := int64(time.Second) / int64(x.PerSecond)
	for due := 1 + int((x.r.now()-x.since)/every); len(x.conns) > 0; x.conns = x.conns[1:] {
		c, v := x.r.open.all[x.conns[0]], x.r.visitors.get(x.conns[0])
		if c == nil && v == nil {
			continue // it went by itself
		}
		if x.sent == due {
			x.timer = (&Core{x.r}).After(time.Duration(x.since+int64(due)*every-x.r.now()), x.next)
			return
		}
		x.sent++
		if v != nil {
			v.seeOff(x.r, x.Reason)
		} else {
			x.r.seeOff(c, x.Reason)
		}
	}
	x.conns, x.timer = nil, nil
}

// A farewell is a connection on its way out. First its senders get no more credit and give back what they have,
// as nothing that is under way when a connection closes arrives. Then its receivers get no more messages, and
// when all is settled, or it takes too long, the client is told to connect again.
type farewell struct {
	r      *core
	c      *Conn
	reason string
	off    bool  // its receivers are off their addresses
	until  int64 // when it goes on in any case
	pause  time.Duration
}

// seeOff ends the connection of a client with as little under way as can be.
func (r *core) seeOff(c *Conn, reason string) {
	s := c.lock()
	if s.leaving {
		c.unlock()
		return
	}
	s.leaving = true
	s.links(func(l *link) {
		if in := l.in; in != nil && in.pair == nil {
			in.withheld = true
			if !s.undrained && in.l.CreditOut() > 0 {
				in.l.Draining = true
				in.l.FlowDue()
			}
		}
	})
	c.unlock()
	r.touch(c)
	x := &farewell{r: r, c: c, reason: reason, until: r.now() + int64(stopWait)}
	x.look()
}

// links calls f for each link of the connection.
func (c *sender) links(f func(*link)) {
	c.eng.Sessions(func(s *amqp.Session) {
		s.Links(func(l *amqp.Link) {
			switch k := l.Owner.(type) {
			case *inLink:
				f(&k.link)
			case *outLink:
				f(&k.link)
			}
		})
	})
}

// look goes on with a farewell when it may.
func (x *farewell) look() {
	credit, busy := false, false
	var outs []*outLink
	s := x.c.lock()
	dead := s.dead || s.eng.CloseSent()
	if !dead {
		s.links(func(l *link) {
			if in := l.in; in != nil {
				credit = credit || in.pair == nil && !in.closed && in.l.CreditOut() > 0
				busy = busy || in.first != nil
			} else {
				outs = append(outs, l.out)
				busy = busy || l.out.first != nil || l.out.queue.n > 0
			}
		})
	}
	x.c.unlock()
	late := x.r.now() >= x.until
	switch {
	case dead:
		return
	case !x.off && (!credit || late):
		x.off, x.until = true, x.r.now()+int64(settleWait)
		x.takeOff(outs)
		return
	case x.off && (!busy || late):
		x.end()
		return
	}
	x.pause = min(max(2*x.pause, lookFirst), lookLast)
	(&Core{x.r}).After(x.pause, x.look)
}

// takeOff takes receivers off their addresses, some at a time: there may be a hundred thousand. Nobody else can
// have what comes to a dynamic source: its client may yet get the answers that it waits for.
func (x *farewell) takeOff(outs []*outLink) {
	n := min(len(outs), straysAtOnce)
	for _, out := range outs[:n] {
		if out.binding != nil {
			x.r.locked(x.c, func(s *sender, b *batch) {
				if out.direct != nil {
					out.direct.paused = true
					s.refreshDirect(&out.link, b)
				}
			})
		}
		if out.bound && !out.removed && !out.addr.dynamicSource() {
			out.bound = false
			x.r.removeOut(out.addr, out)
		}
	}
	x.r.post(event{kind: eventCall, call: func(*core) {
		if n < len(outs) {
			x.takeOff(outs[n:])
		} else {
			x.look()
		}
	}})
}

// end closes the connection.
func (x *farewell) end() {
	c := x.c
	x.r.logf("ROUTER_CORE", Info, "[C%d] Connection closed for its client to connect again", c.o.ID)
	c.seenOff.Store(true)
	s := c.lock()
	if x.reason == "" {
		s.cutWhenOut = true
	} else {
		s.dismiss(&amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: x.reason}, farewellWait)
	}
	c.unlock()
	x.r.touch(c)
}
