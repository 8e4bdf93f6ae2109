package queues

import "testing"

// A way is one arrangement of routers between the clients and their queues.
type way struct {
	name     string
	template bool       // the queues and topics come from templates
	settings attributes // of every queue and topic
	tenant   string     // the vhost whose name prefixes the queue names at the hosting router

	// deploy starts the routers. Only the hosting router gets the queue sections.
	deploy func(t *testing.T, queues []string) deployment
}

// A deployment is the running network of a way.
type deployment struct {
	port int     // where clients connect
	host *router // hosts the queues

	// failOver, if set, is called once after all cells have attached their links. It returns the new host.
	failOver func() *router
}

const tenant = "acme"

var ways = []way{
	{name: "same-router", deploy: sameRouter},
	{name: "second-router", deploy: secondRouter},
	{name: "two-hops", deploy: twoHops},
	{name: "edge-router", deploy: clientsOnEdge},
	{name: "queue-on-edge", deploy: queueOnEdge},
	{name: "edge-to-edge", deploy: edgeToEdge},
	{name: "broker-listener", deploy: brokerListener},
	{name: "template-local", template: true, deploy: sameRouter},
	{name: "template-remote", template: true, deploy: secondRouter},
	{name: "tenant", tenant: tenant, deploy: tenantAtSecondRouter},
	clusterFailover,
}

var clusterFailover = way{name: "cluster-failover", deploy: clusterBehindRouter}

// withStore adds a broker with a data directory to queue sections, so that durable messages wait for the disk.
func withStore(t *testing.T, queues []string) []string {
	return append([]string{storeSection(t)}, queues...)
}

func sameRouter(t *testing.T, queues []string) deployment {
	host := standalone(t, withStore(t, queues)...)
	start(host)
	return deployment{port: host.clients, host: host}
}

func secondRouter(t *testing.T, queues []string) deployment {
	host := interior(t, "A", withStore(t, queues)...)
	access := interior(t, "B").join(host)
	start(host, access)
	return deployment{port: access.clients, host: host}
}

func twoHops(t *testing.T, queues []string) deployment {
	host := interior(t, "A", withStore(t, queues)...)
	transit := interior(t, "B").join(host)
	access := interior(t, "C").join(transit)
	start(host, transit, access)
	return deployment{port: access.clients, host: host}
}

func clientsOnEdge(t *testing.T, queues []string) deployment {
	host := interior(t, "A", withStore(t, queues)...)
	access := edge(t, "E").join(host)
	start(host, access)
	return deployment{port: access.clients, host: host}
}

func queueOnEdge(t *testing.T, queues []string) deployment {
	uplink := interior(t, "A")
	host := edge(t, "E", withStore(t, queues)...).join(uplink)
	access := interior(t, "B").join(uplink)
	start(uplink, host, access)
	return deployment{port: access.clients, host: host}
}

func edgeToEdge(t *testing.T, queues []string) deployment {
	uplink := interior(t, "A")
	host := edge(t, "E", withStore(t, queues)...).join(uplink)
	access := edge(t, "F").join(uplink)
	start(uplink, host, access)
	return deployment{port: access.clients, host: host}
}

func brokerListener(t *testing.T, queues []string) deployment {
	host := standalone(t, withStore(t, queues)...)
	port := host.listen(attributes{"role": "broker"})
	start(host)
	return deployment{port: port, host: host}
}

func tenantAtSecondRouter(t *testing.T, queues []string) deployment {
	host := interior(t, "A", withStore(t, queues)...)
	access := interior(t, "B").join(host)
	port := access.listen(attributes{"multiTenant": "yes", "policyVhost": tenant})
	start(host, access)
	return deployment{port: port, host: host}
}

func clusterBehindRouter(t *testing.T, queues []string) deployment {
	c := newCluster(t, queues)
	access := interior(t, "X").join(c.members...)
	start(c.members...)
	start(access)
	return deployment{port: access.clients, host: c.awaitLeader(), failOver: c.failOver}
}
