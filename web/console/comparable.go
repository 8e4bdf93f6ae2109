package console

import (
	"context"
	"slices"
	"time"

	"qdrouter/internal/problem"
	"qdrouter/management/client/compare"
)

// This file collects from each router what package compare needs.

// A router's address sections and policy rarely change, so not every poll reads them.
const (
	settingsPeriod      = 5 * time.Second // the shortest time between two readings
	settingsRowsPerPoll = 50              // a router with more rows is read in fewer polls
)

// routerSettings are the parts of a router's configuration that are compared with other routers'.
type routerSettings struct {
	tables      storageTables
	sections    *compare.Sections // nil until they have been read, and for a tenant
	autoLinks   []compare.AutoLink
	owners      []compare.Owner
	readAt      time.Time
	pollsToSkip int
	serial      int64    // the serial of the shared file
	roster      []string // the hubs and sites that the shared file lists
}

// querySettings returns a router's settings for the poll t: those of the previous poll, unless they
// are due to be read. Only a member of a cluster is asked for its policy, only a router with
// a waypoint for its autolinks, and only one with link routes for those.
func querySettings(ctx context.Context, r *polledRouter, t *tables, now time.Time) (routerSettings, error) {
	s, serial, defaultDistribution := r.settings, int64(0), ""
	isEdge, hasLinkRoutes := false, false
	forEachRecord(t.router, func(self record) {
		serial, defaultDistribution = self.number("sharedSerial"), self.text("defaultDistribution")
		isEdge, hasLinkRoutes = self.text("mode") == "edge", self.number("linkRouteCount") > 0
	})
	if s.sections != nil && s.serial == serial && (s.pollsToSkip > 0 || now.Sub(s.readAt) < settingsPeriod) {
		s.pollsToSkip--
		return s, nil
	}
	s = routerSettings{tables: storageTables{}, readAt: now, serial: serial}
	names := []string{"router.config.address"}
	if t.storage.has("brokerCluster") {
		names = append(names, "policy", "vhost")
	}
	if hasLinkRoutes {
		names = append(names, "router.config.linkRoute")
	}
	for _, name := range names {
		if _, err := s.tables.query(ctx, r.agent, name, r.unsupported); err != nil {
			return s, err
		}
	}
	s.owners = compare.OwnersOf(r.id, s.tables["router.config.linkRoute"])
	s.sections = compare.NewSections(r.id, defaultDistribution, isEdge, s.tables["router.config.address"])
	if s.sections.HasWaypoint() {
		if _, err := s.tables.query(ctx, r.agent, "router.config.autoLink", r.unsupported); err != nil {
			return s, err
		}
		s.autoLinks = compare.AutoLinksOf(s.tables["router.config.autoLink"])
	}
	if serial > 0 && !isEdge { // a query of knownBroker would make a site watch all brokers
		if err := s.queryExpected(ctx, r, &r.settings); err != nil {
			return s, err
		}
	}
	s.pollsToSkip = s.tables.rows() / settingsRowsPerPoll
	return s, nil
}

// averageRows returns the cost of reading the settings, in rows for each poll.
func (s *routerSettings) averageRows() int { return min(s.tables.rows(), settingsRowsPerPoll) }

// updateComparable records the router's stores and its membership of clusters.
func (s *polledRouter) updateComparable(t storageTables) {
	s.stores, s.member = compare.StoresOf(s.id, t["broker"], t["brokerCluster"]), nil
	if policy := s.settings.tables["policy"]; policy != nil {
		s.member = compare.NewMember(s.id, s.state.Version, t["brokerCluster"], policy, s.settings.tables["vhost"])
	}
}

// addComparedEntry records a row of the router's address table, whose key is that of a mobile address.
func (s *polledRouter) addComparedEntry(at *addressAt, key string, r record) {
	if r.number("inProcess") == 0 { // each router chooses the settings of its own services
		at.entries = append(at.entries, compare.Entry{At: s.settings.sections, Phase: key[1:2], Distribution: r.text("distribution"), Receivers: r.number("subscriberCount")})
	}
}

// addComparedLink records a link to a mobile address. One client stands for all that are alike, so
// that the cost of a comparison does not grow with their number.
func (s *polledRouter) addComparedLink(at *addressAt, c *clientRow, l *linkRow, r record) {
	isBroker := c.Role == "route-container"
	link := compare.Link{Router: s.id, Phase: r.text("owningAddr")[1:2], Direction: l.Direction,
		IsClient: !isBroker, IsBroker: isBroker, IsRouted: r.value("peer") != nil, Deliveries: min(l.Count, 1)}
	if !isBroker && slices.ContainsFunc(at.links, func(known compare.Link) bool { known.Peer = link.Peer; return known == link }) {
		return
	}
	link.Peer = problem.Peer{Host: c.Host, Container: c.Container, User: c.User}
	at.links = append(at.links, link)
	// A poll omits the entry of an address that has only idle senders.
	if !link.IsRouted && !slices.ContainsFunc(at.entries, func(e compare.Entry) bool { return e.Phase == link.Phase }) {
		at.entries = append(at.entries, compare.Entry{At: s.settings.sections, Phase: link.Phase})
	}
}
