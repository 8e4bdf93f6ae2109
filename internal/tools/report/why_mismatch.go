package report

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	routing "qdrouter/address"
)

// A routingConfig holds the address sections of one router, and its link routes that have a destination.
type routingConfig struct {
	sections routing.Patterns[addressSettings]
	written  []string // the prefixes and patterns of the sections that were not created for a queue
	fallback addressSettings
	routes   routing.Patterns[bool]
}

// addressSettings are the settings of an address on which all routers must agree.
type addressSettings struct {
	distribution    string
	ingress, egress string // the phases of senders and of receivers
}

func newRoutingConfig(self row, sections, addresses *rows) routingConfig {
	c := routingConfig{fallback: addressSettings{cmp.Or(self.text("defaultDistribution"), "balanced"), "0", "0"}}
	for s := range sections.all() {
		pattern, err := routing.ParsePattern(s.text("prefix"), s.text("pattern"))
		if err != nil {
			continue
		}
		phase := func(name string) string { return strconv.FormatInt(max(s.number(name), 0), 10) }
		c.sections.Set(pattern, addressSettings{cmp.Or(s.text("distribution"), "balanced"), phase("ingressPhase"), phase("egressPhase")})
		if !isForQueue(s) {
			c.written = append(c.written, cmp.Or(s.text("prefix"), s.text("pattern")))
		}
	}
	for a := range addresses.all() {
		if _, pattern, ok := routing.Key(a.text("name")).Route(); ok && a.number("containerCount")+a.number("remoteCount") > 0 {
			c.routes.Set(pattern, true)
		}
	}
	return c
}

// settings returns the router's settings for an address.
func (c *routingConfig) settings(address string) addressSettings {
	if s, ok := c.sections.Match(address); ok {
		return s
	}
	return c.fallback
}

// explainMismatch adds a reason for each way in which the routers that use the address disagree about it.
func (d *diagnosis) explainMismatch() {
	if len(d.net.routers) < 2 && len(d.links) < 2 {
		return
	}
	d.explainPhases()
	if len(d.queues) > 0 || len(d.topics) > 0 {
		return // the broker distributes their messages
	}
	d.explainBypassedRoute()
	for _, e := range d.entries {
		i := slices.IndexFunc(d.entries, func(f addressEntry) bool { return f.phase == e.phase && f.distribution != e.distribution })
		if i < 0 {
			continue
		}
		other := d.entries[i]
		if other.distribution == "multicast" {
			e, other = other, e
		}
		r := reason{code: codeMismatch, router: other.at.router, option: other.at.targetOption(), text: fmt.Sprintf(
			"Routers disagree about the distribution of %s: it is %s at router %s but %s at router %s", d.address, e.distribution, e.at.router, other.distribution, other.at.router)}
		if e.distribution == "multicast" {
			r.text += ", so receivers can miss messages"
		} else {
			r.severity = severityWarning // each message still reaches one receiver
		}
		d.add(r)
		return
	}
}

// explainPhases adds a reason for a client that bypasses the broker of a waypoint, because its router lacks the address section.
func (d *diagnosis) explainPhases() {
	want, source, ok := d.waypointPhases()
	if !ok {
		return
	}
	for _, e := range d.entries {
		own := e.at.routing.settings(d.address)
		for _, l := range d.links {
			if l.router != e.at.router || l.phase != e.phase || !l.isClient() {
				continue
			}
			// A receiver that is attached directly to an embedded queue is not in the address table, and needs no section.
			receives := l.dir == "out" && e.local > 0 && l.phase == own.egress && own.egress != want.egress && d.countsAsSubscriber(e)
			receives = receives && !d.has(codeOlderRouter) // no section would help it
			sends := l.dir == "in" && l.phase == own.ingress && own.ingress != want.ingress && len(d.queues) == 0
			if receives || sends {
				d.add(reason{code: codeMismatch, router: l.router, option: l.option, text: fmt.Sprintf(
					"Routers disagree about %s: %s, but router %s has no address section with the same waypoint, so its client %s bypasses the broker",
					d.address, source, l.router, l.peer)})
				break
			}
		}
	}
}

// countsAsSubscriber reports whether an entry has more receivers than the links of brokers and routers account for.
func (d *diagnosis) countsAsSubscriber(e addressEntry) bool {
	others := int64(0)
	for _, l := range d.links {
		if l.router == e.at.router && l.phase == e.phase && l.dir == "out" && !l.isClient() {
			others++
		}
	}
	return e.local > others
}

// waypointPhases returns the phases of the address if it is a waypoint anywhere, and a clause that says where.
func (d *diagnosis) waypointPhases() (want addressSettings, source string, ok bool) {
	for _, e := range d.entries {
		if s := e.at.routing.settings(d.address); s.ingress != s.egress {
			return s, fmt.Sprintf("it is a waypoint (phases %s and %s) at router %s", s.ingress, s.egress, e.at.router), true
		}
	}
	for _, l := range d.links {
		if l.peer.broker && l.dir == "in" && l.phase != "0" && l.phase != "" {
			return addressSettings{ingress: "0", egress: l.phase}, fmt.Sprintf("a broker delivers it in phase %s at router %s", l.phase, l.router), true
		}
	}
	return want, "", false
}

// explainBypassedRoute finds a client that no link route leads to the broker, while all its counterparts go there.
func (d *diagnosis) explainBypassedRoute() {
	routed, ordinary := false, map[string]*clientLink{} // by direction
	for i, l := range d.links {
		if l.routed {
			routed = true
		} else {
			ordinary[l.dir] = &d.links[i]
		}
	}
	if !routed || len(ordinary) != 1 || d.autoLinked {
		return
	}
	for dir, l := range ordinary {
		if l.isClient() && l.count == 0 {
			d.add(reason{code: codeMismatch, severity: severityWarning, router: l.router, option: l.option,
				text: fmt.Sprintf("Client %s bypasses the broker to which the other links of %s lead: no linkRoute with direction %s matched when it attached", l.peer, d.address, dir),
				next: l.option.qdstat("--linkroutes").advising("add that linkRoute, and let the client attach again")})
		}
	}
}
