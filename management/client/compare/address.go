package compare

import (
	"fmt"
	"slices"

	"qdrouter/internal/problem"
	"qdrouter/internal/queuelink"
)

// An Address is what the routers know about one address in use.
type Address struct {
	Name    string
	Entries []Entry
	Links   []Link

	HasQueue   bool // it is an embedded queue, or a topic with a subscription
	IsTopic    bool
	AutoLinked bool // an autolink leads to a container that it names
	AutoLinks  Directions
	// HasDispatchSubscriber is set if a receiver's router has no topics, so no section would help it.
	HasDispatchSubscriber bool
}

// An Entry is one phase of an address in one router's address table.
type Entry struct {
	At           *Sections // of the router
	Phase        string
	Distribution string // "" if unknown
	Receivers    int64  // at the router, including brokers and edge routers
}

// A Link sends to an address or receives from it.
type Link struct {
	Router, Phase string
	Direction     string // "in" for a sender, "out" for a receiver
	Peer          problem.Peer
	IsClient      bool // the peer is neither a broker nor a router
	IsBroker      bool
	IsRouted      bool // by a link route
	Deliveries    int64
}

// Disagreements returns a finding for each way in which the routers that use the address disagree
// about it.
func (a *Address) Disagreements() []Finding {
	if queuelink.IsRouterName(a.Name) {
		return nil // each router chooses the settings of its own services, and no user can change them
	}
	found := a.bypassedWaypoints()
	if a.HasQueue || a.IsTopic {
		return found // the broker distributes their messages
	}
	return slices.Concat(found, a.bypassedRoute(), a.differentDistributions())
}

func (a *Address) differentDistributions() []Finding {
	compared := map[string]bool{} // by phase
	for _, e := range a.Entries {
		if e.Distribution == "" || compared[e.Phase] {
			continue
		}
		compared[e.Phase] = true
		differs := func(o Entry) bool {
			return o.Phase == e.Phase && o.Distribution != e.Distribution && o.Distribution != ""
		}
		if i := slices.IndexFunc(a.Entries, differs); i >= 0 {
			return []Finding{a.distributionFinding(e, a.Entries[i])}
		}
	}
	return nil
}

func (a *Address) distributionFinding(e, other Entry) Finding {
	if other.Distribution == "multicast" {
		e, other = other, e
	}
	severity, effect := problem.Warning, "" // each message still reaches one receiver
	if e.Distribution == "multicast" {
		severity, effect = problem.Critical, ", so receivers can miss messages"
	}
	return AddressDiffers.finding(severity, other.At.router, a.Name, "Routers disagree about the distribution of %s: it is %s at router %s but %s at router %s%s",
		a.Name, e.Distribution, e.At.router, other.Distribution, other.At.router, effect)
}

// bypassedWaypoints finds the clients that bypass the broker of a waypoint, because their routers
// lack the address section.
func (a *Address) bypassedWaypoints() (found []Finding) {
	want, source, ok := a.waypointPhases()
	if !ok {
		return nil
	}
	for _, e := range a.Entries {
		own := e.At.settingsOf(a.Name)
		if own.ingress == want.ingress && own.egress == want.egress {
			continue
		}
		for _, l := range a.Links {
			if l.Router != e.At.router || l.Phase != e.Phase || !l.IsClient {
				continue
			}
			// A receiver that is attached directly to an embedded queue is not in the address table, and needs no section.
			receives := l.Direction == "out" && l.Phase == own.egress && own.egress != want.egress && !a.HasDispatchSubscriber && a.HasClientReceiver(e)
			sends := l.Direction == "in" && l.Phase == own.ingress && own.ingress != want.ingress && !a.HasQueue
			if receives || sends {
				found = append(found, AddressDiffers.finding(problem.Critical, l.Router, a.Name,
					"Routers disagree about %s: %s, but router %s has no address section with the same waypoint, so its client %s bypasses the broker",
					a.Name, source, l.Router, l.Peer))
				break
			}
		}
	}
	return found
}

// HasClientReceiver reports whether an entry has more receivers than the links of brokers and
// routers account for.
func (a *Address) HasClientReceiver(e Entry) bool {
	others := int64(0)
	for _, l := range a.Links {
		if l.Router == e.At.router && l.Phase == e.Phase && l.Direction == "out" && !l.IsClient {
			others++
		}
	}
	return e.Receivers > others
}

// waypointPhases returns the phases of the address if it is a waypoint anywhere, and a clause that
// says where.
func (a *Address) waypointPhases() (want settings, source string, ok bool) {
	for _, e := range a.Entries {
		if s := e.At.settingsOf(a.Name); s.ingress != s.egress {
			return s, fmt.Sprintf("it is a waypoint (phases %s and %s) at router %s", s.ingress, s.egress, e.At.router), true
		}
	}
	for _, l := range a.Links {
		if l.IsBroker && l.Direction == "in" && l.Phase != "0" && l.Phase != "" {
			return settings{ingress: "0", egress: l.Phase}, fmt.Sprintf("a broker delivers it in phase %s at router %s", l.Phase, l.Router), true
		}
	}
	return want, "", false
}

// bypassedRoute finds a client that no link route leads to the broker, while all its counterparts
// go there.
func (a *Address) bypassedRoute() []Finding {
	if a.AutoLinked || !slices.ContainsFunc(a.Links, func(l Link) bool { return l.IsRouted }) {
		return nil
	}
	ordinary := map[string]Link{} // by direction
	for _, l := range a.Links {
		if !l.IsRouted {
			ordinary[l.Direction] = l
		}
	}
	for _, l := range ordinary {
		if len(ordinary) == 1 && l.IsClient && l.Deliveries == 0 {
			return []Finding{RouteBypassed.finding(problem.Warning, l.Router, a.Name,
				"Client %s bypasses the broker to which the other links of %s lead: no linkRoute with direction %s matched when it attached", l.Peer, a.Name, l.Direction)}
		}
	}
	return nil
}

// A Host is a router with a live queue or topic.
type Host struct {
	Router string
	IsEdge bool
}

// ForwardTarget finds a target of forwardTo to which several sites have given one name, which is
// rarely meant. known has, for each queue that forwards there, the value of its forwardRouters. A host
// that none of them knows does not count: policy may have refused its copy.
func ForwardTarget(name string, isTopic bool, hosts []Host, known []any) (f Finding, found bool) {
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(h Host) bool {
		return !slices.ContainsFunc(known, func(routers any) bool {
			ids, isStated := routers.([]any) // a router before 0.6.0 does not state them
			return !isStated || slices.Contains(ids, any(h.Router))
		})
	})
	effect := "a message that is forwarded to it is stored at only one of them"
	if isTopic {
		effect = "nothing is forwarded to it"
	}
	for _, a := range hosts {
		other := slices.IndexFunc(hosts, func(b Host) bool { return a.Router != b.Router })
		if other >= 0 && (isTopic || a.IsEdge) {
			return SharedName.finding(problem.Warning, a.Router, name, "Routers %s and %s both have %s, so %s", a.Router, hosts[other].Router, name, effect), true
		}
	}
	return f, false
}
