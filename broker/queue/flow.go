package queue

// checkLimits returns OK if a message of more bytes fits in a queue that holds count messages of
// size bytes in total, and otherwise FullCount or FullSize.
func (d *Definition) checkLimits(count, size int64, more uint32) Verdict {
	switch {
	case d.MaxCount > 0 && count >= d.MaxCount:
		return FullCount
	case d.MaxSize > 0 && size+int64(more) > d.MaxSize:
		return FullSize
	}
	return OK
}

// shouldStop reports whether senders must be stopped at the given depth; stopped is the current
// state. Senders stop above either stop threshold, and stay stopped until the queue is below both
// resume thresholds.
func (d *Definition) shouldStop(stopped bool, count, size int64) bool {
	if !stopped {
		return (d.FlowStopCount > 0 && count > d.FlowStopCount) || (d.FlowStopSize > 0 && size > d.FlowStopSize)
	}
	return (d.FlowStopCount > 0 && count >= max(1, d.FlowResumeCount)) || (d.FlowStopSize > 0 && size >= max(1, d.FlowResumeSize))
}

// flowState says whether senders are stopped, and how many times they have been.
type flowState struct {
	stopped bool
	count   uint64
}

// Stopped reports whether flow control has stopped the senders.
func (q *Queue) Stopped() bool { return q.flow.stopped }

// Flow stops or resumes the senders if the queue's depth calls for it, and then appends the SetFlow
// operation to b. The other methods call it themselves. Call it after recovery from a store, when
// the transient messages have gone.
func (q *Queue) Flow(b []Op) []Op {
	stopped := q.Definition.shouldStop(q.flow.stopped, q.count, q.size)
	if stopped == q.flow.stopped {
		return b
	}
	q.flow.stopped = stopped
	if stopped {
		q.flow.count++
	}
	q.pendingFlowOps++
	return append(b, Op{Kind: SetFlow, Queue: q.ID, Stopped: stopped, StoppedCount: q.flow.count})
}

// Resume resumes stopped senders although the queue is not below its resume thresholds yet, and
// appends the SetFlow operation to b. The next message above a stop threshold stops them again.
func (q *Queue) Resume(b []Op) []Op {
	if !q.flow.stopped {
		return b
	}
	q.flow.stopped = false
	q.pendingFlowOps++
	return append(b, Op{Kind: SetFlow, Queue: q.ID, StoppedCount: q.flow.count})
}
