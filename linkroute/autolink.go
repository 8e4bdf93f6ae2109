package linkroute

import (
	"cmp"
	"maps"
	"slices"
	"strconv"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router"
)

// AutoLink is one router.config.autoLink: its configuration and its state (RT 4.1).
type AutoLink struct {
	ID              uint64 // identity; assigned by Add
	Name            string
	Address         string
	Direction       string // "in" or "out", as this router sees it
	Phase           int    // the address phase, 0..9; -1 = the default for Direction and Fallback
	Connection      string // the name of the listener or connector to attach on; excludes ContainerID
	ContainerID     string
	ExternalAddress string // the container's name for the address; "" = Address
	Capability      string // the capability to request for the container's terminus; "" = none
	Durable         bool   // the container's terminus is to be durable
	Transient       bool   // a queue that the autolink creates at the broker need not be durable
	Mode            string // whether clients share one link: "auto", "queue" or "shared"; "" = "auto"
	InDoubt         string // the action for a message whose outcome was lost: "resend" or "reject"; "" = "resend"
	Fallback        bool
	Waypoint        bool // the autolink serves an embedded queue, and ignores external containers of the same id

	Status    string // inactive, attaching, failed, active
	Link      uint64 // the most recent link, 0 = none
	LastError string

	SharedReason string // why clients share one link; "" = they do not, or that is not known yet
	PrivateLinks int
}

// EffectivePhase returns Phase, or the default if it is not set.
func (al *AutoLink) EffectivePhase() int {
	switch {
	case al.Phase >= 0:
		return al.Phase
	case al.Direction == "in" && !al.Fallback:
		return 1
	}
	return 0
}

// Key returns the key of the autolink's address in the address table.
func (al *AutoLink) Key() string {
	phase := byte('0' + al.EffectivePhase())
	if al.Fallback && al.Direction == "out" {
		phase = address.FallbackPhase
	}
	return string(address.MobileKey(phase, al.Address))
}

// AutoLinks are the autolinks of one router. Its methods may be called from any goroutine, but not
// in the core.
type AutoLinks struct {
	r *router.Router

	// Owned by the core.
	list     router.Roster[*autoLink]
	ofQueues int // the number of autolinks with Waypoint set, which the router counts itself
}

// NewAutoLinks returns an empty set of autolinks for a router.
func NewAutoLinks(r *router.Router) *AutoLinks { return &AutoLinks{r: r} }

// An autoLink is the runtime state of an AutoLink. It passes events to the attempts state machine,
// and performs the resulting steps. The router's core owns it.
type autoLink struct {
	AutoLink
	core     *router.Core
	hold     *router.AddressHold
	queue    *router.ExternalQueue // decides whether each client gets its own link; nil for an embedded queue
	watch    *router.Watch
	attempts attempts
	conns    map[uint64]*autoConn // the matching open connections, by number; nil until the first opens
}

// autoConn is one connection of an autolink. It owns at most one link, because an attempt starts
// only after the previous one has ended.
type autoConn struct {
	al    *autoLink
	conn  *router.Conn
	link  *router.Link
	timer *router.Timer
	reply *amqp.Attach
	shard *router.ExternalShard // attaches the per-client links on this connection; nil if the broker is embedded
	idle  uint64                // the identity of a link that was detached because nothing used it; 0 = none
}

// Add checks and activates an autolink. The result has its identity, phase and state.
func (s *AutoLinks) Add(cfg AutoLink) (AutoLink, error) {
	var err error
	s.r.InCore(func(k *router.Core) { cfg, err = s.add(k, cfg) })
	return cfg, err
}

func (s *AutoLinks) add(k *router.Core, cfg AutoLink) (AutoLink, error) {
	cfg.Phase, cfg.Mode, cfg.InDoubt = cfg.EffectivePhase(), cmp.Or(cfg.Mode, "auto"), cmp.Or(cfg.InDoubt, "resend")
	switch {
	case s.list.Has(cfg.Name):
		return cfg, router.ErrNameConflict
	case cfg.Connection != "" && cfg.ContainerID != "":
		return cfg, ErrBothSelectors
	case cfg.Address == "" || cfg.Direction == "":
		return cfg, ErrAddressNeeded
	case cfg.Direction != "in" && cfg.Direction != "out":
		return cfg, ErrDirection
	}
	if err := address.CheckAutoLink(cfg.Address, cfg.Phase); err != nil {
		return cfg, err
	}
	hold := k.HoldAddress(cfg.Address, cfg.Phase, cfg.Fallback && cfg.Direction == "out")
	cfg.ID = k.NextIdentity()
	cfg.Address = hold.Text()
	al := &autoLink{AutoLink: cfg, core: k, hold: hold}
	if !cfg.Waypoint {
		al.queue = k.AddExternalQueue(hold, router.ExternalOptions{
			Attach: al.attachFrame(), Mode: cfg.Mode, RejectInDoubt: cfg.InDoubt == "reject", Fallback: cfg.Fallback, Transient: cfg.Transient,
		})
	}
	al.watch = &router.Watch{Connection: cfg.Connection, Container: cfg.ContainerID, Opened: al.opened, Closed: al.closed}
	s.list.Add(al.ID, al.Name, al)
	s.count(k, al, 1)
	k.Watch(al.watch)
	return al.row(), nil
}

// count updates the router's statistics for an autolink that was added (1) or removed (-1).
func (s *AutoLinks) count(k *router.Core, al *autoLink, change int) {
	if al.Waypoint {
		s.ofQueues += change
	}
	k.SetAutoLinkCount(s.list.Len() - s.ofQueues)
}

// Delete removes an autolink and detaches its links (RT A9).
func (s *AutoLinks) Delete(id uint64) error {
	err := router.ErrNotFound
	s.r.InCore(func(k *router.Core) {
		al, ok := s.list.Remove(id)
		if !ok {
			return
		}
		s.count(k, al, -1)
		k.Unwatch(al.watch)
		al.perform(al.attempts.deleted())
		for _, number := range slices.Sorted(maps.Keys(al.conns)) {
			al.log("Auto Link Deactivated", al.conns[number].conn)
		}
		if al.queue != nil {
			al.queue.Remove()
		}
		al.hold.Release()
		err = nil
	})
	return err
}

// List returns the autolinks in order of creation, or only those with the given identities.
func (s *AutoLinks) List(only ...uint64) (list []AutoLink) {
	s.r.InCore(func(*router.Core) {
		for al := range s.list.Those(only) {
			list = append(list, al.row())
		}
	})
	return list
}

// row returns the autolink's configuration and current state.
func (al *autoLink) row() AutoLink {
	row := al.AutoLink
	row.Status, row.LastError = al.attempts.state().String(), al.attempts.lastError
	for _, x := range al.conns {
		if x.link != nil {
			row.Link = max(row.Link, x.link.ID()) // the highest identity is the most recent link (RT A8)
		}
		row.Link = max(row.Link, x.idle)
		if x.shard != nil {
			row.addShard(x.shard.Status(), len(al.conns) == 1)
		}
	}
	return row
}

// addShard adds the state of one connection's private (per-client) links to the management row al.
// If only is set, the autolink has no other connection, so a refusal or a pending decision
// overrides the status active.
func (al *AutoLink) addShard(s router.ExternalStatus, only bool) {
	al.SharedReason, al.PrivateLinks = max(al.SharedReason, s.SharedReason), al.PrivateLinks+s.PrivateLinks
	al.LastError = cmp.Or(al.LastError, s.LastError)
	if s.Refusal != nil {
		al.LastError = s.Refusal.Description
	}
	switch {
	case !only || al.Status != active.String():
	case s.Refusal != nil:
		al.Status = failed.String()
	case !s.Decided:
		al.Status = attaching.String()
	}
}

func (al *autoLink) opened(c *router.Conn) {
	if al.Waypoint && !c.Embedded() {
		return
	}
	if al.conns == nil {
		al.conns = make(map[uint64]*autoConn)
	}
	x := &autoConn{al: al, conn: c}
	if !c.Embedded() {
		x.shard = al.queue.Open(c, x.setNeeded)
	}
	al.conns[c.Number()] = x
	al.perform(al.attempts.opened(c.Number()))
}

func (al *autoLink) closed(c *router.Conn) {
	if al.Waypoint && !c.Embedded() {
		return
	}
	al.log("Auto Link Deactivated", c)
	al.perform(al.attempts.closed(c.Number()))
	if x := al.conns[c.Number()]; x.shard != nil {
		x.shard.Close()
	}
	delete(al.conns, c.Number())
}

func (al *autoLink) perform(steps []step) {
	for _, s := range steps {
		x := al.conns[s.conn]
		switch s.kind {
		case stepAttach:
			class := router.ClientSession
			if s.alone {
				class = router.LoneSession
			}
			if x.shard != nil {
				x.shard.Prepare(func(a amqp.Attach) { x.attach(class, a) })
			} else {
				x.attach(class, al.attachFrame())
			}
		case stepBind:
			if x.shard != nil {
				x.shard.Accepted(x.link, x.reply)
			} else {
				x.link.Bind(al.hold, x.reply, al.Fallback)
			}
		case stepRetry:
			x.timer = al.core.After(s.after, x.retryDue)
		case stepCancel:
			x.timer.Stop()
		case stepDetach:
			if x.link != nil { // nil if the connection has ended and closed has not been called yet
				x.link.Detach(true, nil)
				x.link = nil
			}
		}
	}
}

// setNeeded detaches an active link that nothing uses, or attaches it again. The autolink stays
// active meanwhile.
func (x *autoConn) setNeeded(needed bool) {
	switch {
	case needed && x.idle != 0:
		x.idle = 0
		x.al.perform(x.al.attempts.needed(x.conn.Number()))
	case !needed && x.link != nil && x.al.attempts.find(x.conn.Number()).state == active:
		x.idle = x.link.ID()
		x.al.perform([]step{{kind: stepDetach, conn: x.conn.Number()}})
	}
}

func (x *autoConn) retryDue() { x.al.perform(x.al.attempts.retryDue(x.conn.Number())) }

// attachFrame returns the attach of a link to the container, without its name (RT A3, A3a).
func (al *AutoLink) attachFrame() amqp.Attach {
	address := al.ExternalAddress
	if address == "" {
		address = al.Address
	}
	source := &amqp.Source{Durable: amqp.Some(uint32(0)), ExpiryPolicy: amqp.ExpiryLinkDetach, Timeout: amqp.Some(uint32(0))}
	target := &amqp.Target{Durable: amqp.Some(uint32(0)), ExpiryPolicy: amqp.ExpiryLinkDetach, Timeout: amqp.Some(uint32(0))}
	a := amqp.Attach{Source: source, Target: target}
	var capabilities amqp.Raw
	if al.Capability != "" {
		capabilities = amqp.AppendValue(nil, []amqp.Symbol{amqp.Symbol(al.Capability)})
	}
	var durable uint32
	if al.Durable {
		durable = queuelink.DurableConfiguration
	}
	if al.Direction == "in" {
		a.Role = amqp.RoleReceiver
		source.Address, source.Capabilities, source.Durable.V = amqp.Some(address), capabilities, durable
	} else {
		a.Role = amqp.RoleSender
		target.Address, target.Capabilities, target.Durable.V = amqp.Some(address), capabilities, durable
	}
	if al.Waypoint {
		a.DesiredCapabilities = amqp.AppendSymbol(nil, queuelink.Waypoint)
	}
	return a
}

func (x *autoConn) attach(class router.SessionClass, a amqp.Attach) {
	al := x.al
	a.Name = "qdlink." + router.RandomName()
	al.log("Auto Link Activated", x.conn)
	link, err := al.core.Attach(x.conn, class, &a, x)
	if err != nil {
		al.perform(al.attempts.detached(x.conn.Number(), err.Error()))
		x.logFailure(err.Error())
		return
	}
	x.link = link
}

// Attached implements router.LinkOwner.
func (x *autoConn) Attached(a *amqp.Attach) {
	x.reply = a
	named := a.Target != nil && a.Target.Address.V != ""
	if x.al.Direction == "in" {
		named = a.Source != nil && a.Source.Address.V != ""
	}
	x.al.perform(x.al.attempts.attached(x.conn.Number(), named))
}

// Detached implements router.LinkOwner.
func (x *autoConn) Detached(closed bool, e *amqp.Error) {
	x.link.Detach(closed, nil) // answer with the same closed flag and no error (RT E65)
	x.link = nil
	text := description(e)
	x.al.perform(x.al.attempts.detached(x.conn.Number(), text))
	x.logFailure(text)
}

// Lost implements router.LinkOwner. If only the session has ended, it logs the failure and
// schedules a retry. The loss of the connection is handled by autoLink.closed, which is called
// next.
func (x *autoConn) Lost(connection bool) {
	text := description(x.link.EndError())
	x.link = nil
	if !connection {
		x.al.perform(x.al.attempts.sessionEnded(x.conn.Number(), text))
		x.logFailure(text)
	}
}

// description returns the description of e, or "" if e is nil.
func description(e *amqp.Error) string {
	if e == nil {
		return ""
	}
	return e.Description
}

func (x *autoConn) logFailure(text string) {
	x.al.log("Auto Link Activation Failed. "+text, x.conn)
}

// log logs a change of the autolink's state, with its name and its connection or container
// (RT A10).
func (al *autoLink) log(text string, c *router.Conn) {
	name := al.Name
	if name == "" {
		name = strconv.FormatUint(al.ID, 10)
	}
	kind, key := "connection", c.Label()
	if key == "" {
		kind, key = "container", c.ContainerID()
	}
	al.core.Logf(router.Info, "%s '%s' on %s %s", text, name, kind, key)
}
