package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"qdrouter/broker"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// A fault is one thing that can be done to a network.
type fault struct {
	name    string
	orderly bool
	weight  int     // how often it is chosen; 0 = 1
	closes  bool    // it ends connections at once, so routers need no time-out to notice it
	needs   hosting // "" = any
	onLinks bool    // it needs a link between routers
	instant bool    // it is over once it has been injected
	healthy bool    // it needs a network that has recovered from all other faults

	// inject starts the fault at a running router, or at another that it chooses, and says where in f. It returns the function that
	// ends the fault, or nil if the fault is not possible now.
	inject func(r *run, n *node, f *history.Fault) (end func())
}

// isPossibleIn reports whether a layout has what the fault needs.
func (f fault) isPossibleIn(l *layout) bool {
	return (f.needs == "" || f.needs == l.hosting) && (!f.onLinks || len(l.links) > 0)
}

// faults is the table of faults. A new fault is a new row.
var faults = []fault{
	kill,
	unsyncedKill,
	{name: "power failure", inject: failPower},
	{name: "stop", closes: true, orderly: true, inject: outage(func(p *SimProcess) { p.Terminate(nil) })},
	{name: "drain", closes: true, orderly: true, inject: outage((*SimProcess).Drain)},
	{name: "pause", inject: pause},
	{name: "reload", orderly: true, instant: true, inject: reloadQueues},
	{name: "cut", onLinks: true, closes: true, instant: true, inject: cutLink},
	{name: "silent link", onLinks: true, inject: silenceLink},
	{name: "isolate", onLinks: true, inject: isolate},
	{name: "delay", onLinks: true, inject: delayLinks},
	{name: "slow link", onLinks: true, inject: slowLink},
	{name: "shared link", onLinks: true, weight: 2, healthy: true, inject: shareLink},
	{name: "leader transfer", weight: 3, orderly: true, needs: raftCluster, instant: true, inject: transferLeadership},
	{name: "leader transfer", weight: 3, orderly: true, needs: threeClusters, instant: true, inject: transferLeadership},
	{name: "switchover", weight: 3, orderly: true, needs: twoSite, instant: true, inject: switchSites},
	{name: "site loss", weight: 3, needs: twoSite, healthy: true, inject: loseSite},
}

var (
	unsyncedKill = fault{name: "stalled disk and kill", closes: true, inject: stallAndKill}
	kill         = fault{name: "kill", weight: 2, closes: true, inject: outage((*SimProcess).Kill)}
)

// outage returns the fault that ends a router in one way, and later restarts it.
func outage(stop func(*SimProcess)) func(*run, *node, *history.Fault) func() {
	return func(r *run, n *node, f *history.Fault) func() {
		f.StopsBroker = slices.Contains(r.brokers, n)
		r.addDamage(damage{fault: f, router: n, stopped: true})
		n.outages.Add(1)
		p := n.running.Swap(nil)
		stop(p)
		if f.Orderly {
			f.ReportedLost = p.ReportedLost()
		}
		return func() {
			n.start()
			n.outages.Add(1)
		}
	}
}

// stallAndKill kills a router with commits that have not reached its disk.
func stallAndKill(r *run, n *node, f *history.Fault) func() {
	n.running.Load().Stalled.Store(true)
	r.addDamage(damage{fault: f, router: n, stopped: true}) // a leader may step down before it dies
	time.Sleep(UpTo(r.random, 3*time.Second))
	return outage((*SimProcess).Kill)(r, n, f)
}

// failPower kills a router silently. Its files keep what was not synced; the store's own tests lose that.
func failPower(r *run, n *node, f *history.Fault) func() {
	unblock := r.Network.Block(simnet.Around(n.ID))
	restart := outage((*SimProcess).Kill)(r, n, f)
	return func() {
		unblock()
		restart()
	}
}

// pause is what a router's peers and clients see of SIGSTOP. Its own timers keep running.
func pause(r *run, n *node, f *history.Fault) func() {
	r.addDamage(damage{fault: f, router: n, paused: true})
	n.outages.Add(1)
	unblock := r.Network.Block(simnet.Around(n.ID))
	return func() {
		unblock()
		n.outages.Add(1)
	}
}

// reloadQueues changes the size limit of each queue and template of a router, far above their use.
func reloadQueues(r *run, n *node, _ *history.Fault) func() {
	limit := fmt.Sprint("    maxSize: ", 1<<30+r.random.IntN(1000), "\n")
	for i, s := range n.Sections {
		if strings.HasPrefix(s, "queue") || strings.HasPrefix(s, "topic") {
			lines := slices.DeleteFunc(strings.SplitAfter(s, "\n"), func(line string) bool { return strings.Contains(line, "maxSize") })
			n.Sections[i] = strings.Join(slices.Insert(lines, 1, limit), "")
		}
	}
	n.Reload()
	return Nothing
}

// linkOf chooses one of a router's links for a fault.
func (r *run) linkOf(n *node, f *history.Fault) [2]*node {
	link := Pick(r.random, slices.DeleteFunc(slices.Clone(r.links), func(link [2]*node) bool { return link[0] != n && link[1] != n })...)
	f.Where = link[0].ID + ">" + link[1].ID
	return link
}

// peerOf records the damage of such a link, and returns its paths.
func (r *run) peerOf(n *node, f *history.Fault) simnet.Paths {
	link := r.linkOf(n, f)
	r.addDamage(damage{fault: f, link: link})
	return simnet.Between(link[0].ID, link[1].ID)
}

func cutLink(r *run, n *node, f *history.Fault) func() {
	r.Network.Reset(r.peerOf(n, f))
	return Nothing
}

func silenceLink(r *run, n *node, f *history.Fault) func() {
	paths := r.peerOf(n, f)
	if Chance(r.random, 3) {
		f.Where += ", only from " + n.ID
		return r.Network.Block(func(from, to string) bool { return from == n.ID && paths(from, to) })
	}
	return r.Network.Block(paths)
}

// toOtherRouters selects a router's paths except those to its clients.
func toOtherRouters(n *node) simnet.Paths {
	return func(from, to string) bool {
		return simnet.Around(n.ID)(from, to) && !simnet.Around(ClientHost)(from, to)
	}
}

func isolate(r *run, n *node, f *history.Fault) func() {
	r.addDamage(damage{fault: f, router: n})
	return r.Network.Block(toOtherRouters(n))
}

func delayLinks(r *run, n *node, f *history.Fault) func() {
	delay := UpTo(r.random, time.Second).Round(time.Millisecond)
	f.Where += fmt.Sprint(" by ", delay)
	f.Delay = delay
	if delay > 100*time.Millisecond || (r.hosting.isClustered() && slices.Contains(r.brokers, n)) { // it can outlast a consumer's grace or a leader's lease
		r.addDamage(damage{fault: f, router: n})
	}
	return r.Network.Delay(toOtherRouters(n), delay)
}

func transferLeadership(r *run, _ *node, f *history.Fault) func() {
	broker := Pick(r.random, r.hosting.brokerNames()...)
	from, to := r.leader(broker), Pick(r.random, r.brokers...)
	p := from.running.Load()
	if p == nil || from == to {
		return nil
	}
	f.Where = broker + " from " + from.ID + " to " + to.ID
	r.affectAll(f, history.Interrupted, broker)
	if err := p.Cluster(broker).Transfer(to.ID); err != nil {
		f.Where += fmt.Sprintf(" (%v)", err)
		r.affectAll(f, history.MemoryLost, broker) // its target may still start an election
	} else {
		f.Struck = r.history.Now()
	}
	return Nothing
}

// sites returns the site with the live queues and the site that follows it. ok is false unless the replicas are in sync.
func (r *run) sites() (live, standby *node, ok bool) {
	for i, n := range r.brokers {
		p := n.running.Load()
		if p == nil {
			return nil, nil, false
		}
		replicas := slices.DeleteFunc(p.Broker("broker").Queues(), func(q broker.QueueInfo) bool { return q.Replica == "" })
		if slices.ContainsFunc(replicas, func(q broker.QueueInfo) bool {
			return q.Replica != broker.ReplicaFollowing && q.Replica != broker.ReplicaOrphaned
		}) {
			return nil, nil, false
		}
		if slices.ContainsFunc(replicas, func(q broker.QueueInfo) bool { return q.Replica == broker.ReplicaFollowing }) {
			if standby != nil {
				return nil, nil, false
			}
			live, standby = r.brokers[1-i], n
		}
	}
	return live, standby, standby != nil && standby.outages.Load()%2 == 0
}

func (r *run) forcePromotion(standby *node, f *history.Fault) {
	manager := standby.Agent(r)
	defer manager.Requests.Conn.Cut()
	if _, err := manager.Call("PROMOTE", "replicationBridge", "bridge", Attributes{"force": true}); err != nil {
		f.Where += fmt.Sprintf(" (%v)", err)
	}
}

// changeSites records the effects of a promotion. Only durable subscriptions move to the other site.
func (r *run) changeSites(f *history.Fault) {
	r.sitesChanged = true
	r.affectAll(f, history.Replaced|history.MemoryLost, liveSite)
	r.assess()
}

func switchSites(r *run, _ *node, f *history.Fault) func() {
	live, standby, ok := r.sites()
	if !ok {
		return nil
	}
	f.Where = live.ID + " to " + standby.ID
	r.changeSites(f)
	// A management request would take time, in which the bridge could lose its source. That makes it a promotion without a handover.
	if _, err := standby.running.Load().Broker("broker").Promote("bridge", false); err != nil {
		f.Where += fmt.Sprintf(" (%v)", err)
	}
	r.switching = &switchover{f, standby}
	return Nothing
}

// A switchover is a promotion that waits for the first site's handover.
type switchover struct {
	fault   *history.Fault
	standby *node
}

// followSwitchover makes a switchover last until its handover is complete, if another fault may have delayed that. The standby site repeats
// its request when it reaches the first site again, and open transactions roll back only then.
func (r *run) followSwitchover() {
	s := r.switching
	if s == nil {
		return
	}
	isPromoting := func(q broker.QueueInfo) bool { return q.Replica == broker.ReplicaPromoting }
	if p := s.standby.running.Load(); p == nil || slices.ContainsFunc(p.Broker("broker").Queues(), isPromoting) {
		return
	}
	r.switching = nil
	for _, f := range r.history.Faults() {
		if f != s.fault && f.End > s.fault.Start {
			s.fault.End = max(s.fault.End, min(r.history.Now(), f.End+history.Recovery))
		}
	}
}

// loseSite kills a healthy site and promotes the other. The first site returns when the fault ends.
func loseSite(r *run, _ *node, f *history.Fault) func() {
	live, standby, ok := r.sites()
	if !ok {
		return nil
	}
	f.Where = live.ID + " to " + standby.ID
	f.LosesTail = true
	r.changeSites(f)
	restart := outage((*SimProcess).Kill)(r, live, f)
	time.Sleep(UpTo(r.random, 5*time.Second))
	r.forcePromotion(standby, f)
	return restart
}
