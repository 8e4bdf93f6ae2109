package sim

import (
	"slices"
	"testing"

	"qdrouter/tests/internal/standard"
	. "qdrouter/tests/internal/testbed"
)

// TestStandardDeployments is TestSimulation on each of the four standard deployments, with default settings.
func TestStandardDeployments(t *testing.T) {
	t.Parallel()
	for _, kind := range standard.Kinds {
		t.Run(string(kind), func(t *testing.T) {
			forEachSeed(t, 4, func(t *testing.T, seed uint64) { simulateRun(t, seed, func(r *run) { r.deploy(kind) }) })
		})
	}
}

var standardHostings = map[standard.Kind]hosting{
	standard.Single: oneBroker, standard.Pair: externalBroker, standard.Hubs: twoShards, standard.Cluster: raftCluster,
}

// deploy gives the run the layout of a standard deployment, and the workloads that are possible there.
func (r *run) deploy(kind standard.Kind) {
	external := &externalQueue{}
	d := standard.New(r, kind, func() standard.ExternalBroker {
		return standard.ExternalBroker{Port: external.startBroker(r, "external").Port}
	})
	r.shape = string(kind)
	r.hosting = standardHostings[kind]
	nodeOf := map[*Router]*node{}
	for _, router := range d.Routers {
		nodeOf[router] = r.add(router)
	}
	for _, link := range d.Links {
		r.links = append(r.links, [2]*node{nodeOf[link[0]], nodeOf[link[1]]})
	}
	for _, router := range d.Brokers {
		r.brokers = append(r.brokers, nodeOf[router])
	}
	r.busy = Pick(r.random, r.nodes...)
	if r.hosting != externalBroker {
		r.populate((*run).chooseWorkloads)
		return
	}
	r.brokers = slices.Clone(r.nodes)
	r.populate(func(r *run) {
		r.workloads = []string{"external brokers", "no broker"}
		d.AddQueues(externalName)
		r.addApp("external-operator", &r.sending, func(a *app) { restartExternal(a, external.brokers[0]) })
		external.addClients(r)
		addService(r)
	})
}
