package queue

// ID is the number of a queue in its broker. It is never used again.
type ID uint32

// Seq is the place of a message in its queue, from 1. It is never used again, so a message that is given back
// returns to its place.
type Seq uint64

// Kind says what an operation does.
type Kind uint8

// The kinds of operations, and the fields each uses beyond Queue.
const (
	Declare   Kind = iota + 1 // Definition, Seq: of its next message
	Delete                    // with all its messages
	Set                       // Definition, in place of the former one
	Enqueue                   // Seq, Message
	Dequeue                   // Seq, Reason
	Redeliver                 // Seq, DeliveryCount, Annotations: what they are from now on
	SetFlow                   // Stopped, StoppedCount: what they are from now on
	Remember                  // Message.Duplicate, as if a message with it had come and gone
	Advance                   // Seq: the next message comes behind it
	Offer                     // Seq, DeliveryCount, Annotations: a Redeliver for stores only; see [Queue.Offers]
)

// Reason is why a message left its queue.
type Reason uint8

// The reasons of a Dequeue.
const (
	Taken        Reason = iota // accepted by a consumer
	Expired                    // its time to live was over
	Displaced                  // by a newer one, of a ring queue
	DeadLettered               // rejected, or delivered too often; it went to the dead-letter address if there is one
	Purged                     // by an operator
	Moved                      // by an operator, to another queue
)

// An Op is one change of state. Only the fields that its Kind names mean anything.
type Op struct {
	Kind          Kind
	Reason        Reason
	Stopped       bool
	Queue         ID
	DeliveryCount uint32
	StoppedCount  uint64
	Seq           Seq
	Message       *Message
	Annotations   []byte
	Definition    *Definition
}

// A Message is what a queue keeps of one.
type Message struct {
	// Payload is the message as it came, without its delivery annotations. It is nil in what a store loads when
	// the store is to be asked for it.
	Payload       []byte
	Size          uint32 // octets of the payload
	DeliveryCount uint32 // deliveries that failed, those before it came here included
	Priority      uint8  // 0..9; 4 when the message does not say
	Durable       bool
	Returned      bool   // a consumer had it before; not known any more after a restart
	NoExpiry      bool   // the payload is known to state no ttl and no absolute-expiry-time; not stored
	Format        uint32 // message-format of its transfer
	Expires       int64  // milliseconds since 1970; 0 = never
	Arrived       int64  // milliseconds since 1970
	Duplicate     uint64 // hash of the id that tells duplicates; 0 = none
	Annotations   []byte // encoded map of what outcomes have added to the payload's message annotations, or changed; nil = nothing
}

// A Definition is what a queue is told to be. Every number is resolved: defaults in per cent are worked out
// before.
type Definition struct {
	Name                string
	Durable             bool  // its durable messages outlive the broker's process
	MaxCount            int64 // messages; 0 = any number
	MaxSize             int64 // octets; 0 = any number
	Ring                bool  // at its limit the oldest message goes, not the newest
	Refusal             Refusal
	ByOutcome           bool  // senders are stopped by outcomes that do not come, not by credit
	FlowStopCount       int64 // senders stop above it; 0 = off
	FlowResumeCount     int64 // and go on below it
	FlowStopSize        int64 // octets; 0 = off
	FlowResumeSize      int64
	Priorities          int // levels, 1..10
	DeadLetterAddress   string
	ExpiryAddress       string
	MaxDeliveryAttempts uint32 // 0 = any number
	DuplicateWindow     int    // ids remembered; 0 = none
	Lifetime            Lifetime
	Waypoint            bool // the router it belongs to stores what is sent to the address of its name here

	// What it is to other sites.
	Role   Role   `json:",omitempty"`
	Events Events `json:",omitempty"` // what its copies are told
	Feed   Feed   `json:",omitzero"`
	Bridge Bridge `json:",omitzero"`           // of a Bridging one
	Access Access `json:",omitzero" since:"2"` // of a Log

	// Claims says of a Copy that it has asked for the place of its queue, and of a Live one that it has got it so, with all that was there.
	Claims bool `json:",omitempty"`

	// What the source had between these places when it began to tell is still to come; both 0 = nothing.
	Missing, Until Seq `json:",omitempty"`
	// Came is, of a Counting one, from where up to where messages between those places have come all the same: between two gaps.
	// It is a pointer so that definitions can be compared.
	Came *[][2]Seq `json:",omitempty"`
}

// Refusal is what the sender of a message is told for which there is no room.
type Refusal uint8

// The refusals (AMQP 1.0 part 3 §3.4).
const (
	Reject  Refusal = iota // with the reason
	Release                // it may be sent again, here or elsewhere
	Modify                 // likewise, and it counts as a delivery that failed
)

// Lifetime says when a queue deletes itself (AMQP 1.0 part 3 §3.5.10 to §3.5.13).
type Lifetime uint8

// The lifetimes.
const (
	Manual Lifetime = iota // it is deleted by request only
	WithLink
	WithoutLinks
	WithoutMessages
	WithoutLinksOrMessages
)
