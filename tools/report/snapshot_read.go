package report

import (
	"slices"
	"time"

	"qdrouter/internal/relevance"
	"qdrouter/management/client/compare"
)

// A routerAnswer is what one router contributes to a snapshot. Its tables are incomplete if err is set.
type routerAnswer struct {
	*routerState
	err error

	connections, links, addresses, sections, autoLinks *rows
	queues, topics, subscriptions, problemRows         *rows
}

// readRouters returns the answers of the survey's routers, in their order. Unless only is "", routers may omit the rows that do not
// concern that address.
func readRouters(s *survey, only string) []*routerAnswer {
	surveyed := map[string]*routerView{}
	for _, p := range s.routers {
		surveyed[p.router] = p
	}
	schemas := &schemaCache{}
	if p := s.first; p.failure == nil { // the nearest router provides the schema of its release
		p.failure = schemas.learnFrom(p)
	}
	return askEach(s.opts, s.routers, func(p *routerView) *routerAnswer {
		answer := &routerAnswer{routerState: &routerState{routerView: p, surveyed: surveyed}, err: p.failure}
		answer.read(schemas, only)
		return answer
	})
}

// read queries the router, until a request fails.
func (a *routerAnswer) read(schemas *schemaCache, only string) {
	query := func(entityType string, attributes ...string) (found *rows) {
		from := a.routerView
		if only != "" {
			from = from.with(relevance.Property, only)
		}
		if a.err == nil {
			found, a.err = from.queryIfAllowed(entityType, attributes...)
		}
		return found
	}
	a.connections = query("connection", slices.Concat(peerAttributes, trafficAttributes)...)
	asked := time.Now()
	a.self = query("router")
	if a.err == nil {
		a.clock = compare.ClockOf(a.router, a.self.first().number(compare.ClockAttribute), asked, time.Now())
		a.lacks, a.err = schemas.missingTypes(a.routerView, a.self)
	}
	a.problemRows = query("problem")
	a.connectors = query("connector")
	a.brokers, a.clusters, a.members = query("broker"), query("brokerCluster"), query("brokerMember")
	a.sections = query("router.config.address")
	a.autoLinks = query("router.config.autoLink", "name", "address", "direction", "containerId", "privateLinks")
	if only == "" && a.err == nil && a.self.first().number("linkRouteCount") > 0 && a.problemRows.has("severity") { // 1.19 lacks the attribute
		if routes := query("router.config.linkRoute", compare.LinkRouteAttributes...); a.err == nil {
			a.subscriptionOwners = compare.OwnersOf(a.router, routes.Table)
		}
	}
	a.sources = query("replicationSource")
	a.queues, a.topics, a.subscriptions = query("queue"), query("topic"), query("subscription")
	templates, topicTemplates := query("queueTemplate"), query("topicTemplate")
	a.addresses = query("router.address", "name", "distribution", "inProcess", "subscriberCount", "remoteCount", "containerCount", "blockedReason", "account")
	a.links = query("router.link", "linkType", "linkDir", "owningAddr", "connectionId", "identity", "linkName", "deliveryCount", "acceptedCount", "rejectedCount",
		"undeliveredCount", "unsettledCount", "creditAvailable", "zeroCreditSeconds", "deliveriesStuck", "blockedReason", "peer")
	if a.err == nil {
		a.templates, a.topicTemplates = newTemplateSet(templates), newTemplateSet(topicTemplates)
		a.knownBrokers, a.err = a.queryWatchedBrokers()
	}
}
