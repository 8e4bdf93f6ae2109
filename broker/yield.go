package broker

// A yielder is the permission to release the broker's lock in the middle of an operation. Only the
// function that took the lock has one to pass on, so a function without a yielder among its
// parameters runs without interruption. Any state may change during a call that is given a yielder,
// and the batches collected before it may have been submitted.
type yielder struct {
	k      *core
	reader *conn // the connection whose frame is being handled; nil = none
	inTurn bool  // a background goroutine holds the lock, through lockInTurn
}

// neverYield makes a function that takes a yielder keep the lock.
var neverYield yielder

// lockYielding takes the broker's lock for a long operation, and also returns the permission to
// release it at intervals.
func (b *Broker) lockYielding() (*core, yielder) {
	k := b.lock()
	return k, yielder{k: k}
}

// yielder returns the permission to release the broker's lock. It belongs to the connection's
// reader, which took the lock to call the handler.
func (e frameHandler) yielder() yielder { return yielder{k: e.core(), reader: e.conn} }

// due reports whether the lock may be released and the work quantum is used up.
func (y yielder) due() bool { return y.k != nil && y.k.work >= y.k.workQuantum }

// yieldIfDue gives other goroutines a chance to take the lock if the work quantum is used up.
func (y yielder) yieldIfDue() {
	if y.due() {
		y.unlocked(func() {})
	}
}

// unlocked calls f, without the lock if y permits that. f must use only data that the caller owns.
func (y yielder) unlocked(f func()) {
	if y == neverYield {
		f()
		return
	}
	answers := y.reader != nil && y.reader.dirty // the handler or the engine may write the answer after the yield
	y.k.interrupted++
	if y.inTurn && y.k.committingTxns == 0 { // during a commit, the store batch must not wait for other background goroutines
		y.k.unlockInTurn()
		f()
		y.k.lockInTurn()
	} else {
		y.k.unlock()
		f()
		y.k.Broker.lock()
		y.k.turns.active = y.inTurn
	}
	y.k.interrupted--
	if answers {
		y.reader.markDirty(y.k)
	}
}
