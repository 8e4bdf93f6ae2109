package compare

import (
	"slices"

	"qdrouter/internal/problem"
	"qdrouter/management/client"
)

// AutoLinkAttributes are the attributes of router.config.autoLink that [AutoLinksOf] reads.
var AutoLinkAttributes = []string{"name", "address", "direction"}

// An AutoLink joins an address to an external broker.
type AutoLink struct{ Address, Direction string }

// AutoLinksOf returns the autolinks that an operator has configured. The table may be nil.
func AutoLinksOf(table *client.Table) (links []AutoLink) {
	for _, l := range entitiesOf(table) {
		if !IsForQueue(l.Text("name")) {
			links = append(links, AutoLink{l.Text("address"), l.Text("direction")})
		}
	}
	return links
}

// Directions says which configured autolinks an address has anywhere in the network.
type Directions struct{ ToBroker, FromBroker bool }

// Add records one of the address's autolinks.
func (d *Directions) Add(l AutoLink) {
	d.ToBroker, d.FromBroker = d.ToBroker || l.Direction == "out", d.FromBroker || l.Direction == "in"
}

// NoAutoLink returns a clause that says that an address has no autolink in a direction.
func NoAutoLink(direction string) string {
	return "no router that answered has an autoLink with direction " + direction
}

// MissingAutoLink finds a consumer of a waypoint whose messages go to a broker, while nothing brings
// them back. An absence proves little, so callers prefer any other explanation.
func (a *Address) MissingAutoLink() []Finding {
	if !a.AutoLinks.ToBroker || a.AutoLinks.FromBroker || a.HasQueue || a.IsTopic {
		return nil
	}
	waypoint, _, ok := a.waypointPhases()
	links := slices.DeleteFunc(slices.Clone(a.Links), func(l Link) bool { return l.Phase != waypoint.egress })
	if !ok || len(links) == 0 || slices.ContainsFunc(links, func(l Link) bool { return l.Direction == "in" || !l.IsClient || l.IsRouted }) {
		return nil
	}
	return []Finding{AutoLinkMissing.finding(problem.Warning, links[0].Router, a.Name,
		"Consumer %s gets nothing from the broker of %s: %s", links[0].Peer, a.Name, NoAutoLink("in"))}
}
