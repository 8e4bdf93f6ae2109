package load

import "time"

// The messages of a run are numbered from 0, and the senders take them in turn. Run.permitted says
// how many of them may have been sent so far.

// quota returns how many messages a sender may have sent so far.
func (r *Run) quota(sender int) int64 {
	if r.stopped.Load() {
		return 0
	}
	senders := int64(r.config.Senders)
	return (r.permitted.Load() + senders - 1 - int64(sender)) / senders
}

// Permit lets the senders of a run with Lab.OnDemand send n more messages.
func (r *Run) Permit(n int64) {
	first := r.permitted.Add(n) - n
	senders := int64(len(r.senders))
	for i := range min(n, senders) {
		signal(r.senders[(first+i)%senders].wake)
	}
}

// timeOf returns when the message with the number k of a run with a rate is due.
func (r *Run) timeOf(k int64) time.Duration {
	return r.began + time.Duration(float64(k+1)/r.config.Rate*float64(time.Second))
}

// dueTime returns the time from which a message's latency counts. With a rate, that is its place in
// the schedule, so that a router which blocks the senders cannot hide the wait.
func (r *Run) dueTime(sender int, seq uint64, now time.Duration) time.Duration {
	if r.config.Rate == 0 || r.config.Lab.Bursts {
		return now
	}
	return r.timeOf(int64(seq)*int64(r.config.Senders) + int64(sender))
}

// pace permits each message when it is due, until the run ends.
func (r *Run) pace(sleep func(time.Duration)) {
	step := int64(1)
	if r.config.Lab.Bursts {
		step = int64(r.config.Senders)
	}
	for permitted := int64(0); permitted < r.limit && r.failed.Err() == nil; {
		now := r.now()
		if wait := r.timeOf(permitted) - now; wait > 0 {
			sleep(min(wait, tick))
			continue
		}
		due := max(int64((now-r.began).Seconds()*r.config.Rate), permitted+1)
		due = min((due+step-1)/step*step, r.limit)
		r.Permit(due - permitted)
		permitted = due
		sleep(max(min(r.timeOf(permitted)-r.now(), tick), shortestSleep))
	}
}

// shortestSleep keeps the pacer of a very high rate from taking a whole core.
const shortestSleep = 20 * time.Microsecond
