package compare

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"qdrouter/internal/problem"
	"qdrouter/management/client"
)

// The attributes of the entity types policy and vhost that [NewMember] compares.
var (
	PolicyAttributes = []string{"enableVhostPolicy", "enableVhostNamePatterns", "defaultVhost", "maxMessageSize"}
	VhostAttributes  = []string{"hostname", "aliases", "allowUnknownUser", "maxMessageSize", "groups"}
)

// A Member is a router of one or more clusters, with the settings by which it admits clients.
type Member struct {
	router, version string
	clusters        []client.Map
	policy          map[string]any // by section: its attributes
}

// NewMember reads a router's tables of brokerCluster, policy and vhost, which may be nil.
func NewMember(router, version string, clusters, policy, vhosts *client.Table) *Member {
	m := &Member{router: router, version: version, clusters: entitiesOf(clusters), policy: map[string]any{}}
	for _, p := range entitiesOf(policy) {
		m.policy["policy"] = p
	}
	for _, v := range entitiesOf(vhosts) {
		m.policy["vhost "+v.Text("hostname")] = v
	}
	return m
}

// Clusters compares each member of a cluster with the first. The zero value has no members.
type Clusters struct {
	Compared bool // a cluster has had two members

	first map[string]membership // by cluster id
}

type membership struct {
	*Member
	users string // a digest
}

// Add returns how a router differs from the first member of each of its clusters.
func (c *Clusters) Add(m *Member) (found []Finding) {
	if c.first == nil {
		c.first = map[string]membership{}
	}
	for _, cluster := range m.clusters {
		id, own := cluster.Text("clusterID"), membership{m, cluster.Text("usersDigest")}
		if first, isKnown := c.first[id]; isKnown {
			c.Compared, found = true, append(found, compareMembers(cluster.Text("name"), first, own)...)
		} else if id != "" {
			c.first[id] = own
		}
	}
	return found
}

func compareMembers(cluster string, a, b membership) (found []Finding) {
	both := fmt.Sprintf("Routers %s and %s, which are members of the cluster %s,", a.router, b.router, cluster)
	if where := difference(a.policy, b.policy, a.version == b.version); where != nil {
		found = append(found, PolicyDiffers.finding(problem.Warning, b.router, "",
			"%s differ in their policy (%s), so a client's rights depend on its router", both, strings.Join(where, " ")))
	}
	if a.users != b.users {
		found = append(found, UsersDiffer.finding(problem.Warning, b.router, "", "%s have different users, so some clients cannot fail over", both))
	}
	return found
}

// difference returns the keys that lead to the first difference of two nested maps, or nil.
// Different releases may lack each other's settings.
func difference(a, b map[string]any, sameRelease bool) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		x, xIsMap := a[key].(client.Map)
		y, yIsMap := b[key].(client.Map)
		switch {
		case xIsMap && yIsMap:
			if rest := difference(byKey(x), byKey(y), sameRelease); rest != nil {
				return append([]string{key}, rest...)
			}
		case !sameRelease && !xIsMap && !yIsMap && (a[key] == nil || b[key] == nil):
		case textOf(a[key]) != textOf(b[key]):
			return []string{key}
		}
	}
	return nil
}

// textOf returns a value in a form that is the same for null and "", and for all types of integer.
func textOf(value any) string {
	if text, isText := value.(string); isText || value == nil {
		return text
	}
	return string(client.AppendJSON(nil, value, client.OneLine))
}

func byKey(m client.Map) map[string]any {
	all := map[string]any{}
	for _, e := range m {
		all[e.Key] = e.Value
	}
	return all
}
