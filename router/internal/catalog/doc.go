// Package catalog decides which broker has a name, and what the route to that broker is (QUEUE 2).
// [Catalog.Lookup] answers the first question, and [Catalog.Route] the second.
//
// A router cannot tell "no broker has this name" from "I have not been told", and only the first
// mistake loses messages. So it keeps each broker's versioned list of names until the broker or an
// operator says otherwise, across restarts too. Package directory compares those lists. The catalog
// feeds it, and adds what depends on this router: its routes, its configuration and its neighbours'
// policies.
//
// Names and reachability are distributed separately. Lists go from neighbour to neighbour, which
// takes milliseconds and needs no routes. Records about brokers go with the routing protocol, so a
// failover is as fast as routing. Records about names cross routers of Qpid Dispatch, and are the
// source of a list for any broker that cannot send its own. A restricted edge router is treated as
// such a broker, so it can state nothing but names.
//
//   - lookup.go and temporary.go: lookups of names and routes
//   - hosted.go, returning.go and survey.go: this router's own brokers
//   - neighbour.go, records.go, edge.go and sponsor.go: what other routers say, and how much of it
//     counts
//   - feed.go, use.go and subscriptions.go: what a site is told about other sites, and which sites
//     a search asks
//   - waypoint.go and sharing.go: which queues need a waypoint, and whose clients must use it
//   - external.go: the queues of external brokers
//   - dispatch.go: what only networks with Qpid Dispatch need
//
// An input changes the records at once, and posts one [Catalog.Reconcile] for any number of inputs.
// That ends in [Host.Changed].
package catalog
