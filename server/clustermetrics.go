package server

import (
	"qdrouter/broker/cluster"
	"qdrouter/web"
)

// clusterSamples returns the metrics of a cluster member, or nil if m is nil.
func clusterSamples(m *cluster.Member) []web.Sample {
	if m == nil {
		return nil
	}
	self, ready := m.Status(), 0
	for _, s := range m.Members() {
		if s.InSync() {
			ready++
		}
	}
	labels := [][2]string{{"cluster", m.Name()}}
	leads, stalled := 0.0, 1.0
	switch self.State {
	case cluster.Active:
		leads, stalled = 1, 0
	case cluster.Ready, cluster.CatchUp:
		stalled = 0
	}
	syncs, syncTime := m.SyncTotals()
	commits, commitTime := m.CommitTotals()
	return []web.Sample{
		{Name: "qdr_cluster_leads", Help: "1 while this member is the leader of the cluster", Labels: labels, Value: leads},
		{Name: "qdr_cluster_stalled", Help: "1 while this member is not part of a quorum", Labels: labels, Value: stalled},
		{Name: "qdr_cluster_members", Help: "members of the cluster", Labels: labels, Value: float64(len(m.Members()))},
		{Name: "qdr_cluster_members_ready", Help: "members that are the leader or an in-sync follower, as seen by this member", Labels: labels, Value: float64(ready)},
		{Name: "qdr_cluster_log_bytes", Help: "size of this member's Raft log on disk", Labels: labels, Value: float64(m.LogSize())},
		{Name: "qdr_cluster_syncs_total", Help: "timed syncs of this member's Raft log", Counter: true, Labels: labels, Value: float64(syncs)},
		{Name: "qdr_cluster_sync_seconds_total", Help: "total duration of the timed syncs", Counter: true, Labels: labels, Value: syncTime.Seconds()},
		{Name: "qdr_cluster_commits_total", Help: "commits that clients have waited for at this member", Counter: true, Labels: labels, Value: float64(commits)},
		{Name: "qdr_cluster_commit_seconds_total", Help: "total time that clients have waited for commits", Counter: true, Labels: labels, Value: commitTime.Seconds()},
		{Name: "qdr_cluster_slow_disk", Help: "1 while this member's syncs are much slower than a majority's", Labels: labels, Value: oneIf(self.Slow)},
		{Name: "qdr_cluster_elections_total", Help: "elections and transfers since this member has started", Counter: true, Labels: labels, Value: float64(self.Elections)},
		{Name: "qdr_cluster_election_timeout_seconds", Help: "the election timeout with its back-off", Labels: labels, Value: self.Timeout.Seconds()},
		{Name: "qdr_cluster_clock_skew_seconds", Help: "by how much this member's clock is ahead of the cluster's time", Labels: labels, Value: self.Skew.Seconds()},
	}
}
