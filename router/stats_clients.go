package router

import (
	"slices"

	"qdrouter/address"
)

// This file has the counts of the messages that clients send and receive (RT 6.2). Unlike an
// address's ingress and egress, they leave out other routers and the broker of a waypoint, so
// their sum over all routers counts each message once.

// clientEnds says which of an entry's deliveries are those of clients. Behind a waypoint, clients
// send to one phase and receive from another, and the remaining deliveries are the broker's.
type clientEnds struct{ send, receive bool }

// clientEndsOf returns the ends of a key. cfg is the configuration of its address, or nil.
func clientEndsOf(key address.Key, cfg *AddressConfig) clientEnds {
	if _, isProgram := address.ProgramName(string(key)); !isProgram {
		return clientEnds{}
	}
	phase := int(key[1] - '0')
	if cfg == nil {
		return clientEnds{send: phase == 0, receive: true}
	}
	isWaypoint := cfg.IngressPhase != cfg.EgressPhase
	return clientEnds{send: phase == int(cfg.IngressPhase), receive: !isWaypoint || phase == int(cfg.EgressPhase)}
}

func (a *addressEntry) addFromClients(n uint64) {
	if n > 0 && a.clients.send {
		a.FromClients.Add(n)
	}
}

// clientDeliveries accumulates the deliveries of one address within a batch, as addressCounts does.
// They count when they are sent, because one that is only routed may still be released or
// recognized as a duplicate.
type clientDeliveries struct {
	a *addressEntry
	n uint64
}

// count counts a delivery that a link has sent. The link's connection is locked, and is not a router's.
func (p *clientDeliveries) count(out *outLink) {
	a := out.addr
	if out.usesQueue() {
		a = out.queueEnd.entry
	}
	if a == nil || !a.clients.receive || out.fallback || out.leadsToBroker() {
		return
	}
	if p.a != a {
		p.flush()
		p.a = a
	}
	p.n++
}

func (p *clientDeliveries) flush() {
	if p.a != nil {
		p.a.ToClients.Add(p.n)
		*p = clientDeliveries{}
	}
}

// maxUnusedAddresses is how many addresses keep their clients' counts after they have left the table.
const maxUnusedAddresses = 256

// unusedAddresses holds the clients' counts of the addresses that have last left the table. An edge
// router drops an entry with its last link, and a client's reconnection must not reset its count.
// Router.tableMu guards it. The zero value is empty.
type unusedAddresses struct {
	counts map[address.Key]clientCounts
	order  []address.Key // the keys of counts, oldest first
}

type clientCounts struct{ from, to uint64 }

// keep takes over the counts of an entry that leaves the table. It may evict the oldest counts.
func (u *unusedAddresses) keep(a *addressEntry) {
	counts := clientCounts{a.FromClients.Load(), a.ToClients.Load()}
	if counts == (clientCounts{}) {
		return
	}
	if u.counts == nil {
		u.counts = map[address.Key]clientCounts{}
	}
	if len(u.order) == maxUnusedAddresses {
		delete(u.counts, u.order[0])
		u.order = slices.Delete(u.order, 0, 1)
	}
	u.counts[a.key], u.order = counts, append(u.order, a.key)
}

// restore gives a new entry the counts that were kept for its key.
func (u *unusedAddresses) restore(a *addressEntry) {
	counts, ok := u.counts[a.key]
	if !ok {
		return
	}
	a.FromClients.Store(counts.from)
	a.ToClients.Store(counts.to)
	delete(u.counts, a.key)
	u.order = slices.DeleteFunc(u.order, func(key address.Key) bool { return key == a.key })
}

// rows returns a row for each address, which has only its key and its clients' counts.
func (u *unusedAddresses) rows() []AddressInfo {
	list := make([]AddressInfo, len(u.order))
	for i, key := range u.order {
		list[i] = AddressInfo{Key: string(key), Unused: true, AddressCounts: new(AddressCounts), Priority: -1}
		list[i].FromClients.Store(u.counts[key].from)
		list[i].ToClients.Store(u.counts[key].to)
	}
	return list
}

// AddressesWithUnused returns the rows of [Router.Addresses], and then those of the addresses that
// have left the table but still have their clients' counts. Each key occurs once.
func (r *Router) AddressesWithUnused() []AddressInfo {
	r.tableMu.RLock()
	entries, unused := r.entriesOf(nil), r.unused.rows()
	r.tableMu.RUnlock()
	return append(r.describeEntries(entries), unused...)
}
