package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// printCluster implements --cluster.
func (p *routerView) printCluster(frame bool) error {
	shown := p.tableColumns("brokerMember", "name cluster status behind protocolVersion address url reason")
	members, err := p.queryColumns("brokerMember", shown)
	if err != nil {
		return err
	}
	if err := p.printFrame(frame); err != nil {
		return err
	}
	if members.Len() == 0 {
		fmt.Fprintln(p.out, "Cluster\nThis router is not part of a cluster")
		return nil
	}
	p.printTable(members.table("Cluster", shown, 0))
	return nil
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
				r.code, r.text = "no-leader", fmt.Sprintf("The cluster %s has no leader to serve the %s; the member at router %s is %s: %s",
					c.text("name"), noun, s.router, c.text("status"), c.text("reason"))
			case c.text("reason") != "" && (c.text("status") == "ACTIVE" || strings.HasPrefix(c.text("reason"), "no majority stores")):
				r.code, r.text = "not-stored", fmt.Sprintf("The member at router %s is the leader of the cluster %s, but %s", s.router, c.text("name"), c.text("reason"))
			default:
				continue
			}
			d.add(r)
		}
	}
}

// nounAt returns "queue" or "topic" if a router's configuration places the address at one of its brokers.
func (d *diagnosis) nounAt(s *routerState, broker string) (noun string, ok bool) {
	if d.waypoint[s] == broker || s.templates.match(d.address, broker) {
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

// isIdleMember reports whether a router is a member of the cluster that serves the address from another router. The state of such
// a member does not affect the address.
func (n *snapshot) isIdleMember(router string, a *addressState) bool {
	for s, broker := range a.waypoint {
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

// checkClusters reports a cluster without a leader and, once each, the members that are neither leader nor follower or that report a
// problem such as a full disk. Losing one more member may make the queues unavailable.
func (x *healthCheck) checkClusters(s *routerState) error {
	next := s.targetOption().qdstat("--cluster")
	for c := range s.clusters.all() {
		if name := c.text("name"); !x.net.hasLeader(c) {
			// Listed first, because it says what the unreachable routers and members that follow it amount to.
			x.addFirst(finding{"fail", s.router, fmt.Sprintf("The cluster %s has no leader, so its queues are unavailable: %s", name, c.text("reason")), next})
		}
	}
	for m := range s.members.all() {
		x.applies = true
		if !isLeaderOrFollower(m.text("status")) || m.text("reason") != "" {
			x.fail(s.router, fmt.Sprintf("Member %s of the cluster %s is %s: %s", m.text("name"), m.text("cluster"), m.text("status"), cmp.Or(m.text("reason"), "it does not answer")), next)
		}
	}
	return nil
}
