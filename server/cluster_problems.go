package server

import (
	"slices"

	"qdrouter/broker/cluster"
	"qdrouter/internal/directory"
	"qdrouter/internal/problem"
	"qdrouter/internal/queuelink"
	"qdrouter/router"
)

// detectClusterProblems raises what this router's member knows to be wrong with its cluster.
func (s *Server) detectClusterProblems(broker string, m *cluster.Member, raise problem.Raise) {
	self, name := m.Status(), m.Name()
	b, _ := s.router.FindBroker(directory.ClusterID(self.Cluster))
	at, _ := b.Host.Names()
	served := b.Online && at != self.Router
	m.DetectProblems(served || (self.Cluster == "" && s.isServedByAnotherMember(broker, m)), raise)
	for _, other := range m.Others() {
		reachable := func(n router.NodeInfo) bool { return n.ID == other.Router && n.Cost >= 0 }
		if other.State == cluster.Active && other.Member == self.Leader && !served && !slices.ContainsFunc(s.router.Nodes(), reachable) {
			raise(problem.LeaderUnreachable.New(problem.Critical, name, "%s", problem.UnconnectedText(self.Router, other.Router, name)))
		}
	}
}

// isServedByAnotherMember reports whether a broker is online at a router that has the id of another listed member. It is for a new
// member, which cannot look its cluster up by id yet.
func (s *Server) isServedByAnotherMember(broker string, m *cluster.Member) bool {
	others := m.Others()
	return slices.ContainsFunc(s.router.LocateBrokers(""), func(at directory.Location) bool {
		return at.Online && slices.ContainsFunc(others, func(o cluster.Status) bool { return at.Host == queuelink.NewHost(o.Member, broker) })
	})
}

// UsersDigest returns a hash of the names of the users.
func (s agentServer) UsersDigest() string { return s.sasl.UsersDigest() }
