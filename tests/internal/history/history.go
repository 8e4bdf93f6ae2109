// Package history records what the applications of a simulated network saw, and checks it against what a queue, a topic and a
// transaction promise. It knows nothing of routers or of AMQP.
//
// Each record is written by one goroutine, and is read only after the applications have ended.
package history

import (
	"fmt"
	"sync"
	"time"
)

// A Time is the time since the start of a history.
type Time = time.Duration

// A History is the record of one run. Its methods may be called concurrently.
type History struct {
	start time.Time

	SeveralBrokers bool // a temporary queue can move to another broker
	Flooded        bool // other clients fill the routers' memory and the links between them
	Clustered      bool // the crash of a broker repeats no message of a durable queue or subscription
	SessionFrames  int  // the window of each session, if the operator has configured one

	mu          sync.Mutex
	sends       []*Send
	readers     []*Reader
	attachments []*Attachment // the consumers' links, in the order of their start
	receipts    []*Receipt    // the messages received, in the order in which their processing started
	txns        []*Transaction
	faults      []*Fault
	placements  []placement
	violations  []Violation // the violations that applications noticed themselves
}

// New starts a history.
func New() *History { return &History{start: time.Now()} }

// Now returns the current time of the history.
func (h *History) Now() Time { return time.Since(h.start) }

// A Destination is an address that applications send to.
type Destination struct {
	Name      string
	Kind      DestinationKind
	Brokers   []string // the brokers that host the destination; nil = any may. A plain address has the [Peer] of each router with a consumer
	Created   Time     // if an application has created it
	Pauses    bool     // it is often full, so its senders wait for its consumers
	Bulk      bool     // its messages fill a slow link, so they may wait until that link has recovered
	Sharded   bool     // several brokers have it, so it keeps order only within a group
	Exclusive bool     // it has a single active consumer

	Unconfirmed bool // the reply to its creation has warned that not every router knows it

	MaxAttempts     int // failed deliveries after which a message is dead-lettered; 0 = no limit
	RedeliveryDelay time.Duration

	// A temporary queue ends when its creator leaves.
	CreatorRouter string
	CreatorLeft   Time
}

// A DestinationKind says what a destination promises.
type DestinationKind int

// The kinds of destination.
const (
	Queue     DestinationKind = iota // each message goes to one consumer
	Topic                            // each message goes to every subscription
	Temporary                        // a queue that lives as long as its creator's link
	Routed                           // no broker: only the outcome accepted says that a consumer has the message
)

// A Result is what an application was told about a send or a transaction.
type Result string

// The results. Common libraries report Released and Modified as success.
const (
	Unknown    Result = "" // the link ended first
	Accepted   Result = "accepted"
	Released   Result = "released"
	Modified   Result = "modified"
	Rejected   Result = "rejected"
	InDoubt    Result = "rejected as in doubt" // it may be stored, or committed
	Presettled Result = "sent presettled"
	NoError    Result = "returned without an error" // by a library that does not show the outcome
	Committed  Result = "committed"
	RolledBack Result = "rolled back although the application asked for a commit"
	Aborted    Result = "rolled back on request"
)

// A Send is one message. An application never sends a message twice.
type Send struct {
	ID       string
	To       *Destination
	Producer string
	Link     int    // numbers the producer's links to a plain address from 1; 0 = the order of its messages is not checked
	Router   string // the producer's
	Group    string
	Colour   string // a property that readers select
	Delay    time.Duration
	TTL      time.Duration
	Txn      *Transaction // nil outside a transaction
	Result   Result       // outside a transaction
	Reason   string       // of a rejection

	Sent, Answered Time
	Blocked        time.Duration // how long it waited for credit before it was sent
	Overtaken      bool          // it still waited for credit in its library when the commit was sent

	order int // the position in History.sends
}

// AddSend records a message that is about to be sent, and gives it its id.
func (h *History) AddSend(s *Send) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s.order = len(h.sends)
	s.ID = fmt.Sprint("m", s.order)
	s.Sent = h.Now()
	h.sends = append(h.sends, s)
}

// A Transaction is a transaction with at least one send.
type Transaction struct {
	App    string
	Router string       // the application's
	With   *Destination // one that it uses; all are at one broker
	Result Result
	Reason string // of a failed commit

	MayBuffer     bool // the application has not stated a library that waits for credit
	CreditRevoked bool // at the commit, the router had taken back all credit of its sender
	OutOfCredit   bool // its last message used all credit at a listener of role broker, which gives no advance (QUEUE 5.10)

	Began, Ended Time
	Discharged   Time // when the commit or rollback was sent
}

// AddTransaction records a transaction that is about to be declared.
func (h *History) AddTransaction(x *Transaction) *Transaction {
	h.mu.Lock()
	defer h.mu.Unlock()
	x.Began = h.Now()
	h.txns = append(h.txns, x)
	return x
}

// A Reader is one stream of a destination's messages: the queue itself, or one subscription of a topic.
type Reader struct {
	Name    string
	Of      *Destination
	Router  string // of the client with whose link it ends; "" if it outlives its links
	Durable bool   // a durable subscription
	Ordered bool   // one consumer at a time reads it
	Emptied bool   // it was read to its end. Otherwise it was abandoned, perhaps with messages
	Colour  string // it selects the messages of this colour; "" = all

	Discards  []string // the reasons for which the queue moves messages to it; nil unless it is a dead-letter or expiry queue
	Overflows bool     // it is too small for them

	// Confirmed is when the application learned that the reader exists. A router can confirm a subscription without a broker;
	// Unbacked is then set until Backed, when a broker first showed that it has the subscription.
	Confirmed, Backed Time
	Unbacked          bool
}

// AddReader records a reader that has just been confirmed.
func (h *History) AddReader(r *Reader) *Reader {
	h.mu.Lock()
	defer h.mu.Unlock()
	r.Confirmed = h.Now()
	h.readers = append(h.readers, r)
	return r
}

// An Attachment is the time for which a consumer had one link to a queue or a plain address.
type Attachment struct {
	To       *Destination
	Consumer string
	Router   string // the consumer's router

	Attached, Left Time
}

// AddAttachment records a consumer's link that has just been confirmed, and returns the function that records its end.
func (h *History) AddAttachment(a *Attachment) (leave func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	a.Attached = h.Now()
	a.Left = never
	h.attachments = append(h.attachments, a)
	return func() { a.Left = h.Now() }
}

// A Receipt is one processing of a message by a consumer.
type Receipt struct {
	ID          string
	From        *Reader
	Consumer    string
	Router      string       // the consumer's router
	Redelivered bool         // the message was marked as redelivered
	Refusal     Result       // Rejected, or Modified for a failed delivery; Unknown if the consumer accepts the message
	Discard     string       // the reason that a dead letter states
	Crashed     bool         // the consumer crashed during the processing
	Direct      bool         // the message had not passed through a broker
	Txn         *Transaction // acknowledges it; nil outside a transaction

	// The message was prefetched at Arrived. Finished is 0 if the consumer's link ended during the processing.
	Arrived, Started, Finished Time
}

// AddReceipt records that the processing of a message starts.
func (h *History) AddReceipt(r *Receipt) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r.Started = h.Now()
	h.receipts = append(h.receipts, r)
}

// A placement says that a message was found in a shard of its queue.
type placement struct{ id, shard string }

// AddPlacement records that a message was found in a shard of its queue.
func (h *History) AddPlacement(id, shard string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.placements = append(h.placements, placement{id, shard})
}

// Report records a violation that an application noticed itself. Its cause lies between since and now.
func (h *History) Report(kind Kind, since Time, format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.violations = append(h.violations, Violation{Kind: kind, Text: fmt.Sprintf(format, args...), from: since, to: h.Now()})
}

// Messages returns the sends and the receipts, for a workload that has checks of its own. Their
// applications must have ended.
func (h *History) Messages() ([]*Send, []*Receipt) { return h.sends, h.receipts }

// Summary counts the records.
func (h *History) Summary() string {
	return fmt.Sprintf("%d faults, %d sends, %d receipts and %d transactions in %s", len(h.faults), len(h.sends), len(h.receipts), len(h.txns), clock(h.Now()))
}

// clock formats a time as the logs of a simulation do, whose clock starts at midnight.
func clock(t Time) string { return time.Time{}.Add(t).Format("15:04:05.000") }
