package broker

import (
	"runtime"
	"slices"
	"time"

	"qdrouter/broker/store"
)

// Costly work does not run on a connection's reader, which all clients of a router share. It runs
// on background goroutines: one for each user with such work, and one for the deferred nodes. These
// goroutines take the broker's lock one after another. A "lock turn" lasts from taking the lock to
// the next yield.

// A job is costly work of one user, which runs on a background goroutine with the broker's lock
// held.
type job func(*core, yielder)

// turns schedules the background jobs, so that one user's costly work does not block other users.
type turns struct {
	jobs    map[string][]job // pending jobs by user, oldest first; a user is listed while its goroutine runs
	idle    chan struct{}    // closed when jobs becomes empty
	stopped bool             // the broker is closing or hands over, so a job does no more than it must
	began   time.Time        // when the current background goroutine took the broker's lock
	stored  int              // message copies that jobs have proposed to the store since awaitStore last waited
	active  bool             // the lock's holder is a background goroutine that took it with lockInTurn
}

// A lock turn (one hold of the broker's lock by a background goroutine) that has blocked other
// goroutines for longTurn is followed by a pause of the same length, up to maxPause. With the mutex
// alone, a connection's reader could process only one chunk of its input between two lock turns.
const (
	longTurn = 2 * time.Millisecond
	maxPause = 50 * time.Millisecond
)

// addJob has j run after the user's earlier jobs.
func (t *turns) addJob(k *core, user string, j job) {
	if len(t.jobs) == 0 {
		t.jobs = map[string][]job{}
		t.idle = make(chan struct{})
	}
	if _, running := t.jobs[user]; !running {
		k.running.Go(func() { k.runJobs(user) })
	}
	t.jobs[user] = append(t.jobs[user], j)
}

// runJobs runs a user's jobs until none is left.
func (b *Broker) runJobs(user string) {
	for more := true; more; {
		k, y := b.lockInTurn()
		t := &k.turns
		j := t.jobs[user][0]
		t.jobs[user][0], t.jobs[user] = nil, t.jobs[user][1:]
		j(k, y)
		more = len(t.jobs[user]) > 0
		if !more {
			delete(t.jobs, user)
			if len(t.jobs) == 0 {
				close(t.idle)
			}
		}
		k.unlockInTurn()
	}
}

// lockInTurn takes the broker's lock for a background goroutine, with permission to yield it. It
// first waits for the background goroutines that called it earlier. unlockInTurn releases the lock.
func (b *Broker) lockInTurn() (*core, yielder) {
	b.turn <- struct{}{}
	k := b.lock()
	b.contended.Store(false)
	k.turns.began, k.turns.active = time.Now(), true
	return k, yielder{k: k, inTurn: true}
}

// unlockInTurn releases a lock that lockInTurn has taken, and lets the next background goroutine
// run, after a pause if the lock was held for long.
func (k *core) unlockInTurn() {
	began := k.turns.began
	k.unlock()
	if took := time.Since(began); took >= longTurn && k.contended.Load() {
		time.Sleep(min(took, maxPause))
	} else {
		runtime.Gosched()
	}
	<-k.turn
}

// maxStoredCopies is how many copies of messages jobs may propose before one waits for the store.
// It is half of what fills a journal.
const maxStoredCopies = 1 << 13

// awaitStore makes a background job wait for the store, for at most diskTimeout, once the jobs have
// enqueued maxStoredCopies messages. The store's backlog would delay the commits of all users.
func (t *turns) awaitStore(k *core, y yielder) {
	if t.stored < maxStoredCopies || t.stopped {
		return
	}
	t.stored = 0
	caughtUp, s := make(chan struct{}), k.store
	k.storeBatch.callbacks = append(k.storeBatch.callbacks, func(error) {
		if own, ok := s.(*store.Store); ok {
			own.AfterFlush(func(error) { close(caughtUp) })
		} else {
			close(caughtUp)
		}
	})
	y.unlocked(func() { awaitOrTimeOut(caughtUp) })
}

func awaitOrTimeOut(done <-chan struct{}) {
	select {
	case <-done:
	case <-time.After(diskTimeout):
	}
}

// deferSubscriptions leaves dispatch and flow control for the changed subscriptions to a background
// goroutine, if more queues have changed than one work quantum covers. A publish to many
// subscriptions thus does not hold the lock for long.
func (k *core) deferSubscriptions() {
	if len(k.scheduledNodes) <= k.workQuantum {
		return
	}
	k.scheduledNodes = slices.DeleteFunc(k.scheduledNodes, func(n *node) bool {
		if n.subscription != nil {
			n.scheduled = false
			n.deferService(k)
		}
		return !n.scheduled
	})
}

// awaitJobs waits until no job is left, for at most diskTimeout. Presettled messages may be waiting
// for a job to publish them, and no client would resend them.
func (b *Broker) awaitJobs() {
	k := b.lock()
	idle := k.turns.idle
	k.unlock()
	if idle != nil {
		awaitOrTimeOut(idle)
	}
}

// stopJobs waits for the background jobs (awaitJobs), and then makes the remaining ones end early.
// Their transactions roll back, and their messages to topics stay unpublished.
func (b *Broker) stopJobs() {
	b.awaitJobs()
	k := b.lock()
	k.turns.stopped = true
	idle := k.turns.idle
	k.unlock()
	if idle != nil {
		<-idle
	}
}

// resumeJobs lets background jobs run again after stopJobs.
func (t *turns) resumeJobs(k *core) {
	t.stopped = false
	for _, topic := range k.topics.byName {
		if topic.node != nil && len(topic.node.parked.messages) > 0 {
			topic.node.schedule(k)
		}
	}
}

// logParkedLosses logs how many presettled messages are lost at a stop because they were still
// waiting to be enqueued. The broker must have no connections and no jobs left.
func (b *Broker) logParkedLosses() {
	k, lost := b.lock(), 0
	defer k.unlock()
	for _, n := range k.nodes {
		lost += n.parked.presettled()
	}
	if lost > 0 {
		k.opts.Logf("broker %s stops, and drops the presettled messages that wait for space or for their turn (count: %d)", k.opts.Name, lost)
	}
}
