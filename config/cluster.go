package config

import (
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strings"
)

// A ClusterMember is one of those that a brokerCluster names.
type ClusterMember struct{ ID, Address string }

// ParseMembers reads the members of a brokerCluster: id=host:port, separated by commas.
func ParseMembers(list string) (members []ClusterMember, err error) {
	seen := map[string]bool{}
	for item := range strings.SplitSeq(strings.TrimSuffix(strings.Join(strings.Fields(list), ""), ","), ",") {
		id, address, ok := strings.Cut(item, "=")
		host, port := splitAddress(address)
		if !ok || id == "" || host == "" || port == "" {
			return nil, fmt.Errorf("'%s' is not like n1=host:port", item)
		}
		if seen[id] || seen[address] {
			return nil, fmt.Errorf("'%s' has an id or an address that another member has", item)
		}
		seen[id], seen[address] = true, true
		members = append(members, ClusterMember{id, address})
	}
	return members, nil
}

// splitAddress returns the host, without the brackets that an IPv6 address has, and the port.
func splitAddress(address string) (host, port string) {
	i := strings.LastIndex(address, ":")
	if i < 0 || strings.Contains(address[:i], ":") && !strings.HasPrefix(address, "[") {
		return "", ""
	}
	return strings.Trim(address[:i], "[]"), address[i+1:]
}

// clusters checks the clusters of a file, whose members are called as their routers when they do not say.
func (l *loader) clusters(entities []*Entity, faulty map[string]bool) {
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
		}
	}
	for _, e := range entities {
		if e.Type.Name != "brokerCluster" {
			continue
		}
		if !e.Has("member") {
			e.Attrs["member"] = id
		}
		l.refuse(e, e.Given, checkMembers(e))
		if b := brokers[e.Str("broker")]; b != nil && !b.Has("dataDir") {
			l.refuse(e, e.Given, attrErrorf(e.Type, "broker", "the broker '%s' has no dataDir: the members of a cluster keep its queues on their disks", e.Str("broker")))
		}
		if clustered[e.Str("broker")] {
			l.refuse(e, e.Given, attrErrorf(e.Type, "broker", "the broker '%s' is part of another cluster", e.Str("broker")))
		}
		clustered[e.Str("broker")] = true
		if name := e.Str("announce"); name != "" && !faulty["listener"] && !slices.ContainsFunc(entities, func(l *Entity) bool {
			return l.Type.Name == "listener" && l.Str("name") == name && l.Str("role") != "broker"
		}) {
			l.refuse(e, e.Given, attrErrorf(e.Type, "announce", "there is no listener '%s' that leads to the router", name))
		}
		if name := e.Str("sslProfile"); name != "" && !profiles[name] && !faulty["sslProfile"] {
			l.refuse(e, e.Given, attrErrorf(e.Type, "sslProfile", "Cannot find sslProfile '%s'", name))
		}
		if text := openClusterPort(e, entities); text != "" {
			l.warn(e, Warning{Module: "AGENT", Level: "warning", Text: fmt.Sprintf("brokerCluster '%s': %s", e.Str("name"), text)})
		}
	}
}

// openClusterPort returns a warning if a client that has to authenticate at a listener could pass for a member, or "".
func openClusterPort(cluster *Entity, entities []*Entity) string {
	caOf := map[string]string{}
	for _, e := range entities {
		if e.Type.Name == "sslProfile" && e.Has("caCertFile") {
			caOf[e.Str("name")] = path.Clean(e.Str("caCertFile"))
		}
	}
	ca := caOf[cluster.Str("sslProfile")]
	for _, e := range entities {
		if e.Type.Name != "listener" || !e.Bool("authenticatePeer") || e.Str("role") == "inter-router" || e.Str("role") == "edge" {
			continue
		}
		if !cluster.Has("sslProfile") {
			return "clients must authenticate, but any process on this machine can act as a member and read the queues; give the cluster an sslProfile"
		}
		if ca != "" && ca == caOf[e.Str("sslProfile")] {
			return fmt.Sprintf("the CA in %s also signs the certificates of clients, so a client whose certificate is valid for a member's host "+
				"can act as that member; give the cluster an sslProfile with a CA that signs members only", ca)
		}
	}
	return ""
}

// checkMembers finds what is wrong with the members of a cluster.
func checkMembers(e *Entity) error {
	members, err := ParseMembers(e.Str("members"))
	if err != nil {
		return attrErrorf(e.Type, "members", "%s", err)
	}
	found := false
	for _, m := range members {
		found = found || m.ID == e.Str("member")
		if !e.Has("sslProfile") && !onLoopback(m.Address) {
			return attrErrorf(e.Type, "members", "%s is on another machine: give an sslProfile, so that nobody else can read the messages or be a member", m.ID)
		}
	}
	if !found {
		return attrErrorf(e.Type, "member", "'%s' is not among the members %s", e.Str("member"), e.Str("members"))
	}
	if n := e.Int("size"); n > int64(len(members)) {
		return attrErrorf(e.Type, "size", "%d members are to be there, and %d are named", n, len(members))
	} else if e.Has("size") && n <= int64(len(members)/2) {
		return attrErrorf(e.Type, "size", "%d of %d members are no majority: others could begin a second cluster", n, len(members))
	}
	if e.Has("listen") && !e.Has("sslProfile") && !onLoopback(e.Str("listen")) {
		return attrErrorf(e.Type, "listen", "other machines can reach %s: give an sslProfile, so that nobody else can read the messages or be a member", e.Str("listen"))
	}
	return nil
}

func onLoopback(address string) bool {
	host, _ := splitAddress(address)
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}
