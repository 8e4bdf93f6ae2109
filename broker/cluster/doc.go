// Package cluster replicates the queues of one broker with Raft, so that they stay available when a
// machine fails.
//
// Each member has a complete store (see package store). Only the leader runs the broker. The
// broker's operations go into the Raft log ([raft.Raft]), and each member applies them to its store
// once a quorum has them on disk. The broker is otherwise the same as a standalone one: a newly
// elected leader opens it from its store, as after a restart, and a deposed leader closes it.
//
//	m, err := cluster.New(cluster.Options{Name: "c1", Member: "n1", Members: ..., Lead: func(ctx context.Context, s *cluster.Term) {
//		b, err := broker.New(broker.Options{Name: "b1", Store: s})
//		... // until ctx ends
//	}})
//
// hashicorp/raft leaves some of Raft's rules to its user. This package enforces them in the
// transport and the log that it gives the library: who may vote (voting.go), who may become the
// successor (handover.go), whose answer counts (peer_identity.go), and that the term changes in one
// goroutine only (transport_inbox.go). They also let a leader sync its log while it replicates
// (log_sync.go).
//
// A member that cannot go on is failed, and stops its Raft node. The cause decides how it returns:
// with a snapshot (resync.go), with its own data (resume.go), or only after a restart.
//
// # The Raft log
//
// An entry holds whole batches of operations, or one part of a batch that is too large for an
// entry. A split batch takes effect with its last part.
//
// Each time a leader opens the broker it starts a new epoch, which is identified by the index of
// its first entry. One Raft term can have several epochs. Every entry carries its epoch and its
// sequence number in that epoch, and all members reject an entry that follows a gap or belongs to a
// superseded epoch. A broker's batches are therefore applied without a gap, or the broker is
// closed.
//
// The store records its position in the log (the [mark]) atomically with the operations. The
// store's file doubles as the Raft snapshot: a member that is too far behind is sent a copy of it,
// and the log is trimmed only up to the entries that it contains.
//
// Besides the files of its store, a member's directory holds
//
//	log.db, log/   the Raft log and the votes; see package raftlog. A [trimmer] bounds its size
//	snapshot.json  the index up to which the log may be trimmed, and the membership at that index
//	incoming.db    a snapshot from the leader that is about to replace the store
//	members.json   the last known protocol version of each member (see [format.Cluster]), and this member's id
//
// # Startup
//
// Members with a Raft log resume as soon as they have a quorum. A member without one polls its
// peers and then bootstraps a cluster or joins one; [decideStartup] has the rules. One that joins
// votes only when it has caught up; see voting.go.
package cluster
