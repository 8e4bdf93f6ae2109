package report

import (
	"cmp"
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/internal/base/safetext"
	"qdrouter/internal/problem"
	"qdrouter/management/client"
)

// This file has what --why and --doctor report about the queue directory (QUEUE 2).

// addNameStatus adds the reasons that the routers' directories have for an address. Links and address tables report them only while a
// client is attached.
func (n *snapshot) addNameStatus(address string) {
	statuses := askEach(n.opts, n.routers, func(s *routerState) client.Map { return s.readNameStatus(address) })
	var found []reason
	for i, s := range n.routers {
		n.noteOwner(s, address, statuses[i])
		if why, ok := s.parseReason(statuses[i].Map("blockedReason")); ok {
			if why.code == codeRefused {
				why.next = s.conflictStep("delete the queue or the topic")
			}
			found = append(found, why)
		}
	}
	a := n.address(address)
	a.reported = append(found, a.reported...)
}

// queryWatchedBrokers returns a router's knownBroker entities. A site would otherwise start to watch every broker of the fleet
// (QUEUE 2), and the cost of a diagnosis would grow with the square of the sites.
func (p *routerView) queryWatchedBrokers() (*rows, error) {
	return p.with("omitUnused", true).queryIfAllowed("knownBroker")
}

// readNameStatus returns what the router's directory has for an address, or nil.
func (s *routerState) readNameStatus(address string) client.Map {
	if s.isDispatch {
		return nil
	}
	body, _ := s.agent.Read(s.ctx, client.Selector{Type: config.LongName("nameStatus"), Name: address}) // fails for an ordinary address
	status, _ := body.(client.Map)
	if s.edge && status.Map("blockedReason") != nil { // the reason may name a broker that the site watches only since this request
		if brokers, err := s.queryWatchedBrokers(); err == nil {
			s.knownBrokers = brokers
		}
	}
	return status
}

// noteOwner records which of a router's brokers has an address, according to its nameStatus.
func (n *snapshot) noteOwner(s *routerState, address string, status client.Map) {
	if a := n.address(address); status.Text("broker") != "" {
		a.setBroker(s, status.Text("broker"))
		a.isTopic = status.Text("kind") == "topic"
	}
}

// findOwners asks the routers with a broker that serves no queues whether it has the addresses that wait for a broker.
func (n *snapshot) findOwners() {
	for _, s := range n.routers {
		if s.brokers.find("state", "following").text("name")+s.brokers.find("state", "failed").text("name") == "" {
			continue
		}
		for name, a := range n.addresses {
			if slices.ContainsFunc(a.reported, func(r reason) bool { return r.code == codeBrokerDown }) {
				n.noteOwner(s, name, s.readNameStatus(name))
			}
		}
	}
}

// explainVolatileShard adds a reason if a durable queue has a shard in memory.
func (d *diagnosis) explainVolatileShard() {
	durable := slices.IndexFunc(d.queues, func(q *queueState) bool { return q.live() && q.isTrue("durable") })
	for _, q := range d.queues {
		if durable >= 0 && len(d.topics) == 0 && q.live() && !q.isTrue("durable") {
			r := q.reason(codeVolatile, severityNormal, "The queue %s is durable at router %s, but its shard at router %s is in memory, where a restart loses accepted messages",
				d.address, d.queues[durable].at.router, q.at.router) // --doctor reports the conflict
			r.next = q.at.conflictStep("delete the one in memory, or create it again as a durable queue")
			d.add(r)
		}
	}
}

// awaitedBroker returns the name of the offline broker that a router's reason suggests forgetting, or "".
func (s *routerState) awaitedBroker(why reason) string {
	if why.code != codeBrokerDown && why.code != codeSecondaryDown {
		return ""
	}
	for b := range s.knownBrokers.all() {
		if name := b.text("name"); !b.isTrue("online") && strings.HasSuffix(why.text, " "+connectedRouter.forgetCommand(name).String()) {
			return name
		}
	}
	return ""
}

// forgetCommand returns the command that forgets a broker by a request to the selected router.
func (o routerOption) forgetCommand(broker string) safetext.Command {
	return o.command("qdmanage", "forget").Option("--name", broker)
}

// forgetStep returns the suggestion to forget a broker by a request to this router.
func (s *routerState) forgetStep(broker string) step {
	return step{s.targetOption().forgetCommand(broker), forgetAdvice}
}

const forgetAdvice = "only if the broker is gone permanently: names that no other broker has become ordinary addresses"

func (s *routerState) conflictStep(advice string) step {
	return s.targetOption().qdmanage("query", "--type", "nameConflict").advising(advice)
}

// runningMember returns a router that runs a member of the cluster which the routers know as that offline broker, or nil. Such a cluster is
// electing a leader or is cut off, and must not be forgotten.
func (n *snapshot) runningMember(broker string) *routerState {
	offline := map[string]bool{}
	for _, s := range n.routers {
		for b := range s.knownBrokers.all() {
			if b.text("name") == broker && !b.isTrue("online") {
				offline[b.text("identity")] = true
			}
		}
	}
	for _, s := range n.routers {
		for c := range s.clusters.all() {
			if offline["cluster-"+c.text("clusterID")] && c.text("status") != "REMOVED" {
				return s
			}
		}
	}
	return nil
}

// sparingRunningCluster returns r without its suggestion to forget a broker, if that is a cluster with a running member.
func (n *snapshot) sparingRunningCluster(r reason) reason {
	if r.awaited == "" {
		return r
	}
	if member := n.runningMember(r.awaited); member != nil {
		if end := strings.LastIndex(r.text, ". If that broker is gone"); end >= 0 {
			r.text = r.text[:end]
		}
		r.awaited, r.hint, r.next = "", "A member of its cluster is running.", member.targetOption().qdstat("--cluster")
	}
	return r
}

// leaderlessMember returns a router that runs a broker of this name in a cluster without a leader, or nil. Such a broker is offline, but
// not gone.
func (n *snapshot) leaderlessMember(broker string) *routerState {
	for _, s := range n.routers {
		for c := range s.clusters.all() {
			if c.text("broker") == broker && c.text("status") != "REMOVED" && !n.hasLeader(c) {
				return s
			}
		}
	}
	return nil
}

// stepForOffline returns the suggestion for a knownBroker that s waits for. It is to forget the broker only if no router still runs it
// or has its replicas.
func (n *snapshot) stepForOffline(s *routerState, b row) step {
	for _, host := range n.routers {
		if own := host.brokers.find("name", b.text("broker")); host.router == b.text("router") && own.text("state") == "failed" {
			return host.repairStep(own)
		}
	}
	if member := cmp.Or(n.runningMember(b.text("name")), n.leaderlessMember(b.text("broker"))); member != nil {
		return member.targetOption().qdstat("--cluster")
	}
	if standby := n.standbyFor(b.text("name")); standby != nil {
		return standby.promoteStep()
	}
	if next, isCutOff := s.uplinkStep(); isCutOff {
		return next
	}
	return s.forgetStep(b.text("name"))
}

// uplinkStep returns the remedy for an edge router whose uplinks are all down. To such a router, every other broker seems offline.
func (s *routerState) uplinkStep() (next step, isCutOff bool) {
	for i, p := range s.problems {
		if p.Kind == problem.ConnectorDown && p.Severity == problem.Critical && s.connectors.find("name", p.Subject).text("role") == "edge" {
			return s.stepFor(&s.problems[i]), true
		}
	}
	return step{}, false
}
