// Package replica replicates queues to another site.
//
// An event describes the changes that one batch of operations makes to replicated queues. The
// source enqueues the event in a queue, the log, as part of the same batch ([Recorder]). The log
// therefore has exactly the changes that happened, in order. A bridge fetches the events, and a
// [Follower] turns them into operations on the replicas. Those are stored together with the
// bridge's position, so a redelivered event is recognized as a duplicate.
//
// A message has the same sequence number at both sites. An event thus identifies its messages
// exactly, and can safely refer to messages that the replica already has, or no longer has.
//
// An event is encoded as follows, in varints unless stated otherwise:
//
//	version 1 byte, flags 1 byte   flag 1 = the next event is part of the same batch
//	sequence, time                 its sequence number in the log; Unix milliseconds
//	length, origin                 random id of the log
//	run                            random id of the broker process that created it; not in version 1
//	records                        see recordKind
//
// The package uses no clock, goroutine, lock or connection.
package replica
