// Package quota counts the memory, disk space and queues that a broker's clients use, and decides
// what they may add.
//
// A [Book] has the sums for each user, each tenant and the broker. They change through an
// [Account], which has the memory of one client or link, and through a [QueueAccount], which has a
// queue that a client has created. Checking and charging are separate, because some memory must be
// kept even beyond a limit.
//
// The limits are graded, so that a client which has reached one can still do what frees memory:
//
//   - A request is refused at a limit, and a large account before a small one (check.go).
//   - A subscription pauses its publishers before it reaches a limit (pause.go).
//   - A dead letter may exceed a limit, because it blocks its queue while it waits (deadletter.go).
//   - The operator's queues are in no account, and only pause their senders (common.go).
//
// The broker decides who is charged for a queue, and counts and logs the refusals.
package quota
