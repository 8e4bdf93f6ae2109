package queue

// checkLimits checks whether a message of more bytes fits in a queue that holds count messages of size bytes in total.
func (d *Definition) checkLimits(count, size int64, more uint32) Verdict {
	switch {
	case d.MaxCount > 0 && count >= d.MaxCount:
		return FullCount
	case d.MaxSize > 0 && size+int64(more) > d.MaxSize:
		return FullSize
	}
	return OK
}

// shouldStop reports whether senders must be stopped at the given depth; stopped is the current state. Senders stop above either
// stop threshold, and stay stopped until the queue is below both resume thresholds.
func (d *Definition) shouldStop(stopped bool, count, size int64) bool {
	if !stopped {
		return (d.FlowStopCount > 0 && count > d.FlowStopCount) || (d.FlowStopSize > 0 && size > d.FlowStopSize)
	}
	return (d.FlowStopCount > 0 && count >= max(1, d.FlowResumeCount)) || (d.FlowStopSize > 0 && size >= max(1, d.FlowResumeSize))
}
