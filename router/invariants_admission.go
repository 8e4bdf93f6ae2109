package router

// This file checks the link counts and client ids of admitted peers. invariants.go lists the
// contracts.

import (
	"slices"

	"qdrouter/router/internal/gate"
)

// checkLinkCounts recounts the links that count towards a peer's limits. The connection's reader
// must be idle. The recount visits the sessions, because an incoming link that the router has
// detached leaves the registry at once, but counts until the peer answers the detach.
func (k *invariantCheck) checkLinkCounts(lc *lockedConn) {
	var open gate.Links
	lc.forEachLink(func(l *link) {
		if !l.closed {
			open.Add(l.tally)
		}
	})
	if lc.peerLinks != open {
		k.failf(lc.Conn, "policy counts the links %v, but %v are open", lc.peerLinks, open)
	}
}

// checkClientIDs checks that each connection that holds or requests a unique client id is still
// open. A broker's connections are not visible here.
func (k *invariantCheck) checkClientIDs(conns []*Conn) {
	k.clientIDs.Check(k.requirer("client ids"))
	for peer := range k.clientIDs.Peers {
		if p, ok := peer.(connPeer); ok {
			k.require(slices.Contains(conns, p.c), p.c, "a connection that has ended must release its client id")
		}
	}
}
