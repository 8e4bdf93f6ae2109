package report

import (
	routing "qdrouter/address"
	"qdrouter/internal/problem"
	"qdrouter/management/client/compare"
)

// A routingConfig holds the address sections of one router, and its link routes that have a destination.
type routingConfig struct {
	sections *compare.Sections
	routes   routing.Patterns[bool]
}

func newRoutingConfig(router string, self row, sections, addresses *rows) routingConfig {
	c := routingConfig{sections: compare.NewSections(router, self.text("defaultDistribution"), self.text("mode") == "edge", sections.Table)}
	for a := range addresses.all() {
		if _, pattern, ok := routing.Key(a.text("name")).Route(); ok && a.number("containerCount")+a.number("remoteCount") > 0 {
			c.routes.Set(pattern, true)
		}
	}
	return c
}

// explainMismatch adds a reason for each way in which the routers that use the address disagree about it.
func (d *diagnosis) explainMismatch() {
	if len(d.net.routers) < 2 && len(d.links) < 2 {
		return
	}
	for _, f := range d.forComparison().Disagreements() {
		r := d.net.reasonOf(codeMismatch, f)
		if f.Kind == compare.RouteBypassed {
			r.next = r.option.qdstat("--linkroutes").advising(f.Kind.Remedy())
		}
		d.add(r)
	}
}

// reasonOf returns the result of a comparison as a reason.
func (n *snapshot) reasonOf(code reasonCode, f compare.Finding) reason {
	r := reason{code: code, text: f.Text, router: f.Router, option: n.router(f.Router).targetOption()}
	if f.Severity < problem.Critical {
		r.severity = severityWarning
	}
	return r
}

// forComparison returns the address in the form that package compare takes.
func (d *diagnosis) forComparison() *compare.Address {
	a := &compare.Address{Name: d.address, HasQueue: len(d.queues) > 0, IsTopic: len(d.topics) > 0, AutoLinked: d.autoLinked,
		AutoLinks: compare.Directions{ToBroker: d.toExternal, FromBroker: d.fromExternal}, HasDispatchSubscriber: d.has(codeDispatchRouter)}
	for _, e := range d.entries {
		a.Entries = append(a.Entries, e.forComparison())
	}
	for _, l := range d.links {
		a.Links = append(a.Links, compare.Link{Router: l.router, Phase: l.phase, Direction: l.dir, Peer: l.peer.peer(),
			IsClient: l.isClient(), IsBroker: l.peer.broker, IsRouted: l.routed, Deliveries: l.count})
	}
	return a
}

func (e addressEntry) forComparison() compare.Entry {
	return compare.Entry{At: e.at.routing.sections, Phase: e.phase, Distribution: e.distribution, Receivers: e.local}
}
