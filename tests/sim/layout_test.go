package sim

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// A node is a router of a run, with what the faults have done to it.
type node struct {
	*Router
	appPort int                        // of the listener that the applications use
	running atomic.Pointer[SimProcess] // nil while it is stopped

	// outages counts the starts and the ends of faults that may end its clients' connections. It is odd during one.
	outages atomic.Int64
}

func (n *node) start() {
	Start(n.Router)
	n.running.Store(n.Process.(*SimProcess))
}

func (n *node) leads(broker string) bool {
	p := n.running.Load()
	return p != nil && p.Leads(broker)
}

// hadOutageSince reports whether the router's clients may have lost it since outages had a value.
func (n *node) hadOutageSince(outages int64) bool {
	return outages%2 == 1 || n.outages.Load() != outages
}

// A hosting says where the queues of a run are.
type hosting string

const (
	oneBroker    hosting = "one broker"
	brokerOnEdge hosting = "a broker on an edge router"
	raftCluster  hosting = "a cluster"
	twoSite      hosting = "two sites"
	twoShards    hosting = "two shards"
	// threeClusters has the clusters of SharedBrokers on the same three routers.
	threeClusters hosting = "three clusters"
	// externalBroker has no embedded broker. The routers that connect to the external one take the place of the layout's brokers.
	externalBroker hosting = "an external broker"
)

// hostings are taken in turn by consecutive seeds. Each cluster costs three times as much CPU time as the rest of a run.
var hostings = []hosting{
	twoShards, oneBroker, raftCluster, twoSite, brokerOnEdge, twoShards, oneBroker, threeClusters, twoSite, brokerOnEdge, raftCluster, oneBroker, twoSite,
}

func (h hosting) isClustered() bool { return h == raftCluster || h == threeClusters }

// brokerNames returns the brokers of each router that has any.
func (h hosting) brokerNames() []string {
	if h == threeClusters {
		return SharedBrokers
	}
	return []string{"broker"}
}

// A layout is the network of a run.
type layout struct {
	shape     string
	hosting   hosting
	templates bool // queues and topics come from templates, where that is possible
	nodes     []*node
	links     [][2]*node // from connector to listener
	brokers   []*node
	busy      *node // has half of the applications
}

func (l *layout) String() string {
	var links, brokers []string
	for _, link := range l.links {
		links = append(links, link[0].ID+">"+link[1].ID)
	}
	for _, n := range l.brokers {
		brokers = append(brokers, n.ID)
	}
	return fmt.Sprintf("%s (%s), %s (%s), templates %v", l.shape, strings.Join(links, " "), l.hosting, strings.Join(brokers, " "), l.templates)
}

func (l *layout) add(r *Router) *node {
	n := &node{Router: r}
	l.nodes = append(l.nodes, n)
	return n
}

func (l *layout) connect(from, to *node) {
	if from != to && !slices.Contains(l.links, [2]*node{from, to}) && !slices.Contains(l.links, [2]*node{to, from}) {
		from.Join(to.Router)
		l.links = append(l.links, [2]*node{from, to})
	}
}

func (r *run) chooseLayout() {
	r.shape = Pick(r.random, "hub", "mesh", "chain")
	r.hosting = hostings[r.seed%uint64(len(hostings))]
	r.templates = Chance(r.random, 3)
	for i := range 3 + r.random.IntN(3) {
		r.add(Interior(r, string(rune('A'+i))))
	}
	interiors := slices.Clone(r.nodes)
	for i, n := range interiors[1:] {
		if r.shape == "hub" {
			r.connect(n, interiors[0])
		} else {
			r.connect(n, interiors[i])
		}
	}
	if r.shape == "mesh" {
		r.connect(interiors[0], interiors[len(interiors)-1])
		r.connect(Pick(r.random, interiors...), Pick(r.random, interiors...))
	}
	addEdge := func(id string) *node {
		n := r.add(Edge(r, id))
		for range 1 + r.random.IntN(2) {
			r.connect(n, Pick(r.random, interiors...))
		}
		return n
	}
	for i := range r.random.IntN(3) {
		addEdge(fmt.Sprint("edge", i+1))
	}

	r.random.Shuffle(len(interiors), func(i, j int) { interiors[i], interiors[j] = interiors[j], interiors[i] })
	switch r.hosting {
	case oneBroker:
		r.brokers = interiors[:1]
	case brokerOnEdge:
		r.brokers = []*node{addEdge("edge0")}
	case raftCluster, threeClusters:
		r.brokers = interiors[:3]
	case twoSite, twoShards:
		r.brokers = interiors[:2]
	}
	r.busy = Pick(r.random, r.nodes...)
	r.configureBrokers()
}

func (r *run) configureBrokers() {
	switch r.hosting {
	case raftCluster:
		FormCluster([]*Router{r.brokers[0].Router, r.brokers[1].Router, r.brokers[2].Router}, nil)
	case threeClusters:
		FormClusters([]*Router{r.brokers[0].Router, r.brokers[1].Router, r.brokers[2].Router}, SharedBrokers, nil)
	case twoSite:
		FormSites(r.brokers[0].Router, r.brokers[1].Router)
	default:
		for _, n := range r.brokers {
			n.Sections = append(n.Sections, StoreSection(r))
		}
	}
}

// A placement is the routers that declare the queues of one workload.
type placement struct {
	nodes   []*node
	brokers []string // nil unless the routers have several
	sharded bool
}

// addSection adds a section for each of the brokers.
func (at placement) addSection(kind string, values Attributes) {
	for _, n := range at.nodes {
		if at.brokers == nil {
			n.Sections = append(n.Sections, Section(kind, values))
		}
		for _, broker := range at.brokers {
			values["broker"] = broker
			n.Sections = append(n.Sections, Section(kind, values))
		}
	}
}

// place chooses the brokers of a workload. Only a workload that needs neither transactions nor order beyond groups may be sharded.
func (r *run) place(shardable bool) placement {
	switch {
	case r.hosting == raftCluster:
		return placement{nodes: r.brokers}
	case r.hosting == threeClusters && shardable:
		return placement{nodes: r.brokers, brokers: SharedBrokers, sharded: true}
	case r.hosting == threeClusters:
		return placement{nodes: r.brokers, brokers: []string{Pick(r.random, SharedBrokers...)}}
	case r.hosting == twoShards && shardable:
		return placement{nodes: r.brokers, sharded: true}
	case r.hosting == twoShards:
		return placement{nodes: []*node{Pick(r.random, r.brokers...)}}
	}
	return placement{nodes: r.brokers[:1]}
}

// declare adds a queue or topic to the configuration of its brokers.
func (r *run) declare(at placement, kind history.DestinationKind, name string, settings Attributes) *history.Destination {
	sectionName := map[history.DestinationKind]string{history.Queue: "queue", history.Topic: "topic"}[kind]
	all := Attributes{"name": r.fullName(name)}
	if r.templates {
		sectionName += "Template"
		all = Attributes{"prefix": r.fullName(name)}
		name += ".1"
	}
	if r.hosting == twoSite {
		all["generateQueueEvents"] = 2
	}
	maps.Copy(all, settings)
	at.addSection(sectionName, all)
	r.destinations = append(r.destinations, name)
	return &history.Destination{Name: name, Kind: kind, Brokers: r.brokersOf(at), Sharded: at.sharded, Exclusive: settings["singleActiveConsumer"] == true}
}

// fullName returns the name in the network of an address of the applications.
func (r *run) fullName(name string) string { return path.Join(r.tenant, name) }

// startRouters starts all routers at once, and lets them find each other. In some runs the power then fails everywhere, and the
// applications start at the same moment as the routers.
func (r *run) startRouters() {
	startAll := func() {
		for _, i := range r.random.Perm(len(r.nodes)) {
			r.nodes[i].start()
		}
	}
	startAll()
	time.Sleep(30 * time.Second)
	for _, warmUp := range r.warmUps {
		warmUp()
	}
	if !Chance(r.random, 4) || r.faultless {
		return
	}
	f := r.beginFault(&history.Fault{Kind: "cold start"})
	r.affectAll(f, history.Offline, slices.Concat(r.allBrokers(), r.allPeers())...)
	for _, n := range r.nodes {
		n.running.Swap(nil).Kill()
	}
	startAll()
	r.endFault(f)
}

// leader returns the router that answers requests about the queues of a clustered broker, or otherwise the first router with a broker.
func (r *run) leader(broker string) *node {
	for _, n := range r.brokers {
		if n.leads(broker) {
			return n
		}
	}
	return r.brokers[0]
}
