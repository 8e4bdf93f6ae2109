// Package store keeps the durable queues of one broker on one disk. Committed operations survive a
// crash of the process and a power failure.
//
// The store knows nothing about queue semantics. It receives state changes ([queue.Op]), writes the
// durable ones, and reports when they are on disk. Load returns operations that rebuild the same
// state: the durable queues, their flow state and their durable messages.
//
// A directory holds
//
//	lock       locked by the one process that uses the directory
//	journal.0  a write-ahead journal of recent commits
//	journal.1  the second journal: one is appended to while the other is flushed
//	names      the names of the queues and topics, for a router that finds the file damaged; see names.go
//	confirmed  the last commit that was synced; see diskio.Watermark
//	queues.db  "the file": a bbolt database with everything else
//
// A commit appends to a journal and waits for one fdatasync, which all operations that arrived
// during the previous commit share (group commit). Once a second, or when the journal is full, the
// journals are rotated and the net changes of the previous one are flushed to the file. A message
// that was enqueued and dequeued in between never reaches the file. After a crash, Open replays and
// flushes the journals first.
//
// The file has these buckets. Numbers are big-endian, so that keys sort in queue order:
//
//	meta     "format": version of this layout; "journal": last commit that was flushed; "salt": random, repeated in each commit;
//	         "mark": the last mark passed to Replicate; "state": whether the store was closed cleanly;
//	         "summarized": the last commit that the summaries cover; "seal": see seal.go
//	queues   queue id: definition, last sequence, flow state
//	m+id     sequence: a message of that queue; the bucket's sequence counter holds the sum of the messages' digests
//	d+id     sequence: the delivery-count and annotations of a message, if they changed after it was enqueued
//	c+id     sequence, number: a piece of a message above 256 KiB
//	r+id     sequence: the duplicate-detection id of a message, for each message in the queue's duplicate window
//	s+id     sequence: the summary of a block of messages, which makes Load faster; see summary.go
//	m+0, c+0 payload id: a payload that the copies of a published message share, and its pieces; see shared.go
//	n+0      payload id: the number of those copies
//	damaged  queue id, sequence: quarantined messages, whose checksum was wrong
//
// The journals and the file use the same records. Each record has a CRC-32C over its kind, queue,
// sequence and content. A damaged record is quarantined without affecting any other. Open refuses a
// file with any other damage; see check.go.
//
// # Format versions
//
// The file, the journals and the output of [AppendOps] share one version number; [format.Queues] is
// the highest. Data is written in the lowest version that can express it, so older releases and
// cluster members can read it until a newer feature is used. Frames above version 1 follow a
// version frame, and "format" is raised before the first of them is written. The layout of commit
// headers and frame headers is the same in all versions. An intact record with an unknown version,
// kind, flag or field gives errNewer, and is never quarantined or skipped.
//
// # Replication
//
// Replicas are equal if each receives the same operations through [Store.Replicate], or a
// [Store.Copy] and the operations after it.
//
// # Backup and salvage
//
// [Store.Backup] streams the buckets of one read transaction, and [Restore] builds a new file from
// them. [Inspect] and [Salvage] read the file and the journals without bbolt and never write to
// them; see salvage.go.
//
// # Disk space
//
// The journals and the file preallocate space, so consumers can drain queues on a disk without a
// free byte; see space.go. A write that lacks space or memory makes the store [Store.Full] and
// waits. An open store needs no further file descriptor, except to compact the file; see
// compact.go. A compaction that fails is logged and tried again later.
//
// Any other disk error, and any failed fsync, fails the store. Pending and later operations get
// that error, and nothing is written again, because a successful fsync does not prove that the data
// of an earlier, failed one is on disk.
package store
