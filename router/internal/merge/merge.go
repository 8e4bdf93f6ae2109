// Package merge copies the durable subscriptions of a local broker to the broker that is about to
// receive their topic's published messages. It decides when the local broker may withdraw its own
// claim to these messages (QUEUE 7.1).
//
// A topic at several brokers has one primary, because a publish to all of them would need a
// distributed transaction. Ranking the brokers is not enough to have every subscription at the
// primary, since brokers may have run while disconnected. So each broker's list says which broker
// has its subscriptions, and publishers wait while the lists disagree. The copies are made over
// ordinary broker links.
package merge

import (
	"iter"
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

const (
	// A merge copies a topic's durable subscriptions to the broker that is to receive its published
	// messages. maxMerges limits the merges that run at a time and have not failed, and batchSize
	// the subscriptions, each with its own link, that one merge handles at a time.
	maxMerges = 32
	batchSize = 64
	// patience is how long the copying of a topic's subscriptions waits for all routers to confirm
	// that they can reach the destination broker, before it starts anyway.
	patience = 3 * time.Second
)

// A Host is the router. It calls the package, and runs the package's functions, from one goroutine
// at a time.
type Host interface {
	After(d time.Duration, f func()) (stop func())
	Post(f func())
	Warnf(format string, args ...any)
	// Subscriptions passes the durable subscriptions of a local broker to read; ok is false if the
	// broker cannot list them now. Both the listing and read may take long, so they run on another
	// goroutine. done runs afterwards, like a posted function.
	Subscriptions(broker string, key directory.Key, read func(all []queuelink.Subscription, ok bool), done func())
	// Dial returns a handle for the broker to which a topic's subscriptions are to be copied.
	Dial(queuelink.Host) Broker
}

// A Broker is the destination to which a topic's durable subscriptions are copied.
type Broker interface {
	// Ask sends an action for a subscription. Without an action, it subscribes. It calls done once,
	// which may be before it returns.
	Ask(s *queuelink.Subscription, action queuelink.Action, done func(Answer))
}

// An Answer is a broker's reply to a request to find, create or withdraw a durable subscription.
type Answer struct {
	Err     *amqp.Error
	Differs bool // a search has found a subscription of that name that gets other messages, or has other consumers
}

// A Catalog says which topics' subscriptions must be copied to another broker, and is notified when
// that is done. The methods are those of package catalog.
type Catalog interface {
	Merges() iter.Seq2[string, directory.Merge]
	IsDue(directory.Merge) bool
	ConfirmMerge(m directory.Merge, limit time.Duration, done func())
	Yield(directory.Merge)
	IsListedAt(name string, host queuelink.Host) bool
}

// A Set runs the merges of one router's brokers. A merge copies a topic's subscriptions to the
// broker that is to receive its messages.
type Set struct {
	host    Host
	catalog Catalog
	running map[directory.Merge]*merge
}

// A merge copies the subscriptions of one topic or template to another broker. It runs until the
// local broker has stopped asking for the topic's published messages, or the catalog no longer
// lists the merge as due. One step is in progress at a time.
type merge struct {
	directory.Merge
	set    *Set
	broker string
	other  Broker
	copied map[queuelink.Subscription]struct{}

	before  int // the number of subscriptions copied before this try, to detect progress
	backoff time.Duration
	failure string // why the last attempt failed; "" = none has
}

// New returns a Set that copies no subscriptions until [Set.Update] is called.
func New(h Host, c Catalog) *Set {
	return &Set{host: h, catalog: c, running: map[directory.Merge]*merge{}}
}

// Update starts copying subscriptions for the topics that the catalog lists as due, up to maxMerges
// at a time, and stops it for those that are no longer due.
func (s *Set) Update() {
	free := maxMerges
	for key, m := range s.running {
		if !s.catalog.IsDue(key) {
			delete(s.running, key)
		} else if m.failure == "" {
			free--
		}
	}
	for broker, key := range s.catalog.Merges() {
		if free <= 0 {
			return
		}
		if s.running[key] == nil {
			free--
			s.start(broker, key)
		}
	}
}

// Failure returns why the last attempt to copy the subscriptions of a topic or template to another
// broker has failed, or "".
func (s *Set) Failure(key directory.Key) string {
	for _, m := range s.running {
		if m.Key == key && m.failure != "" {
			return m.failure
		}
	}
	return ""
}

// start starts to copy a local broker's subscriptions once all routers can reach the other broker,
// or after patience, so that subscribers attach there before publishers do.
func (s *Set) start(broker string, key directory.Merge) {
	m := &merge{Merge: key, set: s, broker: broker, other: s.host.Dial(key.To), copied: map[queuelink.Subscription]struct{}{}}
	s.running[key] = m
	begin := sync.OnceFunc(func() { s.host.Post(m.step(m.try)) })
	s.catalog.ConfirmMerge(key, patience, begin)
	s.host.After(patience, begin)
}

// step returns a function that calls f unless the copying of subscriptions has finished or been
// cancelled in the meantime.
func (m *merge) step(f func()) func() {
	return func() {
		if m.set.running[m.Merge] == m {
			f()
		}
	}
}

func (m *merge) try() {
	m.before = len(m.copied)
	m.compare()
}

// finish ends the copying of subscriptions, and lets the other broker receive the topic's published
// messages.
func (m *merge) finish() {
	delete(m.set.running, m.Merge)
	m.set.catalog.Yield(m.Merge)
}

// fail schedules the next try, and reports the failure if it is a new one.
func (m *merge) fail(err error) {
	if len(m.copied) > m.before { // a policy may allow only a few links at a time
		m.backoff = 0
	}
	m.backoff = timing.BrokerRetry.Next(m.backoff)
	m.set.host.After(m.backoff, m.step(m.try))
	if m.failure != err.Error() {
		m.failure = err.Error()
		m.set.host.Warnf("Publishers of %q wait, because %s", m.Name, m.failure)
		m.set.Update()
	}
}
