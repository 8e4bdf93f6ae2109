package router

import (
	"sync/atomic"

	"qdrouter/address"
)

// An exchange forwards the messages that are sent to its address to other addresses, chosen by the
// message's subject (RT 5.1). The core owns exchanges and bindings. Readers see them as an
// immutable part of the address's forwarding set, and share only the counters.

// An Exchange has the settings and counters of an address whose messages are forwarded by subject.
// It is the management entity router.config.exchange (MG 7.8).
type Exchange struct {
	ID             uint64 // identity; assigned by AddExchange
	Name           string
	Address        string
	Phase          int // the phase of the exchange's address, 0..9
	Alternate      string
	AlternatePhase int // the phase of the alternate address, 0..9; ignored if there is no alternate
	Method         address.MatchMethod

	// Read only.
	Bindings  uint32
	Received  uint64 // deliveries that arrived at the address
	Dropped   uint64 // received deliveries that reached no destination
	Forwarded uint64 // received deliveries of which at least one copy was sent
	Diverted  uint64 // forwarded deliveries that went to the alternate
}

// A Binding makes an exchange forward the messages whose subject matches Key to the address
// NextHop. It is the management entity router.config.binding (MG 7.9).
type Binding struct {
	ID           uint64 // identity; assigned by AddBinding
	Name         string
	Exchange     string
	Key          string // the pattern that a message's subject must match; "" means "#"
	NextHop      string
	NextHopPhase int // the phase of the next hop's address, 0..9

	Matched uint64 // read only: subjects that matched the key
}

// The reasons for refusing an exchange or a binding (RT 5.1).
var (
	errExchangeName    = error(wireText("exchange requires a unique name"))
	errExchangeAddress = error(wireText("exchange address is mandatory"))
	errSameExchange    = error(wireText("duplicate exchange name"))
	errSameAddress     = error(wireText("duplicate exchange address"))
	ErrMatchMethod     = error(wireText("Exchange matchMethod must be either 'amqp' or 'mqtt'"))
	errExchangePhase   = error(wireText("phase must be in the range 0-9"))
	errNoExchange      = error(wireText("Binding configuration requires an exchange"))
	errUnknownExchange = error(wireText("Named exchange does not exist"))
	errBindingKey      = error(wireText("The binding key pattern is invalid"))
	errNoNextHop       = error(wireText("No next hop specified"))
	errSameBinding     = error(wireText("Duplicate next hop name"))
	errSameNextHop     = error(wireText("Next hop for key already exists"))
)

// An exchangeTable has the router's exchanges. The core owns it.
type exchangeTable struct {
	core      *core
	all       Roster[*exchange]
	byAddress map[string]*exchange // keyed by the address as the configuration spells it
	bindings  Roster[*binding]     // the bindings of all exchanges; names are unique only within an exchange
	warned    bool                 // the warning that exchanges are experimental has been logged
}

// exchange is the runtime state of an Exchange. The core owns all fields except the counters.
type exchange struct {
	cfg       Exchange
	addr      *addressEntry
	alternate *hop // the address for messages that match no binding, or nil
	bindings  []*binding
	deleted   int // deleted bindings that are still in the slice
	names     map[string]struct{}
	routes    map[bindingRoute]struct{}
	view      *exchangeView

	received, dropped, forwarded, diverted atomic.Uint64
}

type binding struct {
	cfg     Binding
	x       *exchange
	hop     *hop
	deleted atomic.Bool
	matched atomic.Uint64
}

// bindingRoute is the combination that must be unique among the bindings of an exchange.
type bindingRoute struct {
	key, nextHop string
	phase        int
}

func (c *Binding) route() bindingRoute { return bindingRoute{c.Key, c.NextHop, c.NextHopPhase} }

// publish gives the goroutines that forward messages a new snapshot of the bindings of x.
func (t *exchangeTable) publish(x *exchange) {
	x.view = &exchangeView{x: x, bindings: x.bindings, alternate: x.alternate}
	t.core.publishAddress(x.addr)
}

// acquireHop returns the next hop for an address as written in the configuration, or false if the
// address is invalid. It creates the table entry if necessary, keeps it until releaseHop, and
// updates the edge proxies.
func (t *exchangeTable) acquireHop(written string, phase int) (*hop, bool) {
	key, ok := t.core.home.Key(written, '0'+byte(phase))
	if !ok {
		return nil, false
	}
	h := &hop{addr: t.core.configuredEntry(key), to: []byte(written), phase: byte(phase)}
	h.addr.refs++
	h.addr.hops++
	t.core.waypoints.addNextHop(h.addr)
	t.core.updateEdgeProxies(h.addr)
	return h, true
}

// releaseHop undoes acquireHop, and drops the address if it is then unused. h may be nil.
func (t *exchangeTable) releaseHop(h *hop) {
	if h != nil {
		h.addr.refs--
		h.addr.hops--
		if h.addr.hops == 0 {
			t.core.waypoints.removeNextHop(h.addr)
		}
		t.core.updateEdgeProxies(h.addr)
		t.core.dropIfUnused(h.addr)
	}
}

// AddExchange checks and adds an exchange (RT 5.1). Its address is announced to the network (RT
// X6). The result has its identity.
func (r *Router) AddExchange(cfg Exchange) (Exchange, error) {
	if cfg.Name == "" {
		return cfg, errExchangeName
	}
	key, ok := r.home.Key(cfg.Address, '0'+byte(cfg.Phase))
	if !ok {
		return cfg, errExchangeAddress
	}
	err := ErrForbidden // the router is closing
	r.callCore(func(co *core) {
		if co.exchanges.byAddress[cfg.Address] != nil {
			err = errSameAddress
			return
		}
		if co.exchanges.all.Has(cfg.Name) {
			err = errSameExchange
			return
		}
		if !address.IsPhase(cfg.Phase) || !address.IsPhase(cfg.AlternatePhase) {
			err = errExchangePhase
			return
		}
		a := co.configuredEntry(key)
		if a.exchange != nil { // the same address, spelled differently
			err = errSameAddress
			return
		}
		cfg.ID = co.nextIdentity()
		x := &exchange{cfg: cfg, addr: a, names: map[string]struct{}{}, routes: map[bindingRoute]struct{}{}}
		if cfg.Alternate != "" {
			x.alternate, _ = co.exchanges.acquireHop(cfg.Alternate, cfg.AlternatePhase)
		}
		a.exchange = x
		co.exchanges.all.Add(cfg.ID, cfg.Name, x)
		co.exchanges.byAddress[cfg.Address] = x
		co.exchanges.publish(x)
		co.setLocalDestination(a, true)
		co.updateEdgeProxies(a)
		if !co.exchanges.warned {
			co.exchanges.warned = true
			co.logf("AGENT", Warning, "Exchanges and bindings are EXPERIMENTAL: what they do may change in a later version") // logged once (RT X8)
		}
		err = nil
	})
	return cfg, err
}

// DeleteExchange removes an exchange and its bindings, or returns ErrNotFound. Its address becomes
// an ordinary address (RT X8).
func (r *Router) DeleteExchange(id uint64) error {
	err := ErrNotFound
	r.callCore(func(co *core) {
		x, ok := co.exchanges.all.Remove(id)
		if !ok {
			return
		}
		err = nil
		delete(co.exchanges.byAddress, x.cfg.Address)
		x.addr.exchange = nil
		co.publishAddress(x.addr)
		co.setLocalDestination(x.addr, x.addr.outs.len() > 0)
		co.updateEdgeProxies(x.addr)
		for _, y := range x.bindings {
			if !y.deleted.Load() {
				co.exchanges.bindings.Remove(y.cfg.ID)
				co.exchanges.releaseHop(y.hop)
			}
		}
		co.exchanges.releaseHop(x.alternate)
		co.dropIfUnused(x.addr)
	})
	return err
}

// Exchanges returns the exchanges in order of creation, or only those with the given identities.
func (r *Router) Exchanges(only ...uint64) (list []Exchange) {
	r.callCore(func(co *core) {
		for x := range co.exchanges.all.Those(only) {
			e := x.cfg
			e.Bindings = uint32(len(x.bindings) - x.deleted)
			e.Received, e.Dropped = x.received.Load(), x.dropped.Load()
			e.Forwarded, e.Diverted = x.forwarded.Load(), x.diverted.Load()
			list = append(list, e)
		}
	})
	return list
}

// AddBinding checks and adds a binding (RT 5.1). The result has its identity and its key.
func (r *Router) AddBinding(cfg Binding) (Binding, error) {
	if cfg.Exchange == "" {
		return cfg, errNoExchange
	}
	if cfg.Key == "" {
		cfg.Key = address.AnyTokens
	}
	err := ErrForbidden // the router is closing
	r.callCore(func(co *core) {
		x, ok := co.exchanges.all.Named(cfg.Exchange)
		if !ok {
			err = errUnknownExchange
			return
		}
		if err = x.validateBinding(&cfg); err != nil {
			return
		}
		h, ok := co.exchanges.acquireHop(cfg.NextHop, cfg.NextHopPhase)
		if !ok {
			err = errNoNextHop
			return
		}
		cfg.ID = co.nextIdentity()
		y := &binding{cfg: cfg, x: x, hop: h}
		x.bindings = append(x.bindings, y) // safe: each view keeps its own slice length
		if cfg.Name != "" {
			x.names[cfg.Name] = struct{}{}
		}
		x.routes[cfg.route()] = struct{}{}
		co.exchanges.bindings.Add(cfg.ID, "", y)
		co.exchanges.publish(x)
	})
	return cfg, err
}

// validateBinding returns the reason why cfg cannot be added to x, or nil.
func (x *exchange) validateBinding(cfg *Binding) error {
	switch {
	case cfg.NextHop == "":
		return errNoNextHop
	case !x.cfg.Method.Valid(cfg.Key):
		return errBindingKey
	case !address.IsPhase(cfg.NextHopPhase):
		return errExchangePhase
	}
	if _, ok := x.names[cfg.Name]; ok {
		return errSameBinding
	}
	if _, ok := x.routes[cfg.route()]; ok {
		return errSameNextHop
	}
	return nil
}

// DeleteBinding removes a binding, or returns ErrNotFound.
func (r *Router) DeleteBinding(id uint64) error {
	err := ErrNotFound
	r.callCore(func(co *core) {
		y, ok := co.exchanges.bindings.Remove(id)
		if !ok {
			return
		}
		err = nil
		x := y.x
		delete(x.names, y.cfg.Name)
		delete(x.routes, y.cfg.route())
		y.deleted.Store(true)
		x.deleted++
		if 2*x.deleted > len(x.bindings) { // compact into a new slice: readers may be using the old one
			left := make([]*binding, 0, len(x.bindings)-x.deleted)
			for _, y := range x.bindings {
				if !y.deleted.Load() {
					left = append(left, y)
				}
			}
			x.bindings = left
			x.deleted = 0
		}
		co.exchanges.publish(x)
		co.exchanges.releaseHop(y.hop)
	})
	return err
}

// Bindings returns the bindings, grouped by exchange and in order of creation, or only those with
// the given identities.
func (r *Router) Bindings(only ...uint64) (list []Binding) {
	add := func(y *binding) {
		e := y.cfg
		e.Matched = y.matched.Load()
		list = append(list, e)
	}
	r.callCore(func(co *core) {
		if len(only) > 0 {
			for y := range co.exchanges.bindings.Those(only) {
				add(y)
			}
			return
		}
		for x := range co.exchanges.all.All() {
			for _, y := range x.bindings {
				if !y.deleted.Load() {
					add(y)
				}
			}
		}
	})
	return list
}
