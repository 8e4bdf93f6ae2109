// Package txn decides whether a client's transaction may commit.
//
// For embedded queues the client's router is the coordinator, because only it sees all the work,
// including what it refuses itself (QUEUE 5). Such a [Transaction] commits if:
//
//   - the router has reported no piece of its work as refused, lost or possibly overtaken
//     ([Transaction.Fail], [Transaction.Interrupt]);
//   - all its work is for one broker, apart from that on temporary nodes ([Transaction.AddWork]);
//   - the work that an outage has delayed finds a path in time ([Transaction.Await]);
//   - no link that has carried work, and no control link, has ended (discharge.checkLinks,
//     [Control.Fail]);
//   - the broker has as many pieces as the commit states. They travel on other links, and may be
//     reordered or lost.
//
// From its commit until its result, nothing takes an acknowledgement out of it
// ([Transaction.OwnsAcknowledgements]).
//
// For an external broker the router can only veto the commit; see [External].
//
// The lock of the client's connection must be held for every method, except those that say that
// they run in the core.
package txn

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A Host gives one transaction access to the router: its timers, its links to brokers, and the
// callback for the result. Its methods are called in the core.
type Host interface {
	// After runs f in the core when d has passed, unless stop is called first.
	After(d time.Duration, f func()) (stop func())
	// Dial attaches the link on which c sends commits and aborts to a broker, or returns nil if
	// there is no route.
	Dial(to queuelink.Address, c *Control) Link
	// HostsOf returns the online brokers of a queue.
	HostsOf(queue string) []queuelink.Host
	// Delay reports whether messages or acknowledgements of the transaction still wait in the
	// router. If so, it calls resume later.
	Delay(resume func()) bool
	// InTransit reports whether the transaction's work may still be in flight to a broker. It is
	// called after Delay.
	InTransit() bool
	// Waiting says that the discharge is held up for as long as still returns true.
	Waiting(still func() bool)
	// Unblock has the core review the messages that wait for the transaction's broker. The caller
	// holds the connection's lock, and may be outside the core.
	Unblock()
	// Warnf logs a warning.
	Warnf(format string, args ...any)
	// Done gets the result. err is why a commit has failed, or nil.
	Done(committed bool, err *amqp.Error)
}

// A Path is a link that has carried work to a queue.
type Path interface {
	Queue() string
	// Status is called in the core. failure is why the link has ended, or nil.
	Status() (attaching bool, failure *amqp.Error)
}

// A Client has the transactions that the router has declared for one connection.
type Client struct {
	mu   sync.Locker // the connection's lock; guards open
	key  string      // the key under which brokers know the connection
	open map[string]*Transaction

	// Owned by the core.
	coordinators int
	controls     map[queuelink.Host]*Control
	discharges   map[*discharge]struct{}
}

// NewClient returns the client for a connection with the lock mu.
func NewClient(mu sync.Locker) *Client {
	return &Client{mu: mu, key: queuelink.NewClient(), open: map[string]*Transaction{},
		controls: map[queuelink.Host]*Control{}, discharges: map[*discharge]struct{}{}}
}

// Declare opens a transaction.
func (c *Client) Declare(router Host) *Transaction {
	t := &Transaction{id: queuelink.NewID(c.key), client: c, router: router}
	t.accepted, c.open[t.id] = queuelink.State(t.id, amqp.StateAccepted), t
	return t
}

// Find returns the Host of the open transaction id, or nil. A transaction is open until its
// discharge is done.
func (c *Client) Find(id string) Host {
	if t := c.open[id]; t != nil {
		return t.router
	}
	return nil
}

// Len returns the number of open transactions.
func (c *Client) Len() int { return len(c.open) }

// All yields the Host of each open transaction.
func (c *Client) All(yield func(Host) bool) {
	for _, t := range c.open {
		if !yield(t.router) {
			return
		}
	}
}

// AddCoordinators counts links to the coordinator that attach or, with a negative n, end. It runs
// in the core.
func (c *Client) AddCoordinators(n int) {
	c.coordinators += n
	c.closeControlsIfUnused()
}

// Resume continues the pending commits and rollbacks after a link to a queue has attached or
// failed. It runs in the core.
func (c *Client) Resume() {
	for _, d := range slices.Collect(maps.Keys(c.discharges)) {
		d.advance()
	}
}

// Check passes each invariant to require. It runs in the core, with the connection locked.
func (c *Client) Check(require func(holds bool, rule string)) {
	require(len(c.controls) == 0 || c.coordinators > 0 || len(c.discharges) > 0, "an unused control link must be closed")
	discharged := map[*Transaction]bool{}
	for d := range c.discharges {
		require(!discharged[d.t] && d.state != dischargeDone, "a transaction must have at most one discharge, until it is done")
		require(c.open[d.t.id] == d.t, "a transaction must be open until its discharge is done")
		discharged[d.t] = true
	}
	for _, t := range c.open {
		require(t.Sealed() == discharged[t], "a transaction must be discharging exactly while it has a discharge")
	}
}

// A phase is how far a transaction has got towards its discharge. It never goes back.
type phase uint8

const (
	working    phase = iota
	commitRead       // the commit has been read, but messages that preceded it may not have been counted yet
	committing
	rollingBack
)

// A Transaction is an AMQP local transaction on embedded queues, for which this router is the
// coordinator.
type Transaction struct {
	id       string
	accepted amqp.Raw
	client   *Client
	router   Host

	phase       phase
	failure     *amqp.Error // why the transaction can only roll back; after Seal, only the core sets it
	interrupted bool        // a rollback is not the client's fault
	split       bool        // the transaction has failed because of work for a second broker
	sharded     bool        // the router has chosen the shard of an acknowledged message; see NoteShards

	host     queuelink.Host // the broker that it is bound to; empty until it touches a node that is not temporary
	branches []*branch
	awaited  int // the number of messages and acknowledgements that wait for a link to their broker
	// acknowledgementWaited is set once an acknowledgement that will bind the transaction has had
	// to wait; see AwaitsBroker.
	acknowledgementWaited bool
}

// A branch is the work of a transaction at one broker.
type branch struct {
	host  queuelink.Host
	queue string // the first queue that it touched, if possible not a temporary one; used to find the broker's successor
	work  uint64 // the number of transfers and acknowledgements sent to the broker
	paths []Path
}

// ID returns the transaction's id on the wire.
func (t *Transaction) ID() string { return t.id }

// Accepted returns the transactional state accepted for the transaction's messages. It promises
// nothing until the commit.
func (t *Transaction) Accepted() amqp.Raw { return t.accepted }

// Broker returns the broker that the transaction is bound to, or "". t may be nil.
func (t *Transaction) Broker() queuelink.Host {
	if t == nil {
		return ""
	}
	return t.host
}

// Failure returns why the transaction can only roll back, or nil.
func (t *Transaction) Failure() *amqp.Error { return t.failure }

// MayCommit reports whether the transaction has neither failed nor been rolled back.
func (t *Transaction) MayCommit() bool { return t.failure == nil && !t.RollingBack() }

// Sealed reports whether the transaction takes no new work.
func (t *Transaction) Sealed() bool { return t.phase >= committing }

// RollingBack reports whether the transaction has been closed to new work for a rollback.
func (t *Transaction) RollingBack() bool { return t.phase == rollingBack }

// Interrupted reports whether a rollback is not the client's fault, as after an outage, so that it
// must not count as a failed delivery attempt.
func (t *Transaction) Interrupted() bool { return t.interrupted || t.IsSplitByShards() }

// NoteShards records that an acknowledged message came from a shard that the router chose. A
// failure due to work at two brokers is then not the client's fault.
func (t *Transaction) NoteShards() { t.sharded = true }

// IsSplitByShards reports whether the transaction has failed because of work for a second broker,
// and the router had chosen one of its shards; see [Transaction.NoteShards].
func (t *Transaction) IsSplitByShards() bool { return t.split && t.sharded }

// Awaits reports whether a message or acknowledgement of the transaction waits for a broker link.
func (t *Transaction) Awaits() bool { return t.awaited > 0 }

// Paths returns the links that have carried work.
func (t *Transaction) Paths() (all []Path) {
	for _, b := range t.branches {
		all = append(all, b.paths...)
	}
	return all
}

// NoteCommit records that the commit has been read, so later frames of the connection follow it.
// Seal is called once the earlier messages are counted.
func (t *Transaction) NoteCommit() { t.phase = max(t.phase, commitRead) }

// OwnsAcknowledgements reports whether a new disposition for a delivery that is acknowledged in t
// must wait for the result. It could reach the broker before the commit, which would then take
// effect without that delivery (QUEUE 5.5).
func (t *Transaction) OwnsAcknowledgements() bool {
	return t.phase == commitRead || t.phase == committing
}

// Seal closes the transaction to new messages and acknowledgements. Discharge must follow.
func (t *Transaction) Seal(rollback bool) {
	t.phase = committing
	if rollback {
		t.phase = rollingBack
		t.unblock()
	}
}

// Fail makes the transaction rollback-only, unless it is sealed. The first reason stays.
func (t *Transaction) Fail(format string, args ...any) {
	if !t.Sealed() {
		t.fail(format, args...)
	}
}

func (t *Transaction) fail(format string, args ...any) {
	if t.failure != nil {
		return
	}
	t.failure = &amqp.Error{Condition: queuelink.Rollback, Description: fmt.Sprintf(format, args...)}
	t.unblock()
}

// unblock resumes the messages that wait for the transaction to be bound to a broker, after it has
// been bound or can no longer commit.
func (t *Transaction) unblock() {
	if t.Awaits() {
		t.router.Unblock()
	}
}

// Excuse records that a rollback is not the client's fault, so that it uses up no delivery
// attempts.
func (t *Transaction) Excuse() { t.interrupted = true }

// Interrupt fails the transaction through no fault of its client, as Excuse and Fail do. It does
// nothing if reason is "".
func (t *Transaction) Interrupt(reason string) {
	if reason != "" {
		t.Excuse()
		t.Fail("%s", reason)
	}
}

// Await counts a message or acknowledgement that has no broker link yet. A commit waits until
// AddAwaited, CancelAwaited or FailAwaited has been called for it.
func (t *Transaction) Await() { t.awaited++ }

// AwaitAcknowledgement makes the commit wait for an acknowledgement of a queue's message that has
// no broker link yet; see [Transaction.Await].
func (t *Transaction) AwaitAcknowledgement(queue string) {
	t.Await()
	t.acknowledgementWaited = t.acknowledgementWaited || !queuelink.IsTemporary(queue)
}

// AwaitsBroker reports whether an acknowledgement that waits for its broker link has yet to
// determine the transaction's broker.
func (t *Transaction) AwaitsBroker() bool { return t.acknowledgementWaited && t.host == "" }

// AddAwaited counts a message or acknowledgement that has waited for a broker link as work for that
// broker, and returns whether to send it. It may be called after Seal. It runs in the core, with
// the connection locked.
func (t *Transaction) AddAwaited(host queuelink.Host, via Path) Work {
	t.awaited--
	if !t.MayCommit() {
		return Work{}
	}
	return t.AddWork(host, via.Queue(), via)
}

// CancelAwaited undoes Await for a message that its sender has aborted. It runs in the core.
func (t *Transaction) CancelAwaited() { t.endWait("") }

// FailAwaited fails the transaction, even after Seal, because work that Await has counted cannot be
// sent. It runs in the core.
func (t *Transaction) FailAwaited(reason string) { t.endWait(reason) }

func (t *Transaction) endWait(reason string) {
	t.client.mu.Lock()
	t.awaited--
	if reason != "" {
		t.fail("%s", reason)
	}
	t.client.mu.Unlock()
	t.client.Resume()
}

// Work says what the router must do with a message or acknowledgement of a transaction. The zero
// value means that it must not be sent.
type Work struct {
	Send  bool
	Reach bool // this is the first work for its broker, so the caller must call [Transaction.Reach]
}

// AddWork counts one transfer or acknowledgement for a broker. The first work on a node that is not
// temporary binds t to that broker, and such work for a second one fails t. A client cannot choose
// the broker of a temporary node (QUEUE 8.4). via is nil for a link route.
func (t *Transaction) AddWork(host queuelink.Host, queue string, via Path) Work {
	binds := t.host != host && (via == nil || !queuelink.IsTemporary(queue))
	if binds && t.host != "" {
		t.split = t.split || t.failure == nil
		t.fail("the transaction uses queues of two brokers: %v and %v", t.host, host)
		return Work{}
	}
	b := t.branchAt(host)
	w := Work{Send: true, Reach: b == nil}
	if b == nil {
		b = &branch{host: host, queue: queue}
		t.branches = append(t.branches, b)
	}
	if binds {
		t.host, b.queue = host, queue
		t.unblock()
	}
	b.work++
	isLatest := len(b.paths) > 0 && b.paths[len(b.paths)-1] == via
	if via != nil && !isLatest && !slices.Contains(b.paths, via) {
		b.paths = append(b.paths, via)
	}
	return w
}

// Withdraw undoes AddWork for a message that its sender has aborted, unless the transaction is
// sealed.
func (t *Transaction) Withdraw(host queuelink.Host) {
	if !t.Sealed() {
		t.branchAt(host).work--
	}
}

func (t *Transaction) branchAt(host queuelink.Host) *branch {
	for _, b := range t.branches {
		if b.host == host {
			return b
		}
	}
	return nil
}
