package console

import (
	"slices"

	"qdrouter/address"
	"qdrouter/management/client/compare"
)

// compareRouters adds what only a view of several routers shows, as qdstat --doctor does. It needs
// the snapshot's queues and addresses.
func (n *network) compareRouters(all map[string]*polledRouter) {
	var routers []*polledRouter
	for _, id := range sortedKeys(all) {
		if r := all[id]; r.pollError == "" && r.settings.sections != nil {
			routers = append(routers, r)
		}
	}
	var (
		stores   []compare.Store
		owners   []compare.Owner
		clocks   []compare.Clock
		clusters compare.Clusters
		found    []compare.Finding
	)
	for _, r := range routers {
		stores, clocks = append(stores, r.stores...), append(clocks, r.clock...)
		owners = append(owners, r.settings.owners...)
		if r.member != nil {
			found = append(found, clusters.Add(r.member)...)
		}
	}
	copied, _ := compare.StoreIDs(stores)
	split, _ := compare.SubscriptionOwners(owners)
	n.addFindings(slices.Concat(copied, split, found, compare.Clocks(clocks), n.compareAddresses(routers), n.compareForwardTargets(all)))
}

// compareAddresses returns the disagreements about addresses and their sections, and notes the
// worst in the row of each address.
func (n *network) compareAddresses(routers []*polledRouter) (found []compare.Finding) {
	addresses := n.comparedAddresses(routers)
	var sections []*compare.Sections
	for _, r := range routers {
		sections = append(sections, r.settings.sections)
	}
	isHosted := func(name string) bool {
		return addresses[name] != nil && (addresses[name].HasQueue || addresses[name].IsTopic)
	}
	differences := compare.AddressSections(sections, isHosted)
	reported := map[string]bool{}
	for _, row := range n.Addresses {
		a := addresses[row.Name]
		if a == nil {
			continue
		}
		own := a.Disagreements()
		if len(own) == 0 && row.Why == nil {
			own = a.MissingAutoLink()
		}
		if len(own) > 0 {
			worst := slices.MaxFunc(own, func(f, g compare.Finding) int { return int(f.Severity) - int(g.Severity) })
			found, reported[row.Name], row.Disagreement = append(found, worst), true, new(findingRow(worst))
		} else if f, differs := differences.About(row.Name); differs && !isHosted(row.Name) {
			row.Disagreement = new(findingRow(f))
		}
	}
	return append(found, slices.DeleteFunc(differences.Findings, func(f compare.Finding) bool { return reported[f.Address] })...)
}

// comparedAddresses combines what the routers know about each address.
func (n *network) comparedAddresses(routers []*polledRouter) map[string]*compare.Address {
	all := map[string]*compare.Address{}
	find := func(name string) *compare.Address {
		if all[name] == nil {
			all[name] = &compare.Address{Name: name}
		}
		return all[name]
	}
	for _, r := range routers {
		for name, at := range r.addresses {
			a := find(name)
			a.Entries, a.Links = append(a.Entries, at.entries...), append(a.Links, at.links...)
			a.AutoLinked = a.AutoLinked || slices.ContainsFunc(at.links, func(l compare.Link) bool { return l.IsBroker && !l.IsRouted })
		}
		for _, l := range r.settings.autoLinks {
			find(l.Address).AutoLinks.Add(l)
		}
	}
	for _, q := range n.Queues {
		find(q.Name).HasQueue = true
		if q.Topic != "" {
			find(q.Topic).HasQueue = true
		}
	}
	for _, t := range n.Topics {
		find(t.Name).IsTopic = true
	}
	return all
}

// compareForwardTargets returns the targets of forwardTo that several sites have.
func (n *network) compareForwardTargets(routers map[string]*polledRouter) (found []compare.Finding) {
	targets := map[string][]any{} // the forwardRouters of the queues that forward to each name
	for _, q := range n.Queues {
		if q.ForwardTo != "" && q.Site == "" && !q.Lost {
			to := address.Plain(q.ForwardTo)
			targets[to] = append(targets[to], q.forwardRouters)
		}
	}
	if len(targets) == 0 {
		return nil
	}
	hosted := n.hostedAddresses()
	for _, name := range sortedKeys(targets) {
		var hosts []compare.Host
		for _, id := range hosted[name].routers {
			if r := routers[id]; r != nil && r.pollError == "" {
				hosts = append(hosts, compare.Host{Router: id, IsEdge: r.state.Mode == "edge"})
			}
		}
		if f, isShared := compare.ForwardTarget(name, hosted[name].isTopic, hosts, targets[name]); isShared {
			found = append(found, f)
		}
	}
	return found
}

// addFindings adds the results of comparisons to the problems, within maxProblemsOfKind.
func (n *network) addFindings(found []compare.Finding) {
	shown := shownProblems{}
	for _, f := range found {
		shown.add(n, findingRow(f), 1)
	}
}

func findingRow(f compare.Finding) problemRow {
	return problemRow{Kind: string(f.Kind), Severity: f.Severity.String(), Text: f.Text, Remedy: f.Kind.Remedy(), Router: f.Router, Address: f.Address}
}
