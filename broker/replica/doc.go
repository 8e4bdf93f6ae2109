// Package replica makes queues what those of another site are.
//
// What a batch of operations does to queues that have copies elsewhere is an event. The source puts it into a queue, the log, in
// the same batch ([Recorder]): so there is an event for everything that has happened and for nothing else, in that order. A
// bridge brings the events of a log, and a [Follower] says which operations make the copies the same. They are stored together with
// how far the bridge is; an event that comes again after that has been had.
//
// A message has the same sequence number at both sites. So an event names what it is about exactly, and may be about messages
// that are there or gone already.
//
// An event is, in varints unless it says otherwise,
//
//	version 1 octet, flags 1 octet   1 = the next event is part of the same batch
//	sequence, time                   its place in the log; milliseconds since 1970
//	length, origin                   random id of the log
//	run                              random id of the broker that made it, another each time that starts; not in version 1
//	records                          see kind
//
// Nothing here has a clock, a goroutine, a lock or a connection.
package replica
