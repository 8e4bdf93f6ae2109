// Package queue implements the logic of queues: message order, the choice of messages for
// consumers, limits, and flow control for senders.
//
// State changes only through operations. An [Op] describes one change to a message or queue,
// including every value that was decided. Applying the same operations in the same order therefore
// gives the same state, whether in memory, on recovery from a store, or on another cluster member.
// A batch of operations takes effect atomically; a transaction is one batch.
//
// An operation is first proposed, which reserves its effect on limits, and later applied, typically
// once a store has committed it. A message is available when its Enqueue is applied and it is
// neither acquired by a consumer nor being dequeued.
//
// State that does not survive a restart is not expressed as operations: consumers, acquired
// messages, and credit.
//
// The package uses no clock, goroutine, lock or file. The caller passes times as Unix milliseconds.
package queue
