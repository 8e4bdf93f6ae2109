package cluster

import "github.com/hashicorp/raft"

// A Spread is a router's report of how many clusters it leads and whether it would lead another. A
// router with several clusters sends it in each of them, so that the routers can balance the
// leaders among themselves. The field names are part of the protocol.
type Spread struct {
	Leads  int  // the number of clusters that the router leads
	Takes  bool `json:",omitempty"` // the router is willing to lead this cluster
	Claims bool `json:",omitempty"` // the router is handing over one of its clusters, or is about to
}

// ReportSpread sets [Status.Spread], the report by which routers distribute the leaders of several
// clusters among themselves.
func (m *Member) ReportSpread(s Spread) { m.spread.Store(&s) }

// IsChosen reports whether an operator has made this member the leader, and there has been no
// election since.
func (m *Member) IsChosen() bool {
	node := m.raft.Load()
	return node != nil && node.State() == raft.Leader && node.CurrentTerm() == m.chosenTerm.Load()
}
