package broker

import "time"

// A wakeTimer schedules a queue when its next delayed message is due.
type wakeTimer struct {
	timer *time.Timer
	due   int64 // the due time that it is set for, in Unix milliseconds; 0 = it has fired
}

// maxWakeInterval bounds one wait of a wakeTimer, in milliseconds, because due times follow the wall clock, which can jump.
const maxWakeInterval = 10_000

// wakeDelayed makes the messages that are due available, removes expired ones, and sets the timer for the next. If there are more
// than one turn can handle, it defers the node and reports false: dispatch must then wait, or later messages would overtake them.
func (n *node) wakeDelayed(k *core) bool {
	next := n.q.NextWake()
	if next != 0 && next <= k.now {
		woken := n.q.Wake(k.now, k.maxDispatchWork())
		k.work += woken / 8
		if woken == k.maxDispatchWork() {
			n.deferService(k)
			return false
		}
		n.discards.expire(k, n)
		next = n.q.NextWake()
	}
	if next != 0 && (n.wake == nil || n.wake.due == 0 || next < n.wake.due) {
		n.setWakeTimer(k, next)
	}
	return true
}

// setWakeTimer has the node scheduled at due, in Unix milliseconds, or after maxWakeInterval if that is sooner. It replaces the
// previous setting.
func (n *node) setWakeTimer(k *core, due int64) {
	wait := time.Duration(min(due-k.now, maxWakeInterval)) * time.Millisecond
	if n.wake != nil {
		n.wake.due = due
		n.wake.timer.Reset(wait)
		return
	}
	b := k.Broker
	n.wake = &wakeTimer{due: due, timer: time.AfterFunc(wait, func() {
		k := b.lock()
		defer k.unlock()
		n.wake.due = 0
		if !k.closed && !n.q.Gone() {
			n.schedule(k)
		}
	})}
}
