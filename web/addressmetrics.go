package web

import (
	"maps"
	"slices"
	"sync"

	"qdrouter/address"
	"qdrouter/router"
)

// maxAddresses limits how many addresses have their own metrics, because each becomes a permanent time series in the monitoring
// system. The rest are summed under the label otherAddresses.
const (
	maxAddresses   = 1000
	otherAddresses = "other"
)

// An addressUse holds the metric values of one address, in the order of addressMetrics.
type addressUse [14]uint64

// addressMetrics are the metrics of each address.
var addressMetrics = [len(addressUse{})]struct {
	name, help string
	counter    bool
	label      [2]string // name and value of a label in addition to the address, if any
}{
	usedIn:            {"qdr_address_deliveries_total", "messages from senders (in) and to receivers (out) of this router, including those on edge connections", true, [2]string{"direction", "in"}},
	usedOut:           {"qdr_address_deliveries_total", "", true, [2]string{"direction", "out"}},
	usedOutcomes:      {"qdr_address_outcomes_total", "messages by outcome, as settled by receivers at this router, or by the router itself if there was no receiver", true, [2]string{"outcome", "accepted"}},
	usedOutcomes + 1:  {"qdr_address_outcomes_total", "", true, [2]string{"outcome", "rejected"}},
	usedOutcomes + 2:  {"qdr_address_outcomes_total", "", true, [2]string{"outcome", "released"}},
	usedOutcomes + 3:  {"qdr_address_outcomes_total", "", true, [2]string{"outcome", "modified"}},
	usedConsumers:     {"qdr_address_consumers", "receivers at this router", false, [2]string{}},
	usedUndelivered:   {"qdr_address_undelivered", "messages waiting to be delivered to receivers at this router", false, [2]string{}},
	usedUnsettled:     {"qdr_address_unsettled", "messages delivered to receivers at this router and not yet settled", false, [2]string{}},
	usedBlocked:       {"qdr_address_blocked_senders", "senders at this router that have no credit", false, [2]string{}},
	usedFromClients:   {"qdr_address_client_deliveries_total", "messages from (in) and to (out) the clients of this router; a sum over routers counts each message once", true, [2]string{"direction", "in"}},
	usedToClients:     {"qdr_address_client_deliveries_total", "", true, [2]string{"direction", "out"}},
	usedEdgeIn:        {"qdr_address_edge_ingress_total", "the incoming deliveries that came over an edge connection; subtract them in a sum over routers. Absent while 0", true, [2]string{}},
	usedEdgeConsumers: {"qdr_address_edge_consumers", "the receivers that are routers on an edge connection; subtract them in a sum over routers. Absent while 0", false, [2]string{}},
}

const (
	usedIn = iota
	usedOut
	usedOutcomes
	_
	_
	_
	usedConsumers
	usedUndelivered
	usedUnsettled
	usedBlocked
	usedFromClients
	usedToClients
	usedEdgeIn // from here on, 0 has no series
	usedEdgeConsumers
)

// An addressBook remembers which addresses have their own metrics, so that an address keeps them for as long as it exists.
type addressBook struct {
	all   bool // ignore maxAddresses
	mu    sync.Mutex
	named map[string]bool
}

// samples returns the per-address metrics of a router.
func (b *addressBook) samples(addresses []router.AddressInfo, links []router.LinkInfo) (samples []Sample) {
	uses, inTable := map[string]*addressUse{}, map[string]bool{otherAddresses: true}
	for i := range addresses {
		a := &addresses[i]
		name, ok := address.ProgramName(a.Key)
		if !ok {
			continue
		}
		u := uses[name]
		if u == nil { // all phases of an address are summed
			u = &addressUse{}
			uses[name] = u
		}
		u[usedIn] += a.Ingress.Load() + a.FromContainer.Load()
		inTable[name] = inTable[name] || !a.Unused
		u[usedFromClients] += a.FromClients.Load()
		u[usedToClients] += a.ToClients.Load()
		u[usedEdgeIn] += a.EdgeIngress.Load()
		u[usedOut] += a.Egress.Load() + a.ToContainer.Load()
		u[usedConsumers] += uint64(a.Subscribers)
		for i := range a.Outcomes {
			u[usedOutcomes+i] += a.Outcomes[i].Load()
		}
	}
	for i := range links {
		l := &links[i]
		name, _ := address.ProgramName(l.OwningAddr)
		u := uses[name]
		switch {
		case u == nil:
		case l.Internal:
			if !l.Incoming && l.Up && l.Peer == 0 { // a waypoint's link into its queue
				u[usedConsumers] -= min(u[usedConsumers], 1)
			}
		case !l.Incoming:
			u[usedUndelivered] += l.Undelivered
			u[usedUnsettled] += l.Unsettled
			if l.EdgeProxy && l.Up && l.Peer == 0 {
				u[usedEdgeConsumers]++
			}
		case l.CreditAvailable == 0 && l.ZeroCreditSeconds > 0:
			u[usedBlocked]++
		}
	}
	if len(uses) > maxAddresses && !b.all { // an address that has left the table yields to those in use
		maps.DeleteFunc(uses, func(name string, _ *addressUse) bool { return !inTable[name] })
	}
	names := b.selectAddresses(uses)
	for i, m := range addressMetrics {
		for _, name := range names {
			hasEnded := i < usedFromClients && !inTable[name]
			if hasEnded || (i >= usedEdgeIn && uses[name][i] == 0) {
				continue
			}
			labels := [][2]string{{"address", name}}
			if m.label[0] != "" {
				labels = append(labels, m.label)
			}
			samples = append(samples, Sample{Name: m.name, Help: m.help, Counter: m.counter, Labels: labels, Value: float64(uses[name][i])})
		}
	}
	return samples
}

// selectAddresses returns the sorted names of the addresses that have their own metrics. It sums the rest into
// uses[otherAddresses], which comes last.
func (b *addressBook) selectAddresses(uses map[string]*addressUse) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	for name := range b.named {
		if uses[name] == nil {
			delete(b.named, name)
		}
	}
	all := make([]string, 0, len(uses))
	for name := range uses {
		all = append(all, name)
	}
	slices.Sort(all)
	if b.named == nil {
		b.named = map[string]bool{}
	}
	var names []string
	var others addressUse
	for _, name := range all {
		if name == otherAddresses || (!b.all && !b.named[name] && len(b.named) >= maxAddresses) {
			u := uses[name]
			for i := range others {
				others[i] += u[i]
			}
			continue
		}
		b.named[name] = true
		names = append(names, name)
	}
	if len(all) > len(names) {
		uses[otherAddresses] = &others
		names = append(names, otherAddresses)
	}
	return names
}
