// Package store keeps the queues of one broker on one disk: what was applied is there again after the process was
// killed or the machine lost power.
//
// It knows nothing of what queues do. It is given the operations by which their state changes ([queue.Op]), writes down
// those that must survive, and says when they are on the disk; Load gives the operations that make the same state again.
// What survives are durable messages of durable queues, and these queues with their flow state.
//
// A directory holds
//
//	lock       who has the directory: one process at a time
//	journal.0  what has changed lately
//	journal.1  the same: one is written while the other is carried over to
//	queues.db  all the rest, a bbolt file
//
// A commit appends to a journal and waits for one fdatasync; everything that came while the last one was under way
// shares it. Once a second, or when the journal is full, the other one is taken, and what has changed on balance is put
// into the file: a message that came and went meanwhile is never written there. After a crash the journals are carried over first.
//
// The buckets of the file, in which numbers are big-endian so that keys are in the order of the queue:
//
//	meta     "format": version of this layout; "journal": last commit carried over; "salt": random, in each commit;
//	         "mark": the last one of Replicate; "state": whether the store was closed cleanly;
//	         "summarized": the last commit that the summaries cover
//	queues   queue id: definition, last sequence, flow state
//	m+id     sequence: a message of that queue; the bucket's own number is the sum of the digests of all
//	d+id     sequence: what has changed of a message since it came: delivery-count and annotations
//	c+id     sequence, number: a piece of a message above 256 KiB
//	r+id     sequence: the id by which duplicates of a message are told, for as many as the queue remembers
//	s+id     sequence: the summary of a block of messages, which makes Load faster; see summary.go
//	damaged  queue id, sequence: messages whose checksum was wrong, as they were found
//
// Journals and file have the same records, and each record has a CRC-32C of what and where it is and what it says. One that
// is damaged is set aside; the others are not touched by it.
//
// # Format versions
//
// The file, the journals and the output of [AppendOps] share one version number; [FormatVersion] is the highest. Data is
// written in the lowest version that can express it, so older releases and cluster members can read it until a newer
// feature is used. Frames above version 1 follow a version frame, and "format" is raised before the first of them is
// written. The layout of commit headers and frame headers is the same in all versions. An intact record with an unknown
// version, kind, flag or field gives [ErrNewer], and is never quarantined or skipped.
//
// Stores on several machines are equal when each gets the same operations by [Store.Replicate], or a [Store.Copy] and what
// came after it.
//
// # Backup and salvage
//
// [Store.Backup] streams the buckets of one read transaction, and [Restore] builds a new file from them. [Inspect] and
// [Salvage] read the file and the journals without bbolt and never write to them; see salvage.go.
//
// # Disk space
//
// The journals and the file preallocate space, so consumers can drain queues on a disk without a free byte; see space.go. A
// write that lacks space makes the store [Store.Full] and waits. A compaction that fails is logged and tried again later.
//
// After any other error of the disk, and after any failed fsync, the store has failed: what waits and what follows is
// refused with that error, and nothing is written again, since an fsync that succeeds says nothing of what an earlier one
// has lost.
package store
