package report

import (
	"slices"

	"qdrouter/management/client/compare"
)

// compareRouters reports what no router can see alone: copied stores, wrong clocks, split durable subscriptions, and members of a
// cluster that admit different clients.
func (x *healthCheck) compareRouters() {
	x.run(func() string {
		var stores []compare.Store
		for _, s := range x.net.routers {
			stores = append(stores, compare.StoresOf(s.router, s.brokers.Table, s.clusters.Table)...)
		}
		found, compared := compare.StoreIDs(stores)
		x.applies = compared
		x.addCompared(found)
		return "store ids are unique"
	})
	x.run(func() string {
		var clocks []compare.Clock
		for _, s := range x.net.routers {
			clocks = append(clocks, s.clock...)
		}
		x.applies = len(clocks) > 1
		x.addCompared(compare.Clocks(clocks))
		return "the routers agree on the time"
	})
	x.run(func() string {
		var owners []compare.Owner
		for _, s := range x.net.routers {
			owners = append(owners, s.subscriptionOwners...)
		}
		found, compared := compare.SubscriptionOwners(owners)
		x.applies = compared
		x.addCompared(found)
		return "routers in front of one broker share its durable subscriptions"
	})
	x.run(func() string {
		members := slices.DeleteFunc(slices.Clone(x.net.routers), func(s *routerState) bool { return s.clusters.Len() == 0 })
		var clusters compare.Clusters
		for i, answer := range askEach(x.net.opts, members, readMember) {
			if answer.err != nil {
				x.failSilent(members[i], answer.err)
			} else {
				x.addCompared(clusters.Add(answer.member))
			}
		}
		x.applies = clusters.Compared
		return "cluster members have the same policy and users"
	})
}

func (x *healthCheck) addCompared(found []compare.Finding) {
	for _, f := range found {
		next := step{advice: f.Kind.Remedy()}
		if f.Kind == compare.PolicyDiffers {
			next = x.net.router(f.Router).targetOption().qdstat("--vhostgroups").advising(next.advice)
		}
		x.add(newFinding(statuses[f.Severity], f.Router, f.Text, next))
	}
}

// A memberAnswer has the settings by which a member's router admits clients, or why they are unknown.
type memberAnswer struct {
	member *compare.Member
	err    error
}

func readMember(s *routerState) memberAnswer {
	policy, err := s.queryIfAllowed("policy", compare.PolicyAttributes...)
	if err != nil {
		return memberAnswer{err: err}
	}
	vhosts, err := s.queryIfAllowed("vhost", compare.VhostAttributes...)
	if err != nil {
		return memberAnswer{err: err}
	}
	return memberAnswer{member: compare.NewMember(s.router, s.self.first().text("version"), s.clusters.Table, policy.Table, vhosts.Table)}
}
