package queues

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"qdrouter/broker"
	raft "qdrouter/broker/cluster"
	"qdrouter/tests/internal/history"
	"qdrouter/tests/internal/simnet"
)

const (
	// faultPeriod is how long a run injects faults, not counting a long outage.
	faultPeriod = 2 * time.Minute
	// longOutage is longer than every timer, except the day after which an in-memory broker is forgotten.
	longOutage = 12 * time.Minute
	// calmAfter is the time without faults after which every wait must end.
	calmAfter = time.Minute
)

// A fault is one thing that can be done to a network.
type fault struct {
	name    string
	orderly bool
	needs   hosting // "" = any
	instant bool    // it is over once it has been injected
	healthy bool    // it needs a network that has recovered from all other faults

	// inject starts the fault at a running router, or at another that it chooses, and says where in f. It returns the function that
	// ends the fault, or nil if the fault is not possible now.
	inject func(r *run, n *node, f *history.Fault) (end func())
}

// faults is the table of faults. A new fault is a new row.
var faults = []fault{
	{name: "kill", inject: kill},
	{name: "power failure", inject: failPower},
	{name: "stop", orderly: true, inject: outage(func(p *simProcess) { p.Terminate(nil) })},
	{name: "drain", orderly: true, inject: outage((*simProcess).drain)},
	{name: "pause", inject: pause},
	{name: "reload", orderly: true, instant: true, inject: reloadQueues},
	{name: "cut", instant: true, inject: cutLink},
	{name: "silent link", inject: silenceLink},
	{name: "isolate", inject: isolate},
	{name: "delay", inject: delayLinks},
	{name: "leader transfer", orderly: true, needs: raftCluster, instant: true, inject: transferLeadership},
	{name: "leader transfer", orderly: true, needs: threeClusters, instant: true, inject: transferLeadership},
	{name: "switchover", orderly: true, needs: twoSite, instant: true, inject: switchSites},
	{name: "site loss", needs: twoSite, healthy: true, inject: loseSite},
}

// faultState tells the applications about the faults.
type faultState struct {
	damages  []damage // belongs to the test's goroutine
	active   atomic.Int64
	calmFrom atomic.Int64 // a history.Time
	slow     atomic.Bool  // set during a long outage, in which the applications work slowly to keep the run short
}

// calm reports whether all faults ended at least calmAfter ago.
func (r *run) calm() bool {
	return r.active.Load() == 0 && r.history.Now() >= history.Time(r.calmFrom.Load())
}

// hadFaultSince reports whether a fault may have had effects since a time.
func (r *run) hadFaultSince(from history.Time) bool {
	return r.active.Load() > 0 || from <= history.Time(r.calmFrom.Load())-calmAfter+history.Recovery
}

func (r *run) beginFault(f *history.Fault) *history.Fault {
	r.active.Add(1)
	return r.history.AddFault(f)
}

func (r *run) endFault(f *history.Fault) {
	f.End = r.history.Now()
	r.calmFrom.Store(int64(f.End + calmAfter))
	r.active.Add(-1)
}

// injectFaults runs the faults of a seed. Each seed uses a few kinds only, so that one kind does not hide the effects of another.
func (r *run) injectFaults() {
	var kinds []fault
	for _, f := range faults {
		switch f.needs {
		case "":
			kinds = append(kinds, f)
		case r.hosting:
			kinds = append(kinds, f, f, f)
		}
	}
	r.random.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
	kinds = kinds[:pick(r.random, 1, 1, 2, 3, 5, len(kinds))]
	long := chance(r.random, 8)
	end := time.Now().Add(faultPeriod)
	for r.wait(upTo(r.random, 15*time.Second)); time.Now().Before(end); r.wait(upTo(r.random, 30*time.Second)) {
		kind, victim := pick(r.random, kinds...), r.chooseVictim()
		heal := r.inject(kind, victim)
		r.wait(r.faultLength())
		switch r.random.IntN(4) {
		case 0: // two at once
			healSecond := r.inject(pick(r.random, kinds...), r.chooseVictim())
			r.wait(r.faultLength())
			healSecond()
		case 1: // two in quick succession
			heal()
			r.wait(upTo(r.random, 8*time.Second))
			heal = r.inject(kind, victim)
			r.wait(r.faultLength())
		case 2:
			if long && r.active.Load() > 0 {
				long = false
				end = end.Add(longOutage)
				r.slow.Store(true)
				r.wait(longOutage)
				r.slow.Store(false)
			}
		}
		heal()
	}
}

// chooseVictim returns any router, but more often one with a broker or with many clients.
func (r *run) chooseVictim() *node {
	return pick(r.random, pick(r.random, r.brokers...), r.busy, pick(r.random, r.nodes...))
}

// faultLength returns a duration on either side of the routers' short timers, and now and then of the wait of a temporary queue.
func (r *run) faultLength() time.Duration {
	if r.random.IntN(20) == 0 {
		return hostPatience - 10*time.Second + upTo(r.random, 20*time.Second)
	}
	return upTo(r.random, pick(r.random, time.Second, 4*time.Second, 10*time.Second, 25*time.Second))
}

// wait lets time pass, and checks the invariants at a moment that has no relation to the traffic.
func (r *run) wait(d time.Duration) {
	time.Sleep(d)
	r.checkInvariants()
}

// inject starts a fault if that is possible, and returns the function that ends it.
func (r *run) inject(kind fault, n *node) (heal func()) {
	if n.outages.Load()%2 == 1 || (kind.healthy && r.active.Load() > 0) {
		return nothing
	}
	if kind.healthy {
		time.Sleep(history.Recovery + time.Second)
	}
	f := r.beginFault(&history.Fault{Kind: kind.name, Where: n.id, Orderly: kind.orderly})
	end := kind.inject(r, n, f)
	switch {
	case end == nil:
		r.history.RemoveFault(f)
		r.active.Add(-1)
		return nothing
	case kind.instant:
		r.endFault(f)
		return nothing
	}
	return func() {
		end()
		r.endFault(f)
	}
}

func nothing() {}

// outage returns the fault that ends a router in one way, and later restarts it.
func outage(stop func(*simProcess)) func(*run, *node, *history.Fault) func() {
	return func(r *run, n *node, f *history.Fault) func() {
		f.StopsBroker = slices.Contains(r.brokers, n)
		r.addDamage(damage{fault: f, router: n, stopped: true})
		n.outages.Add(1)
		stop(n.running.Swap(nil))
		return func() {
			n.start()
			n.outages.Add(1)
		}
	}
}

func (p *simProcess) drain() {
	if _, err := p.Drain(0); err != nil {
		p.sim.Errorf("drain of router %s: %v", p.router.id, err)
	}
	<-p.ended
}

// kill kills a router, often with commits that have not reached its disk.
func kill(r *run, n *node, f *history.Fault) func() {
	if chance(r.random, 2) {
		n.running.Load().stalled.Store(true)
		time.Sleep(upTo(r.random, time.Second))
	}
	return outage((*simProcess).Kill)(r, n, f)
}

// failPower kills a router silently. Its files keep what was not synced; the store's own tests lose that.
func failPower(r *run, n *node, f *history.Fault) func() {
	unblock := r.network.Block(simnet.Around(n.id))
	restart := outage((*simProcess).Kill)(r, n, f)
	return func() {
		unblock()
		restart()
	}
}

// pause is what a router's peers and clients see of SIGSTOP. Its own timers keep running.
func pause(r *run, n *node, f *history.Fault) func() {
	r.addDamage(damage{fault: f, router: n})
	n.outages.Add(1)
	unblock := r.network.Block(simnet.Around(n.id))
	return func() {
		unblock()
		n.outages.Add(1)
	}
}

// reloadQueues changes the size limit of each queue and template of a router, far above their use.
func reloadQueues(r *run, n *node, _ *history.Fault) func() {
	limit := fmt.Sprint("    maxSize: ", 1<<30+r.random.IntN(1000), "\n")
	for i, s := range n.sections {
		if strings.HasPrefix(s, "queue") || strings.HasPrefix(s, "topic") {
			lines := slices.DeleteFunc(strings.SplitAfter(s, "\n"), func(line string) bool { return strings.Contains(line, "maxSize") })
			n.sections[i] = strings.Join(slices.Insert(lines, 1, limit), "")
		}
	}
	n.reload()
	return nothing
}

// peerOf returns the paths between a router and one of its neighbours.
func (r *run) peerOf(n *node, f *history.Fault) simnet.Paths {
	link := pick(r.random, slices.DeleteFunc(slices.Clone(r.links), func(link [2]*node) bool { return link[0] != n && link[1] != n })...)
	f.Where = link[0].id + ">" + link[1].id
	r.addDamage(damage{fault: f, link: link})
	return simnet.Between(link[0].id, link[1].id)
}

func cutLink(r *run, n *node, f *history.Fault) func() {
	r.network.Reset(r.peerOf(n, f))
	return nothing
}

func silenceLink(r *run, n *node, f *history.Fault) func() {
	paths := r.peerOf(n, f)
	if chance(r.random, 3) {
		f.Where += ", only from " + n.id
		return r.network.Block(func(from, to string) bool { return from == n.id && paths(from, to) })
	}
	return r.network.Block(paths)
}

// toOtherRouters selects a router's paths except those to its clients.
func toOtherRouters(n *node) simnet.Paths {
	return func(from, to string) bool {
		return simnet.Around(n.id)(from, to) && !simnet.Around(clientHost)(from, to)
	}
}

func isolate(r *run, n *node, f *history.Fault) func() {
	r.addDamage(damage{fault: f, router: n})
	return r.network.Block(toOtherRouters(n))
}

func delayLinks(r *run, n *node, f *history.Fault) func() {
	delay := upTo(r.random, time.Second).Round(time.Millisecond)
	f.Where += fmt.Sprint(" by ", delay)
	if delay > 100*time.Millisecond { // it can outlast an election timeout, or the grace of a consumer
		r.addDamage(damage{fault: f, router: n})
	}
	return r.network.Delay(toOtherRouters(n), delay)
}

// leads reports whether the router is the leader of a broker's cluster.
func (p *simProcess) leads(broker string) bool {
	m := p.Cluster(broker)
	return m != nil && m.Status().State == raft.Active
}

func transferLeadership(r *run, _ *node, f *history.Fault) func() {
	broker := pick(r.random, r.hosting.brokerNames()...)
	from, to := r.leader(broker), pick(r.random, r.brokers...)
	p := from.running.Load()
	if p == nil || from == to {
		return nil
	}
	f.Where = broker + " from " + from.id + " to " + to.id
	if err := p.Cluster(broker).Transfer(to.id); err != nil {
		f.Where += fmt.Sprintf(" (%v)", err)
	}
	return nothing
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
	manager := standby.agent(r)
	defer manager.requests.conn.cut()
	if _, err := manager.call("PROMOTE", "replicationBridge", "bridge", attributes{"force": true}); err != nil {
		f.Where += fmt.Sprintf(" (%v)", err)
	}
}

func switchSites(r *run, _ *node, f *history.Fault) func() {
	live, standby, ok := r.sites()
	if !ok {
		return nil
	}
	f.Where = live.id + " to " + standby.id
	f.LosesMemory = true // only durable subscriptions move to the other site
	// A management request would take time, in which the bridge could lose its source. That makes it a promotion without a handover.
	if _, err := standby.running.Load().Broker("broker").Promote("bridge", false); err != nil {
		f.Where += fmt.Sprintf(" (%v)", err)
	}
	return nothing
}

// loseSite kills a healthy site and promotes the other. The first site returns when the fault ends.
func loseSite(r *run, _ *node, f *history.Fault) func() {
	live, standby, ok := r.sites()
	if !ok {
		return nil
	}
	f.Where = live.id + " to " + standby.id
	f.LosesTail = true
	restart := outage((*simProcess).Kill)(r, live, f)
	time.Sleep(upTo(r.random, 5*time.Second))
	r.forcePromotion(standby, f)
	return restart
}
