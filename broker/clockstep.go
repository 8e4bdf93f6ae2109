package broker

import (
	"encoding/json"
	"maps"
	"slices"
	"time"

	"qdrouter/broker/internal/clock"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// Messages have their expiry and due times by the wall clock, because those must last through a
// restart. When that clock is stepped, the broker moves the times that it has computed (QUEUE 13.11).

// clockStepsName is the record that has a storedStep for each step and each durable queue whose
// messages expire. A cluster also has one with the sum of all steps.
const clockStepsName = queuelink.InternalPrefix + "clock-steps"

// A storedStep lets a restarted broker or a new leader move the expiry times of a queue again.
type storedStep struct {
	Queue []byte // see ownerKey
	queue.ClockStep
	Sum int64 `json:",omitempty"` // core.stepSum, in the entry without a queue
}

// readClock updates k.now and k.elapsed, and follows a step of the clock.
func (k *core) readClock() {
	now := time.Now()
	k.elapsed = now.Sub(k.startTime).Milliseconds()
	switch {
	case k.cluster != nil:
		now = k.cluster.TimeAt(now)
	case k.opts.Clock != nil:
		now = k.opts.Clock()
	}
	k.now = now.UnixMilli()
	if by := k.clockSteps.Note(k.now, k.elapsed); by != 0 && !k.closed {
		k.followClockStep(queue.ClockStep{By: by, Latest: k.now - by + 2*clock.MinStep.Milliseconds()}) // smaller changes have gone unnoticed
	}
}

// steadyTime converts a result of time.Now to nanoseconds that no step of the clock changes. It is never 0.
func (k *core) steadyTime(now time.Time) int64 {
	return k.startTime.UnixNano() + int64(now.Sub(k.startTime))
}

// Now returns the broker's time in Unix milliseconds, which in a cluster is the median of the members' clocks.
// stepped is the sum of all steps of a cluster's time: a time noted earlier is to be moved by the growth of that sum.
func (b *Broker) Now() (now, stepped int64) {
	k := b.lock()
	defer k.unlock()
	return k.now, k.stepSum
}

// followClockStep moves the times of messages, except those of replicas, which follow the clock of
// another site.
func (k *core) followClockStep(step queue.ClockStep) {
	k.opts.Logf("broker %s: the clock has been set by %v; times to live and delays keep their length", k.opts.Name, time.Duration(step.By)*time.Millisecond)
	k.addToStepSum(step.By)
	for _, n := range k.nodes {
		if n.role == queue.Live && !n.storeFailed(k) {
			n.followClockStep(k, step)
		}
	}
	txns := []map[string]*txn{}
	for c := range k.conns {
		txns = append(txns, c.txns)
	}
	for _, c := range k.clients.byKey {
		txns = append(txns, c.txns)
	}
	for _, open := range txns {
		for t := range maps.Values(open) {
			for _, p := range t.messages {
				step.MoveTimes(&p.m)
			}
		}
	}
}

func (n *node) followClockStep(k *core, step queue.ClockStep) {
	step = n.q.PlanStep(step)
	if n.q.HasDelays() {
		k.proposeOps(n, true, func(ops []queue.Op) []queue.Op { return n.q.MoveDelays(ops, step) })
	}
	if n.q.FollowStep(step) {
		k.storeClockStep(n, step)
		n.schedule(k)
	}
	if n.wake != nil {
		n.wake.due = 0 // the timer's due time was computed before the step
	}
	for i := range n.parked.messages {
		step.MoveTimes(&n.parked.messages[i].m)
	}
}

func (k *core) storeClockStep(n *node, step queue.ClockStep) {
	if n.q.Definition.Durable && k.storesClockSteps() {
		k.appendToRecord(clockStepsName, appendJSON(nil, storedStep{Queue: ownerKey(n.q), ClockStep: step}))
	}
}

// addToStepSum replaces a cluster's entry with the sum of its steps.
func (k *core) addToStepSum(by int64) {
	if k.cluster == nil || !k.storesClockSteps() {
		return
	}
	if k.stepSumEntry != 0 {
		k.records[clockStepsName].removeMessage(k, k.stepSumEntry, true, queue.Taken)
	}
	k.stepSum += by
	k.stepSumEntry = k.appendToRecord(clockStepsName, appendJSON(nil, storedStep{Sum: k.stepSum}))
}

func (k *core) storesClockSteps() bool {
	return k.store != nil && k.storeErr == nil && k.nodes[clockStepsName] == nil
}

// recoverClockSteps moves the expiry times of the queues that have just been loaded, by the steps that
// the clock has made since their messages arrived. It removes the entries that move nothing.
func (k *core) recoverClockSteps() error {
	entries := map[queue.Seq][]byte{}
	err := k.readRecord(clockStepsName, func(seq queue.Seq, entry []byte) { entries[seq] = slices.Clone(entry) })
	for _, seq := range slices.Sorted(maps.Keys(entries)) {
		var s storedStep
		_ = json.Unmarshal(entries[seq], &s) // a damaged entry names no queue
		n := k.nodeWithKey(s.Queue)
		if s.Sum != 0 {
			k.stepSum, k.stepSumEntry = s.Sum, seq
		} else if n == nil || !n.q.FollowStep(s.ClockStep) {
			k.records[clockStepsName].removeMessage(k, seq, true, queue.Taken)
		} else if n.q.Next() < s.Until { // a crash has freed numbers that the entry covers
			k.proposeOps(n, true, func(ops []queue.Op) []queue.Op { return n.q.Advance(ops, s.Until-1) })
		}
	}
	return err
}
