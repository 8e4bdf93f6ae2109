package report

import (
	"cmp"
	"fmt"
	"slices"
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

// addClusterReasons adds a reason if the address is a queue of a cluster that has no leader, or whose leader cannot store messages.
func (q *diagnosis) addClusterReasons(p *routerView) error {
	clusters, err := p.queryIfAllowed("brokerCluster")
	if err != nil || clusters.Len() == 0 {
		return err
	}
	members, err := p.queryIfAllowed("brokerMember")
	if err != nil {
		return err
	}
	links, err := p.queryIfAllowed("router.config.autoLink", "address", "containerId")
	if err != nil {
		return err
	}
	led, serves := map[string]bool{}, map[string]bool{}
	for m := range members.all() {
		led[m.text("cluster")] = led[m.text("cluster")] || isLeaderOrFollower(m.text("status"))
	}
	for l := range links.all() {
		serves[l.text("containerId")] = serves[l.text("containerId")] || l.text("address") == q.address
	}
	for c := range clusters.all() {
		if serves[c.text("broker")] && !led[c.text("name")] {
			q.reasons = append(q.reasons, reason{code: "no-leader", router: p.router, option: p.targetOption(), text: fmt.Sprintf(
				"The cluster %s has no leader to serve the queue; the member at router %s is %s: %s", c.text("name"), p.router, c.text("status"), c.text("reason"))})
		}
		if serves[c.text("broker")] && c.text("status") == "ACTIVE" && c.text("reason") != "" {
			q.reasons = append(q.reasons, reason{code: "not-stored", router: p.router, option: p.targetOption(), text: fmt.Sprintf(
				"The member at router %s is the leader of the cluster %s, but %s", p.router, c.text("name"), c.text("reason"))})
		}
	}
	return nil
}

// isLeaderOrFollower reports whether a member with that status takes part in its cluster.
func isLeaderOrFollower(status string) bool {
	return status == "ACTIVE" || status == "READY" || status == "CATCH-UP"
}

// checkClusters reports, once each, the members that are neither leader nor follower, or that report a problem such as a full disk.
// Losing one more member may make the queues unavailable.
func (x *healthCheck) checkClusters(p *routerView) error {
	members, err := p.queryIfAllowed("brokerMember")
	if err != nil {
		return err
	}
	for m := range members.all() {
		text := fmt.Sprintf("Member %s of the cluster %s is %s: %s", m.text("name"), m.text("cluster"), m.text("status"), cmp.Or(m.text("reason"), "it does not answer"))
		if (!isLeaderOrFollower(m.text("status")) || m.text("reason") != "") && !slices.ContainsFunc(x.findings, func(f finding) bool { return f.text == text }) {
			x.fail(p.router, text, "qdstat "+p.targetOption()+" --cluster")
		}
	}
	return nil
}
