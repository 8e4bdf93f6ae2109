package management

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"qdrouter/broker/cluster"
	"qdrouter/config"
)

// memberListAttributes are those of a brokerCluster that a reload applies. The valid sizes depend on the number of members.
var memberListAttributes = []string{"members", "size"}

// reloadClusters gives each running member the list of members that file has for its cluster (QUEUE 13.7). It returns the names of the
// clusters whose member has refused its list.
func (a *Agent) reloadClusters(r *Reload, file *config.Config) (refused []string) {
	for _, section := range file.Of("brokerCluster") {
		identity, _ := config.Identity(section, nil)
		e := a.entity(identity)
		// A list is valid only for the member id and the TLS setting that it was checked with. needRestart reports a change of those.
		if e == nil || !sameValues(e.config, section, "broker", "member", "sslProfile") || sameValues(e.config, section, memberListAttributes...) {
			continue
		}
		members, _ := config.ParseMembers(section.Str("members")) // validated with the configuration
		var peers []cluster.Peer
		for _, m := range members {
			peers = append(peers, cluster.Peer(m))
		}
		if err := a.server.Cluster(section.Str("broker")).SetListed(peers, int(section.Int("size"))); err != nil {
			r.Left = append(r.Left, fmt.Sprintf("%s members (%v)", identity, err))
			refused = append(refused, section.Str("name"))
			continue
		}
		a.entities.replaceConfig(e, withMemberList(e.config, section))
		r.Done = append(r.Done, identity+" members changed")
	}
	return refused
}

// postponeEndpointsOf returns the changes without those to the listeners and connectors that routerPort derives from the lists of some
// clusters. Those must follow the list that is in use, so the next reload tries them again.
func (a *Agent) postponeEndpointsOf(clusters []string, changes []change) (others []change) {
	for _, c := range changes {
		if section := cmp.Or(c.after, c.before); slices.Contains(clusters, section.Str("cluster")) {
			a.retryLater(c)
		} else {
			others = append(others, c)
		}
	}
	return others
}

func sameValues(x, y *config.Entity, attributes ...string) bool {
	return !slices.ContainsFunc(attributes, func(name string) bool { return x.Attrs[name] != y.Attrs[name] })
}

// withMemberList returns a copy of the brokerCluster c that has the list of members of another one.
func withMemberList(c, other *config.Entity) *config.Entity {
	changed := *c
	changed.Attrs = maps.Clone(c.Attrs)
	for _, name := range memberListAttributes {
		delete(changed.Attrs, name)
		if other.Has(name) {
			changed.Attrs[name] = other.Attrs[name]
		}
	}
	return &changed
}

// sameExceptMemberList reports whether two brokerCluster sections differ at most in what a reload applies.
func sameExceptMemberList(x, y *config.Entity) bool { return sameSettings(withMemberList(x, y), y) }
