package sim

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"qdrouter/broker"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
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
	{name: "stop", orderly: true, inject: outage(func(p *SimProcess) { p.Terminate(nil) })},
	{name: "drain", orderly: true, inject: outage((*SimProcess).Drain)},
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
	kinds = kinds[:Pick(r.random, 1, 1, 2, 3, 5, len(kinds))]
	long := Chance(r.random, 8)
	end := time.Now().Add(faultPeriod)
	for r.wait(UpTo(r.random, 15*time.Second)); time.Now().Before(end); r.wait(UpTo(r.random, 30*time.Second)) {
		kind, victim := Pick(r.random, kinds...), r.chooseVictim()
		heal := r.inject(kind, victim)
		r.wait(r.faultLength())
		switch r.random.IntN(4) {
		case 0: // two at once
			healSecond := r.inject(Pick(r.random, kinds...), r.chooseVictim())
			r.wait(r.faultLength())
			healSecond()
		case 1: // two in quick succession
			heal()
			r.wait(UpTo(r.random, 8*time.Second))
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
	return Pick(r.random, Pick(r.random, r.brokers...), r.busy, Pick(r.random, r.nodes...))
}

// faultLength returns a duration on either side of the routers' short timers, and now and then of the wait of a temporary queue.
func (r *run) faultLength() time.Duration {
	if r.random.IntN(20) == 0 {
		return HostPatience - 10*time.Second + UpTo(r.random, 20*time.Second)
	}
	return UpTo(r.random, Pick(r.random, time.Second, 4*time.Second, 10*time.Second, 25*time.Second))
}

// wait lets time pass, and checks the invariants at a moment that has no relation to the traffic.
func (r *run) wait(d time.Duration) {
	time.Sleep(d)
	r.checkInvariants()
}

// inject starts a fault if that is possible, and returns the function that ends it.
func (r *run) inject(kind fault, n *node) (heal func()) {
	if n.outages.Load()%2 == 1 || (kind.healthy && r.active.Load() > 0) {
		return Nothing
	}
	if kind.healthy {
		time.Sleep(history.Recovery + time.Second)
	}
	f := r.beginFault(&history.Fault{Kind: kind.name, Where: n.ID, Orderly: kind.orderly})
	end := kind.inject(r, n, f)
	switch {
	case end == nil:
		r.history.RemoveFault(f)
		r.active.Add(-1)
		return Nothing
	case kind.instant:
		r.endFault(f)
		return Nothing
	}
	return func() {
		end()
		r.endFault(f)
	}
}

// outage returns the fault that ends a router in one way, and later restarts it.
func outage(stop func(*SimProcess)) func(*run, *node, *history.Fault) func() {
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

// kill kills a router, often with commits that have not reached its disk.
func kill(r *run, n *node, f *history.Fault) func() {
	if Chance(r.random, 2) {
		n.running.Load().Stalled.Store(true)
		time.Sleep(UpTo(r.random, time.Second))
	}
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
	r.addDamage(damage{fault: f, router: n})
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

// peerOf returns the paths between a router and one of its neighbours.
func (r *run) peerOf(n *node, f *history.Fault) simnet.Paths {
	link := Pick(r.random, slices.DeleteFunc(slices.Clone(r.links), func(link [2]*node) bool { return link[0] != n && link[1] != n })...)
	f.Where = link[0].ID + ">" + link[1].ID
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
	if delay > 100*time.Millisecond { // it can outlast an election timeout, or the grace of a consumer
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
	if err := p.Cluster(broker).Transfer(to.ID); err != nil {
		f.Where += fmt.Sprintf(" (%v)", err)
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

func switchSites(r *run, _ *node, f *history.Fault) func() {
	live, standby, ok := r.sites()
	if !ok {
		return nil
	}
	f.Where = live.ID + " to " + standby.ID
	f.LosesMemory = true // only durable subscriptions move to the other site
	// A management request would take time, in which the bridge could lose its source. That makes it a promotion without a handover.
	if _, err := standby.running.Load().Broker("broker").Promote("bridge", false); err != nil {
		f.Where += fmt.Sprintf(" (%v)", err)
	}
	return Nothing
}

// loseSite kills a healthy site and promotes the other. The first site returns when the fault ends.
func loseSite(r *run, _ *node, f *history.Fault) func() {
	live, standby, ok := r.sites()
	if !ok {
		return nil
	}
	f.Where = live.ID + " to " + standby.ID
	f.LosesTail = true
	restart := outage((*SimProcess).Kill)(r, live, f)
	time.Sleep(UpTo(r.random, 5*time.Second))
	r.forcePromotion(standby, f)
	return restart
}
