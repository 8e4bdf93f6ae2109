// Package history records what the applications of a simulated network saw, and checks it against what a queue, a topic and a
// transaction promise. It knows nothing of routers or of AMQP.
//
// Each record is written by one goroutine, and is read only by [History.Check], after the applications have ended.
package history

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// A Time is the time since the start of a history.
type Time = time.Duration

// A History is the record of one run. Its methods may be called concurrently.
type History struct {
	start time.Time

	SeveralBrokers bool // a temporary queue can move to another broker
	Clustered      bool // the crash of a broker repeats no message of a durable queue or subscription

	mu         sync.Mutex
	sends      []*Send
	readers    []*Reader
	receipts   []*Receipt // in the order in which their processing started
	txns       []*Transaction
	faults     []*Fault
	placements []placement
	violations []Violation // those that applications noticed themselves
}

// New starts a history.
func New() *History { return &History{start: time.Now()} }

// Now returns the current time of the history.
func (h *History) Now() Time { return time.Since(h.start) }

// A Destination is an address that applications send to.
type Destination struct {
	Name      string
	Kind      DestinationKind
	Created   Time // if an application has created it
	Sharded   bool // several brokers have it, so it keeps order only within a group
	Exclusive bool // it has a single active consumer

	Unconfirmed bool // the reply to its creation has warned that not every router knows it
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
	Unknown    Result = "" // the link ended first, or the commit is in doubt
	Accepted   Result = "accepted"
	Released   Result = "released"
	Modified   Result = "modified"
	Rejected   Result = "rejected"
	InDoubt    Result = "rejected as in doubt"      // it may be stored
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
	Router   string // the producer's
	Group    string
	Delay    time.Duration
	Txn      *Transaction // nil outside a transaction
	Result   Result       // outside a transaction
	Reason   string       // of a rejection

	Sent, Answered Time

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
	Result Result
	Reason string // of a failed commit

	Began, Ended Time
}

// AddTransaction records a transaction that has just been declared.
func (h *History) AddTransaction(app string) *Transaction {
	h.mu.Lock()
	defer h.mu.Unlock()
	x := &Transaction{App: app, Began: h.Now()}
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

// A Receipt is one processing of a message by a consumer.
type Receipt struct {
	ID          string
	From        *Reader
	Consumer    string
	Router      string       // the consumer's
	Redelivered bool         // the message was marked as redelivered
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

// A Fault is something that was done to the network.
type Fault struct {
	Kind    string
	Where   string
	Orderly bool // an operator's planned action

	// LosesTail marks a fault that takes a site away before its last changes were replicated.
	LosesTail bool
	// LosesMemory marks a fault that ends a broker without a handover of its temporary queues and non-durable subscriptions.
	LosesMemory bool
	StopsBroker bool
	// CutOff has the routers that are stopped, or lack a path to a broker, at some time during the fault.
	CutOff []string
	// Behind has the edge routers with an uplink to a router that is silent. They hear nothing until they have changed to another.
	Behind []string

	Start, End Time // End is never while the fault lasts
}

const never = 1000 * time.Hour

func (f *Fault) String() string {
	return fmt.Sprintf("%s to %s: %s %s", clock(f.Start), clock(f.End), f.Kind, f.Where)
}

// AddFault records the start of a fault.
func (h *History) AddFault(f *Fault) *Fault {
	h.mu.Lock()
	defer h.mu.Unlock()
	f.Start = h.Now()
	f.End = never
	h.faults = append(h.faults, f)
	return f
}

// RemoveFault withdraws a fault that turned out to be impossible.
func (h *History) RemoveFault(f *Fault) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.faults = slices.DeleteFunc(h.faults, func(other *Fault) bool { return other == f })
}

// Report records a violation that an application noticed itself. Its cause lies between since and now.
func (h *History) Report(kind Kind, since Time, format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.violations = append(h.violations, Violation{Kind: kind, Text: fmt.Sprintf(format, args...), from: since, to: h.Now()})
}

// Faults returns all faults, in the order of their start.
func (h *History) Faults() []*Fault { return h.faults }

// Summary counts the records.
func (h *History) Summary() string {
	return fmt.Sprintf("%d faults, %d sends, %d receipts and %d transactions in %s", len(h.faults), len(h.sends), len(h.receipts), len(h.txns), clock(h.Now()))
}

// clock formats a time as the logs of a simulation do, whose clock starts at midnight.
func clock(t Time) string { return time.Time{}.Add(t).Format("15:04:05.000") }
