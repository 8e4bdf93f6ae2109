package config

import (
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strings"
)

// defaultClusterName is the name of a brokerCluster that has none. Names are unique across sections, and "cluster" is a likely name
// for its sslProfile.
const defaultClusterName = "broker-cluster"

// A ClusterMember is one entry in the members attribute of a brokerCluster.
type ClusterMember struct{ ID, Address string }

// ParseMembers reads the members of a brokerCluster: id=host:port, separated by commas.
func ParseMembers(list string) (members []ClusterMember, err error) {
	seen := map[string]bool{}
	for item := range strings.SplitSeq(strings.TrimSuffix(strings.Join(strings.Fields(list), ""), ","), ",") {
		id, address, ok := strings.Cut(item, "=")
		host, port := splitAddress(address)
		if !ok || id == "" || host == "" || port == "" {
			return nil, fmt.Errorf("'%s' does not have the form id=host:port", item)
		}
		if seen[id] || seen[address] {
			return nil, fmt.Errorf("'%s' repeats the id or address of another member", item)
		}
		seen[id], seen[address] = true, true
		members = append(members, ClusterMember{id, address})
	}
	return members, nil
}

// splitAddress splits host:port and removes the brackets of an IPv6 address. It returns empty strings if address is malformed.
func splitAddress(address string) (host, port string) {
	i := strings.LastIndex(address, ":")
	if i < 0 || (strings.Contains(address[:i], ":") && !strings.HasPrefix(address, "[")) {
		return "", ""
	}
	return strings.Trim(address[:i], "[]"), address[i+1:]
}

// checkClusters validates the brokerCluster sections, and defaults each member id to the router id.
func (l *loader) checkClusters(entities []*Entity, faulty map[string]bool) {
	var id string
	brokers, profiles, clustered := map[string]*Entity{}, map[string]bool{}, map[string]bool{}
	for _, e := range entities {
		switch e.Type.Name {
		case "router":
			id = e.Str("id")
		case "broker":
			brokers[e.Str("name")] = e
		case "sslProfile":
			profiles[e.Str("name")] = true
		case "roster":
			profiles[HubsProfile] = e.Has("keyFile") && !isSiteSection(e)
		}
	}
	for _, e := range entities {
		if e.Type.Name != "brokerCluster" {
			continue
		}
		if !e.Has("member") {
			e.Attrs["member"] = id
		}
		l.addProblems(e, e.Given, checkMembers(e))
		if b := brokers[e.Str("broker")]; b != nil && !b.Has("dataDir") {
			l.addProblems(e, e.Given, attrErrorf(e.Type, "broker", "the broker '%s' has no dataDir: set one, because cluster members store the queues on disk", e.Str("broker")))
		}
		if clustered[e.Str("broker")] {
			l.addProblems(e, e.Given, attrErrorf(e.Type, "broker", "the broker '%s' is already part of another cluster", e.Str("broker")))
		}
		clustered[e.Str("broker")] = true
		if name := e.Str("announce"); name != "" && !faulty["listener"] && !slices.ContainsFunc(entities, func(l *Entity) bool {
			return l.Type.Name == "listener" && l.Str("name") == name && l.Str("role") != "broker"
		}) {
			l.addProblems(e, e.Given, attrErrorf(e.Type, "announce", "there is no listener '%s' with a role other than broker", name))
		}
		if name := e.Str("sslProfile"); name != "" && !profiles[name] && !faulty["sslProfile"] {
			l.addProblems(e, e.Given, attrErrorf(e.Type, "sslProfile", "Cannot find sslProfile '%s'", name))
		}
		if text := clusterAuthWarning(e, entities); text != "" {
			l.warn(e, agentWarning(LikelyMistake, "brokerCluster '%s': %s", e.Str("name"), text))
		}
	}
}

// clusterAuthWarning returns a warning if a client that has to authenticate at a listener could impersonate a member, or "".
func clusterAuthWarning(cluster *Entity, entities []*Entity) string {
	caOf := map[string]string{}
	for _, e := range entities {
		if e.Type.Name == "sslProfile" && e.Has("caCertFile") {
			caOf[e.Str("name")] = path.Clean(e.Str("caCertFile"))
		}
	}
	ca := caOf[cluster.Str("sslProfile")]
	for _, e := range entities {
		if e.Type.Name != "listener" || !e.RequiresLogin(hasUsersFile(entities)) || e.Str("role") == "inter-router" || e.Str("role") == "edge" {
			continue
		}
		if !cluster.Has("sslProfile") {
			return "clients must authenticate, but any process on this machine can act as a member and read the queues; give the cluster an sslProfile"
		}
		takesCertificates := strings.Contains(strings.ToUpper(e.Str("saslMechanisms")), "EXTERNAL") || e.Bool("http") || e.Bool("console") || e.Has("httpRootDir")
		if takesCertificates && ca != "" && ca == caOf[e.Str("sslProfile")] {
			return fmt.Sprintf("the CA in %s also signs the certificates of clients, so a client whose certificate is valid for a member's host "+
				"can act as that member; give the cluster an sslProfile with a CA that signs members only", ca)
		}
	}
	return ""
}

// checkMembers validates the members, member, size and listen attributes of a brokerCluster.
func checkMembers(e *Entity) error {
	members, err := ParseMembers(e.Str("members"))
	if err != nil {
		return attrErrorf(e.Type, "members", "%s", err)
	}
	found := false
	for _, m := range members {
		found = found || m.ID == e.Str("member")
		if !e.Has("sslProfile") && !isLoopback(m.Address) {
			return attrErrorf(e.Type, "members", "member %s is on another machine: set sslProfile to encrypt cluster traffic and authenticate the members", m.ID)
		}
	}
	if !found {
		return attrErrorf(e.Type, "member", "'%s' is not among the members %s", e.Str("member"), e.Str("members"))
	}
	if n := e.Int("size"); n > int64(len(members)) {
		return attrErrorf(e.Type, "size", "size is %d, but members lists only %d", n, len(members))
	} else if e.Has("size") && n <= int64(len(members)/2) {
		return attrErrorf(e.Type, "size", "%d of %d members is not a majority, so the other members could bootstrap a second cluster", n, len(members))
	}
	if e.Has("listen") && !e.Has("sslProfile") && !isLoopback(e.Str("listen")) {
		return attrErrorf(e.Type, "listen", "other machines can reach %s: set sslProfile to encrypt cluster traffic and authenticate the members", e.Str("listen"))
	}
	return nil
}

func isLoopback(address string) bool {
	host, _ := splitAddress(address)
	return isLoopbackHost(host)
}

// OnLoopback reports whether the host of a listener or connector is a loopback address or localhost.
func (e *Entity) OnLoopback() bool { return isLoopbackHost(e.Str("host")) }

func isLoopbackHost(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || (err == nil && ip.IsLoopback())
}
