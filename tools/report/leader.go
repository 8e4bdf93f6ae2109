package report

import (
	"context"
	"fmt"
	"slices"

	"qdrouter/management/client"
)

// A Redirect says where to find the queues of a broker whose cluster member at this router is not the leader.
type Redirect struct {
	Refusal string // the error with which the broker refuses changes
	Advice  string // a sentence that names the leader's router, or says that there is no leader
	Only    bool   // the router has no other broker
	leader  string // the leader's router, if -r reaches it
}

// Redirects returns a Redirect for each broker of a router that follows a cluster's leader.
func Redirects(ctx context.Context, agent *client.Agent) (list []Redirect, err error) {
	p := &routerView{ctx: ctx, agent: agent}
	self, err := p.query("router", nil, 0)
	if err != nil {
		return nil, err
	}
	if isTenant := self.first().get("uptimeSeconds") == nil; isTenant || !self.has("recentFailures") {
		return nil, nil // a tenant may not see brokers, and Qpid Dispatch 1.19 has none; either router would log the query
	}
	brokers, err := p.queryIfAllowed("broker", "name", "state", "lastError")
	if err != nil {
		return nil, err
	}
	for b := range brokers.all() {
		if b.text("state") != "following" {
			continue
		}
		r := Redirect{Refusal: b.text("lastError"), Only: brokers.Len() == 1}
		leader, routed, err := p.leaderOf(b.text("name"))
		if err != nil {
			return nil, err
		}
		r.Advice = fmt.Sprintf("The queues and topics of broker %s are at router %s, the leader of its cluster: ", b.text("name"), leader)
		switch {
		case leader == "" || leader == self.first().text("id"):
			r.Advice = fmt.Sprintf("The cluster of broker %s has no leader that serves its queues and topics: see qdstat --cluster", b.text("name"))
		case routed:
			r.leader = leader
			r.Advice += "connect to it, or use " + routerOption{router: leader}.command("qdmanage").String()
		default:
			r.Advice += "connect to it"
		}
		list = append(list, r)
	}
	return list, nil
}

// leaderOf returns the router of the member that is the leader of a broker's cluster, or "" if there is none. routed reports
// whether -r reaches it: the members of a cluster need not be interior routers of one network.
func (p *routerView) leaderOf(broker string) (router string, routed bool, err error) {
	clusters, err := p.queryIfAllowed("brokerCluster")
	if err != nil {
		return "", false, err
	}
	members, err := p.queryIfAllowed("brokerMember")
	if err != nil {
		return "", false, err
	}
	cluster := clusters.find("broker", broker).text("name")
	for m := range members.all() {
		if m.text("cluster") == cluster && m.text("status") == "ACTIVE" {
			router = m.text("router")
		}
	}
	nodes, err := p.agent.Nodes(p.ctx)
	return router, slices.ContainsFunc(nodes, func(node string) bool { return nodeID(node) == router }), err
}

// printLeader says where a follower's queues are, with the command that shows the named report there.
func (p *routerView) printLeader(broker row, report string) error {
	leader, routed, err := p.leaderOf(broker.text("name"))
	if err != nil {
		return err
	}
	fmt.Fprintf(p.out, "Not the leader: %s\n", p.safeLine(broker.text("lastError")))
	switch {
	case routed:
		fmt.Fprintf(p.out, "Next: %s\n", p.opts.stepText(routerOption{router: leader}.qdstat("--"+report)))
	case leader != "":
		fmt.Fprintf(p.out, "Next: connect to router %s\n", p.safeLine(leader))
	}
	return nil
}

// turnToLeader makes p query the router of the leader, if the router's only broker follows one that answers this user.
// Otherwise it notes each broker that follows.
func (p *routerView) turnToLeader(open Open) error {
	redirects, err := Redirects(p.ctx, p.agent)
	for _, r := range redirects {
		if r.Only && r.leader != "" {
			if leader, err := surveyOne(p.ctx, open, "_topo/0/"+r.leader+"/$management", p.opts); err == nil {
				p.agent = leader.routers[0].agent
				break
			}
		}
		p.unlisted = append(p.unlisted, r.Advice)
	}
	return err
}
