// Package standard defines the four standard deployments, on which every change to the network must work. Their routers have default
// settings, and run as processes or in a simulation, like any of [testbed].
package standard

import (
	"maps"
	"slices"
	"testing"

	"qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testbed"
)

// A Kind names a standard deployment.
type Kind string

const (
	// Single is one router with a broker.
	Single Kind = "single"
	// Pair is two routers that share one file, in front of one external broker. Only their ids and the ports differ.
	Pair Kind = "pair"
	// Hubs is two interior routers, and two edge routers that each have both uplinks and their own broker.
	Hubs Kind = "hubs"
	// Cluster is a cluster of three members, to which its clients are attached.
	Cluster Kind = "cluster"
)

// Kinds lists the standard deployments.
var Kinds = []Kind{Single, Pair, Hubs, Cluster}

// An ExternalBroker is the broker behind a [Pair]. The test starts it, and it must create the queues and topics or have them already.
type ExternalBroker struct {
	Port      int
	Prefix    string            // what the broker wants before a queue's name, such as "/queues/"
	AutoLink  client.Attributes // further settings of the autolinks, or nil
	Connector client.Attributes // further settings of the connectors, or nil
}

// Artemis returns the function that starts ActiveMQ Artemis for [New]. It needs the Java programs of "make interop".
func Artemis(t testing.TB) func() ExternalBroker {
	return func() ExternalBroker {
		// With one container id, Artemis finds a client's durable subscriptions through either router. ActiveMQ would refuse the second router.
		return ExternalBroker{Port: rig.StartJavaBroker(t, "artemis").Port(), Prefix: "queue://", Connector: client.Attributes{"containerId": "pair"}}
	}
}

// connector is the name of a pair's connectors to the external broker.
const connector = "broker"

// A Tier is the routers of a deployment that have the same job.
type Tier struct {
	Name    string // the word for its routers, such as "hubs"
	Routers []*testbed.Router
}

// A Deployment is the configuration of a standard deployment. A test may add sections to its routers before it calls [Deployment.Start].
type Deployment struct {
	Kind    Kind
	Routers []*testbed.Router
	Tiers   []Tier
	Links   [][2]*testbed.Router // the connections between routers, each from the connector to the listener
	Brokers []*testbed.Router    // the routers with an embedded broker

	// Entrances has a list for each place where applications run: the routers that their clients try, in order.
	Entrances [][]*testbed.Router

	t         testing.TB
	external  ExternalBroker
	autoLinks []string // the names of the autolinks that each router of a pair has
	placed    int      // how often addToHosts has been called
}

// New configures a deployment without queues or topics. It calls startBroker if the deployment has an external broker.
func New(t testing.TB, kind Kind, startBroker func() ExternalBroker) *Deployment {
	d := &Deployment{Kind: kind, t: t}
	switch kind {
	case Single:
		d.configureSingle()
	case Pair:
		d.external = startBroker()
		d.configurePair()
	case Hubs:
		d.configureHubs()
	case Cluster:
		d.configureCluster()
	default:
		t.Fatalf("there is no standard deployment %q", kind)
	}
	return d
}

func (d *Deployment) configureSingle() {
	d.Brokers = d.addTier("router", "standalone", "R")
	d.Entrances = rotations(d.Routers)
	d.AddSection(testbed.StoreSection(d.t))
}

func (d *Deployment) configurePair() {
	d.connectAll(d.addTier("routers", "interior", "Pair1", "Pair2"))
	d.Entrances = rotations(d.Routers)
	d.AddSection(testbed.BrokerConnector(connector, d.external.Port, d.external.Connector))
	d.addLinkRoute("$coordinator", "in")
}

func (d *Deployment) configureHubs() {
	hubs := d.addTier("hubs", "interior", "Hub1", "Hub2")
	d.connectAll(hubs)
	d.Entrances = [][]*testbed.Router{hubs}
	d.Brokers = d.addTier("sites", "edge", "Site1", "Site2")
	for _, site := range d.Brokers {
		site.Sections = append(site.Sections, testbed.StoreSection(d.t))
		d.connect(site, hubs)
		d.Entrances = append(d.Entrances, []*testbed.Router{site})
	}
}

func (d *Deployment) configureCluster() {
	d.Brokers = d.addTier("members", "interior", "A", "B", "C")
	d.connectAll(d.Brokers)
	d.Entrances = rotations(d.Routers)
	testbed.FormCluster(d.Brokers, nil)
}

func (d *Deployment) addTier(name, mode string, ids ...string) (routers []*testbed.Router) {
	for _, id := range ids {
		routers = append(routers, testbed.NewRouter(d.t, id, mode, nil))
	}
	d.Routers = append(d.Routers, routers...)
	d.Tiers = append(d.Tiers, Tier{name, routers})
	return routers
}

func (d *Deployment) connect(from *testbed.Router, peers []*testbed.Router) {
	from.Join(peers...)
	for _, peer := range peers {
		d.Links = append(d.Links, [2]*testbed.Router{from, peer})
	}
}

func (d *Deployment) connectAll(routers []*testbed.Router) {
	for i, r := range routers {
		d.connect(r, routers[:i])
	}
}

// rotations returns the lists of clients that know all the routers, and prefer a different one each.
func rotations(routers []*testbed.Router) (lists [][]*testbed.Router) {
	for i := range routers {
		lists = append(lists, slices.Concat(routers[i:], routers[:i]))
	}
	return lists
}

// AddSection adds a section to the file of each router.
func (d *Deployment) AddSection(text string) {
	for _, r := range d.Routers {
		r.Sections = append(r.Sections, text)
	}
}

// AddQueues declares durable queues at one broker. A pair reaches them through autolinks.
func (d *Deployment) AddQueues(names ...string) {
	if d.Kind == Pair {
		for _, name := range names {
			d.addAutoLinks(name)
		}
		return
	}
	var sections []string
	for _, name := range names {
		sections = append(sections, testbed.QueueSection(name))
	}
	d.addToHosts(sections...)
}

func (d *Deployment) addAutoLinks(name string) {
	d.AddSection(testbed.WaypointSection(name))
	for _, direction := range []string{"in", "out"} {
		autoLink := name + "." + direction
		settings := client.Attributes{"name": autoLink, "externalAddress": d.external.Prefix + name}
		maps.Copy(settings, d.external.AutoLink)
		d.AddSection(testbed.AutoLink(name, connector, direction, settings))
		d.autoLinks = append(d.autoLinks, autoLink)
	}
}

// AddTopic declares a topic. A pair reaches the topic through link routes.
func (d *Deployment) AddTopic(name string) {
	if d.Kind != Pair {
		d.addToHosts(testbed.TopicSection(name))
		return
	}
	d.addLinkRoute(name, "in")
	d.addLinkRoute(name, "out")
}

// addToHosts adds the sections of queues or topics to all members of a cluster. Separate brokers take turns from call to call.
func (d *Deployment) addToHosts(sections ...string) {
	hosts := d.Brokers
	if d.Kind != Cluster {
		hosts = rotations(hosts)[d.placed%len(hosts)][:1]
	}
	d.placed++
	for _, r := range hosts {
		r.Sections = append(r.Sections, sections...)
	}
}

func (d *Deployment) addLinkRoute(prefix, direction string) {
	d.AddSection(testbed.Section("linkRoute", client.Attributes{"prefix": prefix, "direction": direction, "connection": connector}))
}
