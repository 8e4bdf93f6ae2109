package queue

import "math"

// ID identifies a queue within its broker. It is not 0. A later queue may get the id of a deleted
// one.
type ID uint32

// Seq is the sequence number of a message in its queue, starting at 1. A message keeps it, so a
// released message returns to its original position.
type Seq uint64

// Kind says what an operation does.
type Kind uint8

// The kinds of operations, and the fields that each uses besides Queue.
const (
	Declare   Kind = iota + 1 // Definition, and Seq of the queue's next message
	Delete                    // deletes the queue with all its messages
	Set                       // Definition, which replaces the previous one
	Enqueue                   // Seq, Message
	Dequeue                   // Seq, Reason
	Redeliver                 // Seq, and the new DeliveryCount, Suspect and Annotations
	SetFlow                   // the new Stopped and StoppedCount
	Remember                  // adds Message.Duplicate to the duplicate window
	Advance                   // Seq: the next message gets a higher number
	Offer                     // Seq, DeliveryCount plus 1, Suspect, Annotations: stores that the message is about to be delivered; see [Queue.Offers]
)

// Reason is why a message was dequeued.
type Reason uint8

// The reasons of a Dequeue.
const (
	Taken        Reason = iota // accepted by a consumer
	Expired                    // its TTL has passed
	Displaced                  // dropped by a ring queue to make space for a newer message
	DeadLettered               // rejected, or delivered too often; moved to the dead-letter address if there is one
	Purged                     // removed by an operator
	Moved                      // moved to another queue by an operator
	Replaced                   // a newer message has the same value of [Definition.LastValueKey]
)

// An Op is one change of state. Only the fields listed for its Kind are meaningful.
type Op struct {
	Kind          Kind
	Reason        Reason
	Stopped       bool
	Suspect       uint8
	Queue         ID
	DeliveryCount uint32
	StoppedCount  uint64
	Seq           Seq
	Message       *Message
	Annotations   []byte
	Definition    *Definition
}

// A Message is a queued message with its metadata.
type Message struct {
	// Payload is the encoded message as it arrived, without its delivery annotations. It is nil if
	// it has to be read from the store.
	Payload       []byte
	Size          uint32 // length of the payload in bytes
	DeliveryCount uint32 // failed deliveries, including those before the message arrived here
	Priority      uint8  // 0..9; 4 if the message has no priority
	Durable       bool
	Returned      bool // a consumer has acquired it before; not stored
	// Suspect counts, up to MaxSuspect, how often the message may have been delivered on a link
	// that was then lost. These do not count as failed deliveries.
	Suspect     uint8
	Lacks       Fields  // what the payload is known not to have; not stored
	Origins     Origins // which clocks the expiry and due times come from; not stored
	Format      uint32  // message-format of its transfer
	Expires     int64   // the expiry time in Unix milliseconds; 0 = never
	Arrived     int64   // the arrival time in Unix milliseconds
	Duplicate   uint64  // hash of the id for duplicate detection; 0 = none
	Annotations []byte  // encoded map of the message annotations that outcomes have added or changed, and of its [Delay]; nil = none

	// Shared, unless 0, marks the copies of one published message, which have the same Payload.
	// They are enqueued by one batch, and a store may keep their payload once. The value is unique
	// within the broker. It has no meaning after the batch is applied.
	Shared uint64
}

// MaxSuspect is the value at which [Message.Suspect], the number of times that a message may have
// been delivered on a lost link, stops increasing. Reaching it has no other effect.
const MaxSuspect = 3

// Counts packs the delivery counts of a Redeliver or Offer into the one number that a store or a
// replica keeps. The low 32 bits, which are all that older releases read, have the delivery-count
// that consumers see. The higher bits say how many of those are only possible deliveries on lost
// links ([Message.Suspect]).
func (op *Op) Counts() uint64 {
	failed, suspect := op.DeliveryCount, op.Suspect
	if op.Kind == Offer {
		failed, suspect = max(failed, 1)-1, min(suspect+1, MaxSuspect)
	}
	return min(uint64(failed)+uint64(suspect), math.MaxUint32) | uint64(suspect)<<32
}

// SplitCounts splits the result of [Op.Counts] into the numbers of failed deliveries and of
// possible deliveries on lost links.
func SplitCounts(counts uint64) (failed uint32, suspect uint8) {
	suspect = uint8(min(counts>>32, MaxSuspect, counts&math.MaxUint32))
	return uint32(counts) - uint32(suspect), suspect
}

// Fields is a set of optional parts of a payload. Knowing that one is absent saves parsing the
// payload at each delivery.
type Fields uint8

// The fields.
const (
	ExpiryFields Fields = 1 << iota // ttl and absolute-expiry-time
	GroupField                      // group-id
)

// A ReleaseRule says whether a consumer's repeated release of the same message counts as a failed
// delivery, towards the queue's delivery limit and redelivery delay.
type ReleaseRule uint8

// The rules.
const (
	CountRepeated ReleaseRule = iota // counts unless the queue drops its failed messages
	CountNever                       // never counts, and the message gets no redelivery delay
	CountAlways                      // counts, even if the message is then dropped
)

// A Definition is the configuration of a queue. All its numbers are absolute: percentage defaults
// are already resolved. Small fields are next to each other because an idle queue may take 2 KB in
// all. Their order is that of the JSON text, whose digest tells whether a section was edited, so a
// field that a section can set must keep its place.
type Definition struct {
	Name    string
	Durable bool // each message is stored before it is accepted

	// Claims, in a replica, means that the replica has asked its source at another site to hand the
	// queue over. In a live queue, it means that the queue became live through such a handover, and
	// so has all the source's messages.
	Claims bool `json:",omitempty"`

	AckTimeout           uint32 `json:",omitzero" since:"4"` // milliseconds that a consumer may take for a message; 0 = no limit
	MaxCount             int64  // the most messages that the queue holds; 0 = no limit
	MaxSize              int64  // the most bytes that the queue holds; 0 = no limit
	Ring                 bool   // at its limit, the queue drops the oldest message instead of refusing the new one
	Refusal              Refusal
	ByOutcome            bool        // flow control stops senders by delaying outcomes instead of revoking credit
	PersistAll           bool        `json:",omitzero" since:"3"` // has no effect; it stays because stored definitions and their digests have it
	SingleActiveConsumer bool        `json:",omitzero" since:"3"` // one consumer at a time gets messages
	CountReleases        ReleaseRule `json:",omitzero" since:"5"`
	FlowStopCount        int64       // senders are stopped above this many messages; 0 = off
	FlowResumeCount      int64       // senders resume below this many messages
	FlowStopSize         int64       // senders are stopped above this many bytes; 0 = off
	FlowResumeSize       int64       // senders resume below this many bytes
	Priorities           int         // number of priority levels, 1..10
	DeadLetterAddress    string      // "" = the default dead-letter queue; see also [NoDeadLetters]
	ExpiryAddress        string
	MaxDeliveryAttempts  uint32 // failed deliveries after which a message is discarded; 0 = no limit
	BackoffMillionths    uint32 `json:",omitzero" since:"4"` // the fractional part of the redelivery delay's multiplier, [Definition.BackoffFactor]
	DuplicateWindow      int    // how many message ids are remembered; 0 = none

	Topic        Topic        `json:",omitzero" since:"3"`
	Subscription Subscription `json:",omitzero" since:"3"`
	DefaultTTL   int64        `json:",omitzero" since:"3"` // the TTL in milliseconds of a message without an expiry time; 0 = none
	MaxTTL       int64        `json:",omitzero" since:"3"` // the longest TTL of a message, in milliseconds; 0 = no limit
	LastValueKey string       `json:",omitzero" since:"4"` // the application property by whose value messages replace older ones
	Backoff      Backoff      `json:",omitzero" since:"3"`
	Forward      Forward      `json:",omitzero" since:"5"`
	CatchUp      *CatchUp     `json:",omitzero" since:"6"` // nil unless the queue is a subscription that lacks retained values

	Lifetime Lifetime
	Waypoint bool // the hosting router sends messages for the address of the queue's name to the queue

	// Replication between sites.
	Role   Role   `json:",omitempty"`
	Events Events `json:",omitempty"` // the changes that are replicated
	Feed   Feed   `json:",omitzero"`
	Bridge Bridge `json:",omitzero"`           // a replication bridge's settings; only for the role Bridging
	Access Access `json:",omitzero" since:"2"` // who may read a replication log or a client's subscription

	// Missing and Until bound the sequence numbers [Missing, Until) that a sync, a copy of the
	// queue's contents from the source site, has yet to bring; both 0 = none. A replica that was
	// promoted without a handover keeps in Missing where a sync that it has not heard of must
	// start. In a replication log, Until is 1 while a sync is being written.
	Missing, Until Seq `json:",omitempty"`
	// Came lists the ranges within [Missing, Until) that must be skipped when the queue's contents
	// are copied from the source site. For the internal queue that counts replicated enqueues,
	// these are the messages that have already arrived between two gaps. For a promoted queue, they
	// are the messages that it had at its promotion; nil = unknown, so it accepts none from the
	// sync. It is a pointer so that definitions can be compared with ==.
	Came *[][2]Seq `json:",omitempty"`
}

// NoDeadLetters is the DeadLetterAddress of a queue that drops its rejected and failed messages.
const NoDeadLetters = "none"

// NamedDeadLetterAddress returns the queue or topic that DeadLetterAddress names, or "".
func (d *Definition) NamedDeadLetterAddress() string {
	if d.DeadLetterAddress == NoDeadLetters {
		return ""
	}
	return d.DeadLetterAddress
}

// Forward is the part of a definition that makes a queue move its messages to another queue or
// topic.
type Forward struct {
	To   string // the address; "" = the queue does not forward
	User string `json:",omitempty"` // the user who set To, whose quotas apply at the target; "" = the configuration
}

// Refusal is the outcome for a message that exceeds a queue's limit.
type Refusal uint8

// The refusals (AMQP 1.0 part 3 §3.4).
const (
	Reject  Refusal = iota // rejected, with an error
	Release                // released: the sender may retry, here or elsewhere
	Modify                 // modified: the sender may retry, and counts a failed delivery
)

// Lifetime says when a queue deletes itself (AMQP 1.0 part 3 §3.5.10 to §3.5.13).
type Lifetime uint8

// The lifetimes.
const (
	Manual Lifetime = iota // deleted only on request
	WithLink
	WithoutLinks
	WithoutMessages
	WithoutLinksOrMessages
)
