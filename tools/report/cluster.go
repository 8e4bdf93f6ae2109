package report

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/internal/problem"
)

// printCluster implements --cluster.
func (p *routerView) printCluster(frame bool) error {
	shown := p.tableColumns("brokerMember", "name cluster status behind protocolVersion address url reason syncMicroseconds commitMicroseconds slowDisk elections clockSkewMs")
	return p.printList(frame, "Cluster", "brokerMember", shown, 0, "This router is not part of a cluster")
}

// explainClusters adds a reason if the address is a queue or topic of a cluster that has no leader, or whose leader cannot store
// messages. --doctor reports the cluster instead of each queue.
func (d *diagnosis) explainClusters() {
	for _, s := range d.net.routers {
		for c := range s.clusters.all() {
			noun, ok := d.nounAt(s, c.text("broker"))
			if !ok {
				continue
			}
			r := reason{router: s.router, option: s.targetOption(), severity: severityNormal}
			switch {
			case !d.net.hasLeader(c):
				r.code, r.text = codeNoLeader, fmt.Sprintf("The cluster %s has no leader to serve the %s; the member at router %s is %s: %s",
					c.text("name"), noun, s.router, c.text("status"), c.text("reason"))
			case c.text("reason") != "" && (c.text("status") == "ACTIVE" || strings.HasPrefix(c.text("reason"), "no majority stores")):
				r.code, r.text = codeNotStored, fmt.Sprintf("The member at router %s is the leader of the cluster %s, but %s", s.router, c.text("name"), c.text("reason"))
			case d.net.unconnectedLeader(s, c) != "":
				r.code, r.text = codeNotConnected, problem.UnconnectedText(s.router, d.net.unconnectedLeader(s, c), c.text("name"))
			default:
				continue
			}
			d.add(r)
		}
	}
}

// nounAt returns "queue" or "topic" if a router's configuration places the address at one of its brokers.
func (d *diagnosis) nounAt(s *routerState, broker string) (noun string, ok bool) {
	hosts := slices.ContainsFunc(d.hosted(), func(h hostedRow) bool { return h.at == s && h.text("broker") == broker })
	if hosts || d.brokers[s] == broker || s.templates.match(d.address, broker) {
		return d.noun(), true
	}
	return "topic", s.topicTemplates.match(d.address, broker)
}

// hasLeader reports whether any router knows a member of the cluster that is its leader or follows one. Two sites may give their
// clusters the same name, so it also compares the ids, which a cluster has once it has bootstrapped.
func (n *snapshot) hasLeader(cluster row) bool {
	name, id := cluster.text("name"), cluster.text("clusterID")
	for _, s := range n.routers {
		if other := s.clusters.find("name", name).text("clusterID"); id != "" && other != "" && other != id {
			continue
		}
		for m := range s.members.all() {
			if m.text("cluster") == name && isLeaderOrFollower(m.text("status")) {
				return true
			}
		}
	}
	return false
}

// unconnectedLeader returns the router of the leader that a router's member follows, if the two are not in one network, and otherwise "".
func (n *snapshot) unconnectedLeader(s *routerState, cluster row) string {
	for m := range s.members.all() {
		id := m.text("router")
		if m.text("cluster") != cluster.text("name") || m.text("status") != "ACTIVE" || id == "" || n.includes(id) {
			continue
		}
		online := s.knownBrokers.find("identity", "cluster-"+cluster.text("clusterID")).isTrue("online")
		if !online && !slices.ContainsFunc(n.missing, func(r unreachableRouter) bool { return r.id == id && r.forbidden }) {
			return id
		}
	}
	return ""
}

// followsUnconnectedLeader reports whether a router's broker is a cluster's follower without a route to its leader.
func (n *snapshot) followsUnconnectedLeader(router, broker string) bool {
	return slices.ContainsFunc(n.routers, func(s *routerState) bool {
		c := s.clusters.find("broker", broker)
		return s.router == router && c.text("name") != "" && n.unconnectedLeader(s, c) != ""
	})
}

// isIdleMember reports whether a router is a member of the cluster that serves the address from another router. The state of such
// a member does not affect the address.
func (n *snapshot) isIdleMember(router string, a *addressState) bool {
	for s, broker := range a.brokers {
		if s.router == router && s.clusters.find("broker", broker).text("name") != "" {
			return slices.ContainsFunc(a.hosted(), func(q hostedRow) bool { return q.at != s && q.live() && q.text("broker") == broker })
		}
	}
	return false
}

// isLeaderOrFollower reports whether a member with that status takes part in its cluster.
func isLeaderOrFollower(status string) bool {
	return status == "ACTIVE" || status == "READY" || status == "CATCH-UP"
}
