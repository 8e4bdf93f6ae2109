package console

import (
	"cmp"
	"slices"
	"time"
)

// buildSnapshot combines the state of all routers.
func buildSnapshot(self string, routers map[string]*polledRouter, lost map[string]*lastSeen, now time.Time) *network {
	n := &network{
		Time: float64(now.UnixMilli()) / 1000, Self: self, Rated: true,
		Routers: []routerRow{}, Clients: []*clientRow{}, Addresses: []*addressRow{}, Queues: []queueRow{}, Failures: []failureRow{},
	}
	n.addLost(lost, now)
	n.addProblems(routers, lost, now)
	n.addStorage(routers, lost)
	addresses, hosted := map[string]*addressRow{}, n.hostedAddresses()
	n.Hops = hopsOf(routers)
	for _, id := range sortedKeys(routers) {
		s := routers[id]
		row := s.state
		row.ID, row.Error, row.Forbidden = id, s.pollError, s.isForbidden
		if !s.polledAt.IsZero() {
			row.Age = int64(now.Sub(s.polledAt).Seconds())
		}
		n.Rated = n.Rated && (s.rates.before != nil || s.pollError != "")
		n.Clients = append(n.Clients, s.clients...)
		n.Failures = append(n.Failures, s.failed...)
		var in, out float64
		for name, at := range s.addresses {
			in, out = in+at.rateIn, out+at.rateOut
			a := addresses[name]
			if a == nil {
				a = &addressRow{Name: name}
				addresses[name] = a
			}
			a.add(at)
		}
		// The router's own counters would include management traffic, such as the console's. Address counters include links that closed
		// between polls, and link counters include messages without a local address.
		row.RateIn, row.RateOut = max(in, row.RateIn), max(out, row.RateOut)
		n.Routers = append(n.Routers, row)
	}
	for name := range hosted { // an idle one is in no address table
		if addresses[name] == nil {
			addresses[name] = &addressRow{Name: name, Distribution: "balanced"}
		}
	}
	for _, name := range sortedKeys(addresses) {
		a := addresses[name]
		isUsed := a.Senders+a.Receivers > 0 || (a.Total > 0 && a.Distribution != "")
		if !isUsed && hosted[name].routers == nil {
			continue
		}
		queued := slices.ContainsFunc(a.At, func(at *addressAt) bool { return at.queued })
		for _, at := range a.At {
			a.RateOut += at.rateOut
			if queued { // messages entering a queue have not reached a receiver
				a.RateOut -= min(at.stored, at.rateOut)
			}
		}
		hosted[name].complete(a)
		n.Addresses = append(n.Addresses, a)
	}
	n.compareRouters(routers)
	n.addDoubts(routers)
	// Sort first, so that truncation keeps the clients that are slowed or hold unsettled messages.
	slices.SortStableFunc(n.Clients, func(a, b *clientRow) int {
		return cmp.Or(cmp.Compare(b.Stuck, a.Stuck), cmp.Compare(b.SlowedBy, a.SlowedBy), cmp.Compare(b.Unsettled, a.Unsettled))
	})
	n.ClientsLeftOut = max(0, len(n.Clients)-maxClients)
	if n.ClientsLeftOut > 0 {
		n.Clients = n.Clients[:maxClients]
	}
	slices.SortStableFunc(n.Failures, func(a, b failureRow) int { return cmp.Compare(b.Time, a.Time) })
	n.FailuresLeftOut = max(0, len(n.Failures)-maxFailures)
	n.Failures = n.Failures[:min(len(n.Failures), maxFailures)]
	return n
}

// hopsOf returns the connections between routers, each once.
func hopsOf(routers map[string]*polledRouter) []hopRow {
	replies := 0.0
	for _, s := range routers {
		replies += s.replyRate
	}
	hops := []hopRow{}
	for _, id := range sortedKeys(routers) {
		s := routers[id]
		for _, to := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.neighbours, s.edges)))) {
			other := routers[to]
			if other == nil || (other.state.Mode != "edge" && (id > to || !slices.Contains(other.neighbours, id))) {
				continue
			}
			h := *cmp.Or(s.hops[to], &hopRow{From: id, To: to, Cost: 1})
			h.Spare = other.uplink != "" && other.uplink != id
			if back := other.hops[id]; back != nil {
				h.Cost = max(h.Cost, back.Cost) // each end knows only the cost that the other requested
				if back.Waiting > h.Waiting {
					h.Waiting, h.Capacity = back.Waiting, back.Capacity
				}
			}
			// The hop also carries the console's own queries. Cap its rates, so that a hop without application traffic is shown as
			// idle.
			most := min(s.trafficRate, other.trafficRate) + replies
			h.Rate, h.Back = min(h.Rate, most), min(h.Back, most)
			hops = append(hops, h)
		}
	}
	return hops
}

func (a *addressRow) add(at *addressAt) {
	a.At = append(a.At, at)
	a.Distribution = cmp.Or(a.Distribution, at.distribution)
	a.Senders += at.Senders
	a.Receivers += at.Receivers
	a.RateIn += at.rateIn
	a.Unsettled += at.unsettled
	a.Total += at.In
	if a.Why == nil || (a.Why.Client == "" && at.why != nil && at.why.Client != "") { // prefer a reason that names the client
		a.Why = at.why
	}
}

// links returns the links that match router, connection and address; "" matches all, except those of embedded brokers.
// An anonymous sender matches if it has sent messages, and the address has got some at its router.
// Beyond maxLinks, it keeps the blocked and the busiest links.
func (o *observer) links(router, connection, address string) []linkRow {
	o.mu.Lock()
	defer o.mu.Unlock()
	list := []linkRow{}
	for _, id := range sortedKeys(o.routers) {
		if (router != "" && id != router) || o.routers[id].unreachable {
			continue
		}
		at := o.routers[id].addresses[address]
		for _, l := range o.routers[id].links {
			maySend := l.Anonymous && l.Count > 0 && at != nil && at.In > 0
			if ((connection == "" && !l.Embedded) || l.Connection == connection) && (address == "" || l.Address == address || maySend) {
				list = append(list, l)
			}
		}
	}
	slices.SortStableFunc(list, func(a, b linkRow) int {
		return cmp.Or(cmp.Compare(b.Why, a.Why), cmp.Compare(b.Unsettled, a.Unsettled), cmp.Compare(b.Rate, a.Rate))
	})
	return list[:min(len(list), maxLinks)]
}

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}
