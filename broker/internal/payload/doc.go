// Package payload reads and rewrites the encoded messages that the broker holds.
//
// A message is stored as it has arrived, without its delivery annotations. [Parse] reads what its
// queue must know. Whatever changes while the message is queued, such as the delivery count or the
// annotations of an outcome, is kept beside the payload, because the payload may be only on disk or
// shared by several subscriptions. [DeliveryParts] applies those changes on the way out.
//
// Only a message that enters another queue gets a new payload: a dead letter ([MarkDeadLetter]),
// and the copy for a wildcard subscription ([WithTopic]). No function decodes a body or modifies a
// queued payload.
package payload
