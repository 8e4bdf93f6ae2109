package standard

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/tests/internal/client"
	"qdrouter/tests/internal/testbed"
)

// Start starts all routers, and waits until the deployment is whole.
func (d *Deployment) Start() {
	d.t.Helper()
	testbed.Start(d.Routers...)
	d.AwaitWhole()
}

// AwaitWhole waits for what an operator checks before the next restart: the routers are connected to each other and to their brokers, and
// a cluster has a leader whose followers have caught up.
func (d *Deployment) AwaitWhole() {
	d.t.Helper()
	for _, link := range d.Links {
		link[1].AwaitNeighbours(link[0])
	}
	switch d.Kind {
	case Pair:
		d.awaitAutoLinks()
	case Hubs:
		for _, r := range d.Routers {
			r.AwaitOnline(d.Brokers...)
		}
	case Cluster:
		leader := d.cluster().AwaitLeader()
		for _, r := range d.Routers {
			r.AwaitOnline(leader)
		}
	}
}

func (d *Deployment) awaitAutoLinks() {
	d.t.Helper()
	for _, r := range d.Routers {
		agent := r.Agent(d.t)
		for _, name := range d.autoLinks {
			agent.Await("router.config.autoLink", name, client.Attributes{"operStatus": "active"})
		}
		agent.Requests.Conn.Close()
	}
}

func (d *Deployment) cluster() *testbed.Cluster {
	return &testbed.Cluster{T: d.t, Members: d.Brokers}
}

// TierOf returns the tier of one of the deployment's routers.
func (d *Deployment) TierOf(r *testbed.Router) Tier {
	return d.Tiers[slices.IndexFunc(d.Tiers, func(tier Tier) bool { return slices.Contains(tier.Routers, r) })]
}

// RestartOrder returns the routers of a tier in the order of a rolling restart. A cluster's leader is last, as the manual advises.
func (d *Deployment) RestartOrder(tier Tier) []*testbed.Router {
	d.t.Helper()
	if d.Kind != Cluster {
		return tier.Routers
	}
	leader := d.cluster().AwaitLeader()
	return append(d.cluster().Followers(leader), leader)
}

// URLs returns the AMQP URLs of an entrance's routers, separated by commas.
func URLs(entrance []*testbed.Router) string {
	var urls []string
	for _, r := range entrance {
		urls = append(urls, fmt.Sprint("amqp://127.0.0.1:", r.Clients))
	}
	return strings.Join(urls, ",")
}
