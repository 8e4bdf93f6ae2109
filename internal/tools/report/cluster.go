package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"qdrouter/internal/timing"
)

// printCluster implements --cluster.
func (p *routerView) printCluster(frame bool) error {
	shown := p.tableColumns("brokerMember", "name cluster status behind protocolVersion address url reason syncMicroseconds commitMicroseconds slowDisk elections clockSkewMs")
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
			case d.net.unconnectedLeader(s, c) != "":
				r.code, r.text = "not-connected", describeUnconnected(s, c, d.net.unconnectedLeader(s, c))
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

const connectMembers = "connect the members' routers with inter-router listeners and connectors, or set routerPort in their brokerCluster sections"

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

func describeUnconnected(s *routerState, cluster row, leader string) string {
	return fmt.Sprintf("Router %s has no route to router %s, the leader of the cluster %s, so its clients cannot use the queues: "+
		"the members replicate, but their routers have no working inter-router connection", s.router, leader, cluster.text("name"))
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

// checkClusters reports a cluster without a leader and, once each, the members that are neither leader nor follower or that report a
// problem such as a full disk. Losing one more member may make the queues unavailable.
func (x *healthCheck) checkClusters(s *routerState) error {
	next := s.targetOption().qdstat("--cluster")
	for c := range s.clusters.all() {
		if name := c.text("name"); !x.net.hasLeader(c) {
			// Listed first, because it says what the unreachable routers and members that follow it amount to.
			x.addFirst(finding{"fail", s.router, fmt.Sprintf("The cluster %s has no leader, so its queues are unavailable: %s", name, c.text("reason")), next})
		} else if leader := x.net.unconnectedLeader(s, c); leader != "" {
			x.fail(s.router, describeUnconnected(s, c, leader), next.advising(connectMembers))
		}
	}
	for m := range s.members.all() {
		x.applies = true
		own := s.clusters.find("name", m.text("cluster"))
		if m.text("name") != own.text("memberID") && !isLeaderOrFollower(own.text("status")) && x.net.hasLeader(own) {
			continue // a member outside a working cluster hears nothing from the others, and its own state has the reason
		}
		if !isLeaderOrFollower(m.text("status")) || m.text("reason") != "" {
			x.fail(s.router, fmt.Sprintf("Member %s of the cluster %s is %s: %s", m.text("name"), m.text("cluster"), m.text("status"), cmp.Or(m.text("reason"), "it does not answer")), next)
		}
	}
	return nil
}

// checkMemberMachines reports a member whose clock is wrong, or whose disk is much slower than the others'.
func (x *healthCheck) checkMemberMachines(s *routerState) error {
	next := s.targetOption().qdstat("--cluster")
	complete := true // a silent or older member cannot be compared
	for m := range s.members.all() {
		complete = complete && m.get("syncMicroseconds") != nil
	}
	for m := range s.members.all() {
		if m.text("router") != s.router || m.get("clockSkewMs") == nil {
			continue
		}
		x.applies = x.applies || complete
		member := fmt.Sprintf("member %s of the cluster %s", m.text("name"), m.text("cluster"))
		if skew := time.Duration(m.number("clockSkewMs")) * time.Millisecond; skew.Abs() > timing.ClockTolerance {
			x.warn(s.router, fmt.Sprintf("The clock of %s differs by %v from the median of the members' clocks", member, skew.Round(time.Second)),
				next.advising("synchronize the clocks"))
		}
		slow := fmt.Sprintf("The disk of %s takes %d ms for a sync, much longer than the others", member, m.number("syncMicroseconds")/1000)
		switch {
		case !m.isTrue("slowDisk"):
		case m.text("status") == "ACTIVE":
			x.fail(s.router, slow+", and every send waits for it", next.advising("make another member the leader with qdcluster --transfer"))
		default:
			x.warn(s.router, slow, next.advising("check the disk, which sets the pace while another member is down"))
		}
	}
	return nil
}
