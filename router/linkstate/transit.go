package linkstate

import (
	"math"
	"slices"
)

// transitPenalty is added to the advertised cost of each link of a router that is about to stop.
// Costs are directional, so paths that end at the router keep their cost, and a path through it is
// still used if there is no other. OSPF's stub routers do the same.
const transitPenalty = 1 << 20

// avoidTransit raises the advertised link costs by transitPenalty and announces them at once. The
// router's own paths keep the real costs, so it still forwards the messages of routers that have
// not received the change.
func (e *Engine) avoidTransit() {
	e.noTransit, e.ownChanged = true, true
	e.commitChanges()
	e.sendRA()
}

// avoidsTransit reports whether the router has announced that it is about to stop.
func (n *node) avoidsTransit() bool { return len(n.peers) > 0 && n.peers[0].Cost > transitPenalty }

// advertisedPeers returns this router's link state as other routers are to see it.
func (e *Engine) advertisedPeers() []Peer {
	if !e.noTransit {
		return e.peers
	}
	peers := slices.Clone(e.peers)
	for i := range peers {
		peers[i].Cost = min(peers[i].Cost+transitPenalty, math.MaxInt32)
	}
	return peers
}
