package matrix

import (
	"testing"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// A way is one arrangement of routers between the clients and their queues.
type way struct {
	name     string
	template bool       // the queues and topics come from templates
	settings Attributes // of every queue and topic
	tenant   string     // the vhost whose name prefixes the queue names at the hosting router

	// deploy starts the routers. Only the hosting router gets the queue sections.
	deploy func(t *testing.T, queues []string) deployment
}

// A deployment is the running network of a way.
type deployment struct {
	port int     // where clients connect
	host *Router // hosts the queues

	// failOver, if set, is called once after all cells have attached their links. It returns the new host.
	failOver func() *Router
}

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
	{name: "tenant", tenant: Tenant, deploy: tenantAtSecondRouter},
	clusterFailover,
}

var clusterFailover = way{name: "cluster-failover", deploy: clusterBehindRouter}

func sameRouter(t *testing.T, queues []string) deployment {
	host := Standalone(t, WithStore(t, queues)...)
	Start(host)
	return deployment{port: host.Clients, host: host}
}

func secondRouter(t *testing.T, queues []string) deployment {
	host := Interior(t, "A", WithStore(t, queues)...)
	access := Interior(t, "B").Join(host)
	Start(host, access)
	return deployment{port: access.Clients, host: host}
}

func twoHops(t *testing.T, queues []string) deployment {
	host := Interior(t, "A", WithStore(t, queues)...)
	transit := Interior(t, "B").Join(host)
	access := Interior(t, "C").Join(transit)
	Start(host, transit, access)
	return deployment{port: access.Clients, host: host}
}

func clientsOnEdge(t *testing.T, queues []string) deployment {
	host := Interior(t, "A", WithStore(t, queues)...)
	access := Edge(t, "E").Join(host)
	Start(host, access)
	return deployment{port: access.Clients, host: host}
}

func queueOnEdge(t *testing.T, queues []string) deployment {
	uplink := Interior(t, "A")
	host := Edge(t, "E", WithStore(t, queues)...).Join(uplink)
	access := Interior(t, "B").Join(uplink)
	Start(uplink, host, access)
	return deployment{port: access.Clients, host: host}
}

func edgeToEdge(t *testing.T, queues []string) deployment {
	uplink := Interior(t, "A")
	host := Edge(t, "E", WithStore(t, queues)...).Join(uplink)
	access := Edge(t, "F").Join(uplink)
	Start(uplink, host, access)
	return deployment{port: access.Clients, host: host}
}

func brokerListener(t *testing.T, queues []string) deployment {
	host := Standalone(t, WithStore(t, queues)...)
	port := host.Listen(Attributes{"role": "broker"})
	Start(host)
	return deployment{port: port, host: host}
}

func tenantAtSecondRouter(t *testing.T, queues []string) deployment {
	host := Interior(t, "A", WithStore(t, queues)...)
	access := Interior(t, "B").Join(host)
	port := access.Listen(Attributes{"multiTenant": "yes", "policyVhost": Tenant})
	Start(host, access)
	return deployment{port: port, host: host}
}

func clusterBehindRouter(t *testing.T, queues []string) deployment {
	c := NewCluster(t, queues)
	access := Interior(t, "X").Join(c.Members...)
	Start(c.Members...)
	Start(access)
	return deployment{port: access.Clients, host: c.AwaitLeader(), failOver: c.FailOver}
}
