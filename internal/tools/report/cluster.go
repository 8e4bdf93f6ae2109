package report

import (
	"cmp"
	"fmt"
	"slices"
)

// cluster is --cluster.
func (p *printer) cluster(frame bool) error {
	shown := p.layout("brokerMember", "name cluster status behind protocolVersion address url reason")
	members, err := p.ask("brokerMember", shown)
	if err != nil {
		return err
	}
	if err := p.frame(frame); err != nil {
		return err
	}
	if members.Len() == 0 {
		fmt.Fprintln(p.out, "Cluster\nThis router is not part of one")
		return nil
	}
	p.print(members.table("Cluster", shown, 0))
	return nil
}

// clusters finds the reason that the address is a queue of a cluster which no member leads, or whose leader cannot store.
func (q *inquest) clusters(p *printer) error {
	clusters, err := p.all("brokerCluster")
	if err != nil || clusters.Len() == 0 {
		return err
	}
	members, err := p.all("brokerMember")
	if err != nil {
		return err
	}
	links, err := p.all("router.config.autoLink", "address", "containerId")
	if err != nil {
		return err
	}
	led, serves := map[string]bool{}, map[string]bool{}
	for m := range members.all() {
		led[m.text("cluster")] = led[m.text("cluster")] || works(m.text("status"))
	}
	for l := range links.all() {
		serves[l.text("containerId")] = serves[l.text("containerId")] || l.text("address") == q.address
	}
	for c := range clusters.all() {
		if serves[c.text("broker")] && !led[c.text("name")] {
			q.reasons = append(q.reasons, reason{code: "no-leader", router: p.router, option: p.option(), text: fmt.Sprintf(
				"No member of the cluster %s has the queue; that of router %s is %s: %s", c.text("name"), p.router, c.text("status"), c.text("reason"))})
		}
		if serves[c.text("broker")] && c.text("status") == "ACTIVE" && c.text("reason") != "" {
			q.reasons = append(q.reasons, reason{code: "not-stored", router: p.router, option: p.option(), text: fmt.Sprintf(
				"The member of router %s leads the cluster %s, but %s", p.router, c.text("name"), c.text("reason"))})
		}
	}
	return nil
}

// works reports whether a member with that status leads or follows.
func works(status string) bool {
	return status == "ACTIVE" || status == "READY" || status == "CATCH-UP"
}

// clusters tells of members that do neither or have no room, once each: the next one that is lost may stop the queues.
func (x *examination) clusters(p *printer) error {
	members, err := p.all("brokerMember")
	if err != nil {
		return err
	}
	for m := range members.all() {
		text := fmt.Sprintf("Member %s of the cluster %s is %s: %s", m.text("name"), m.text("cluster"), m.text("status"), cmp.Or(m.text("reason"), "it does not answer"))
		if (!works(m.text("status")) || m.text("reason") != "") && !slices.ContainsFunc(x.findings, func(f finding) bool { return f.text == text }) {
			x.fail(p.router, text, "qdstat "+p.option()+" --cluster")
		}
	}
	return nil
}
