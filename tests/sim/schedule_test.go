package sim

import (
	"slices"
	"sync/atomic"
	"time"

	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// This file decides when and where the faults of a run strike.

const (
	// faultPeriod is how long a run injects faults, not counting a long outage.
	faultPeriod = 2 * time.Minute
	// longOutage is longer than every timer, except the day after which an in-memory broker is forgotten.
	longOutage = 12 * time.Minute
	// calmAfter is the time without faults after which every wait must end.
	calmAfter = time.Minute
)

// faultState tells the applications about the faults.
type faultState struct {
	damages      []damage     // belongs to the test's goroutine
	harmless     *damage      // likewise; the latest fault, if that is a slow link which has met no other
	peers        []*node      // the routers with a consumer of a plain address
	sitesChanged bool         // a promotion was requested; it belongs to that goroutine too
	switching    *switchover  // likewise; the switchover whose handover is not complete, or nil
	congested    atomic.Int64 // the number of slow links
	paddedAt     atomic.Int64 // the history.Time of the latest large message, apart from those of bulk senders
	active       atomic.Int64
	calmFrom     atomic.Int64 // a history.Time
	slow         atomic.Bool  // set during a long outage, in which the applications work slowly to keep the run short
}

// calm reports whether all faults ended at least calmAfter ago.
func (r *run) calm() bool {
	return r.active.Load() == 0 && r.history.Now() >= history.Time(r.calmFrom.Load())
}

// hadFaultSince reports whether a fault may have had effects since a time.
func (r *run) hadFaultSince(from history.Time) bool {
	return r.active.Load() > 0 || from <= history.Time(r.calmFrom.Load())-calmAfter+history.Recovery
}

func (r *run) beginFault(f *history.Fault) *history.Fault {
	if r.harmless != nil {
		r.addDamage(*r.harmless) // which has no effects if it is over
		r.harmless = nil
	}
	r.active.Add(1)
	return r.history.AddFault(f)
}

func (r *run) endFault(f *history.Fault) {
	f.End = r.history.Now()
	r.calmFrom.Store(int64(f.End + calmAfter))
	r.active.Add(-1)
}

// injectFaults runs the faults of a seed. Each seed uses a few kinds only, so that one kind does not hide the effects of another.
func (r *run) injectFaults() {
	var kinds []fault
	for _, f := range faults {
		if f.isPossibleIn(&r.layout) {
			kinds = append(kinds, slices.Repeat([]fault{f}, max(1, f.weight))...)
		}
	}
	r.random.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
	kinds = kinds[:Pick(r.random, 1, 2, 3, 5, len(kinds))]
	long := Chance(r.random, 8)
	end := time.Now().Add(faultPeriod)
	for r.wait(UpTo(r.random, 15*time.Second)); time.Now().Before(end); r.wait(UpTo(r.random, 30*time.Second)) {
		kind, victim := Pick(r.random, kinds...), r.aim()
		heal := r.inject(kind, victim)
		r.wait(r.faultLength())
		switch r.random.IntN(4) {
		case 0: // two at once
			healSecond := r.inject(Pick(r.random, kinds...), r.aim())
			r.wait(r.faultLength())
			healSecond()
		case 1: // two in quick succession, often in the middle of the recovery
			heal()
			if Chance(r.random, 2) {
				r.wait(UpTo(r.random, 8*time.Second))
			} else {
				r.awaitRelink(8 * time.Second)
				r.wait(UpTo(r.random, 10*r.latency))
			}
			heal = r.inject(kind, victim)
			r.wait(r.faultLength())
		case 2:
			if long && r.active.Load() > 0 {
				long = false
				end = end.Add(longOutage)
				r.slow.Store(true)
				r.wait(longOutage)
				r.slow.Store(false)
			}
		}
		heal()
	}
	r.injectLastFault()
}

// injectLastFault ends each run with one of the two faults that test the main promises: a broker loses what it has not synced, or a
// consumer's router loses an acknowledgement.
func (r *run) injectLastFault() {
	kind, e := unsyncedKill, accepted
	if r.seed%2 == 0 {
		kind, e = kill, acknowledging
	}
	t, ok := r.awaitEvent(e, history.Recovery)
	if !ok {
		return
	}
	victim := t.at
	if e == accepted {
		victim = r.hostOf(t, r.random)
	}
	heal := r.inject(kind, victim)
	r.wait(5 * time.Second)
	heal()
}

// chooseVictim returns any router, but more often one with a broker or with many clients.
func (r *run) chooseVictim() *node {
	return Pick(r.random, Pick(r.random, r.brokers...), r.busy, Pick(r.random, r.nodes...))
}

// faultLength returns a duration on either side of the routers' short timers, and now and then of the wait of a temporary queue.
func (r *run) faultLength() time.Duration {
	if r.random.IntN(20) == 0 {
		return HostPatience - 10*time.Second + UpTo(r.random, 20*time.Second)
	}
	return UpTo(r.random, Pick(r.random, time.Second, 4*time.Second, 10*time.Second, 25*time.Second))
}

// wait lets time pass, and checks the invariants at a moment that has no relation to the traffic.
func (r *run) wait(d time.Duration) {
	const step = 500 * time.Millisecond
	for ; d > 0; d -= step {
		time.Sleep(min(d, step))
		r.assess()
		r.followSwitchover()
	}
	r.checkInvariants()
}

// inject starts a fault if that is possible, and returns the function that ends it.
func (r *run) inject(kind fault, n *node) (heal func()) {
	if n.outages.Load()%2 == 1 || (kind.healthy && r.active.Load() > 0) {
		return Nothing
	}
	if kind.healthy {
		r.wait(history.Recovery + time.Second)
	}
	f := r.beginFault(&history.Fault{Kind: kind.name, Where: n.ID, Orderly: kind.orderly})
	end := kind.inject(r, n, f)
	if kind.closes {
		f.Struck = r.history.Now()
	}
	switch {
	case end == nil:
		r.history.RemoveFault(f)
		r.active.Add(-1)
		return Nothing
	case kind.instant:
		r.endFault(f)
		return Nothing
	}
	return func() {
		end()
		r.endFault(f)
	}
}
