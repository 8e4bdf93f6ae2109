// Package cluster keeps the queues of one broker on several machines, so that they go on when one of them dies.
//
// Each member has a whole store, as package store has it for one machine. One of them leads. What the leader's broker has its
// store apply goes through a log that a majority of the members have on their disks ([raft.Raft]), and from there into the
// store of each. Nothing else differs from a broker on its own: a member that is to lead opens the broker from its store, as
// after a restart, and one that does not lead any more closes it.
//
//	m, err := cluster.New(cluster.Options{Name: "c1", Member: "n1", Members: ..., Lead: func(ctx context.Context, s *cluster.Term) {
//		b, err := broker.New(broker.Options{Name: "b1", Store: s})
//		... // until ctx ends
//	}})
//
// # The log
//
// An entry has whole batches of operations, or a part of one that is longer than an entry may be; it takes effect with its
// last part. It says in whose term of office it was proposed, and which it is of that: after one that was lost, or from a
// leader that another has followed, entries are refused by all members alike. So what a broker gave its store is there
// from the first batch to the last without a gap, or the broker is closed.
//
// The store of a member has, with the operations, how far in the log it is. Its file is its snapshot: a member that is too far
// behind gets a copy, and the log is cut only before what the file has.
//
// The directory of a member holds, besides the files of its store,
//
//	log.db, log/   the Raft log and the votes; see package raftlog. A [trimmer] bounds its size
//	snapshot.json  up to where the log may be cut, and who the members were then
//	incoming.db    the store of another member, which takes the place of this one's
//	members.json   the last known protocol version of each member; see [Version]
//
// # The start
//
// Members that have been part of a cluster go on when a majority is there. Others ask around first; [decide] has the rules.
package cluster
