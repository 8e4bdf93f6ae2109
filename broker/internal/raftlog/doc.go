// Package raftlog stores the Raft log and the votes of a cluster member. It implements
// [raft.LogStore] and [raft.StableStore].
//
// The log has these files in the member's directory:
//
//	log.db          the header: format version, term, vote, and the range of entries that must exist
//	log/N.seg       a segment: consecutive entries from index N on
//	log/confirmed   the last entry that was synced; see [diskio.Watermark]
//
// An append is one sequential write, and one fdatasync covers all earlier appends. Removing old
// entries deletes whole segments, so it returns space to the file system and needs none. A write
// that fails for lack of space is undone and can be repeated. The header is overwritten in place,
// so a member can vote on a full disk.
//
// Every entry has a checksum. An invalid entry at the end of the log is discarded as an interrupted
// write, unless the watermark or the header (see [Log.Confirm]) records that it was durable.
// Reading any other invalid or missing entry returns [ErrDamaged].
//
// The header has the name of the bbolt file that held the whole log in earlier releases. Renaming
// it into place therefore completes a migration atomically, and an earlier release refuses the
// directory instead of starting with an empty log.
//
// hashicorp/raft-wal v0.4.0 is not a substitute: it cannot read a truncated segment after a
// restart, and it accepts no more entries once the disk has been full.
package raftlog
