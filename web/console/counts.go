package console

import "qdrouter/management/client"

// This file decides where the figures of an address come from. It never subtracts one counter from
// another, because links and addresses end at different times.

// A countSource is the best source that a router has for the messages of its clients.
type countSource int

const (
	fromClientCounts countSource = iota // the router counts them (RT 6.2)

	// A router without those counts, such as Qpid Dispatch, counts an edge connection as a client. Its
	// totals are those of the links that clients have attached now.
	fromLinks           // the rates are those of the links too
	fromLinksAndIngress // the router has no edge connection now, so its addresses have the clients' rates
)

// chooseSource returns the source for a router's address table. The router's connections must be up to date.
func (s *polledRouter) chooseSource(addresses *client.Table) countSource {
	switch {
	case addresses.Column(client.FromClients) >= 0:
		return fromClientCounts
	case s.state.Mode == "edge" || len(s.edges) > 0:
		return fromLinks
	}
	return fromLinksAndIngress
}

// countAddress adds the counters of one phase of an address.
func (s *polledRouter) countAddress(at *addressAt, key string, r record) {
	rateOf := func(counter string) float64 { return s.rates.observe(counter+" "+key, r.number(counter)) }
	ingress, egress, transit := rateOf("deliveriesIngress"), rateOf("deliveriesEgress"), rateOf("deliveriesTransit")
	at.Transit += transit
	s.trafficRate += egress + transit
	switch s.source {
	case fromClientCounts:
		at.In, at.Out = at.In+r.number(client.FromClients), at.Out+r.number(client.ToClients)
		at.rateIn, at.rateOut = at.rateIn+rateOf(client.FromClients), at.rateOut+rateOf(client.ToClients)
	case fromLinksAndIngress:
		at.addPhaseRates(key, ingress, egress)
	}
}

// countLink adds the counter of a client's link to its address, unless the router has a better source.
func (s *polledRouter) countLink(at *addressAt, c *clientRow, l *linkRow, r record) {
	if s.source == fromClientCounts || c.Embedded {
		return
	}
	key := r.text("owningAddr")
	var in, out float64
	if l.Direction == "out" {
		at.Out, out = at.Out+l.Count, l.Rate
	} else if !fromQueue(key) {
		at.In, in = at.In+l.Count, l.Rate
	}
	if s.source == fromLinks {
		at.addPhaseRates(key, in, out)
	}
}

// addPhaseRates adds rates that may include the broker of a waypoint.
func (at *addressAt) addPhaseRates(key string, in, out float64) {
	at.rateOut += out
	if !fromQueue(key) {
		at.rateIn, at.stored = at.rateIn+in, at.stored+out
	}
}

// clearRates sets the rates of a router that has failed to respond to 0. Its counts remain.
func (s *polledRouter) clearRates() {
	s.state.RateIn, s.state.RateOut, s.state.Traffic, s.trafficRate, s.replyRate = 0, 0, nil, 0, 0
	for _, at := range s.addresses {
		at.rateIn, at.rateOut, at.stored, at.Transit = 0, 0, 0, 0
	}
	for _, c := range s.clients {
		c.RateIn, c.RateOut = 0, 0
	}
	for _, h := range s.hops {
		h.Rate, h.Back = 0, 0
	}
	for i := range s.links {
		s.links[i].Rate = 0
	}
}
