package report

import "qdrouter/internal/problem"

// A peerIdentity identifies the peer of a connection. Any field may be empty.
type peerIdentity struct{ host, container, user string }

// peerLabel describes a peer. Without --verbose, a long container-id is abbreviated.
func (o Options) peerLabel(who peerIdentity) string {
	if !o.Verbose {
		who.container = abbreviate(who.container)
	}
	return who.String()
}

// A peer is the remote end of a connection.
type peer struct {
	peerIdentity
	router bool // an interior or edge router
	broker bool
	uplink bool // the active interior router of this edge router
}

// peers returns the peers of a router's connections, by connection identity.
func (p *routerView) peers() (map[string]peer, error) {
	conns, err := p.queryIfAllowed("connection", peerAttributes...)
	if err != nil {
		return nil, err
	}
	return peersOf(conns), nil
}

var peerAttributes = []string{"identity", "host", "container", "user", "role", "dir", "active"}

func peersOf(conns *rows) map[string]peer {
	all := map[string]peer{}
	for c := range conns.all() {
		role := c.text("role")
		all[c.text("identity")] = peer{
			peerIdentity: peerIdentity{c.text("host"), c.text("container"), c.text("user")},
			router:       leadsToRouter(c),
			broker:       role == "route-container" || c.text("host") == problem.EmbeddedHost,
			uplink:       role == "edge" && c.text("dir") == "out" && c.isTrue("active"),
		}
	}
	return all
}

func (w peerIdentity) peer() problem.Peer {
	return problem.Peer{Host: w.host, Container: w.container, User: w.user}
}
func (w peerIdentity) String() string { return w.peer().String() }
