package cluster

import "time"

const (
	// minLazyDelay and maxLazyDelay bound how long operations that no client waits for are held
	// back, so that they can share an entry with later operations. Within these bounds, the delay
	// is the duration of two commits.
	minLazyDelay = 5 * time.Millisecond
	maxLazyDelay = 250 * time.Millisecond

	// A Raft entry is delayed until the senders of the previous entry have sent again, so that they
	// share one sync. That happens only if the previous entry had at least minSiblings messages,
	// and a sync takes at least minLingerSync. Timers are too coarse for faster disks.
	minSiblings   = 8
	minLingerSync = 2 * time.Millisecond
)

// A pacer batches the broker's operations: it decides when the waiting ones are proposed as one
// Raft entry (QUEUE 13.1). An entry costs every member a sync, whatever its size.
//
// Without pacing, senders that wait for each outcome would split into two groups, each of which
// waits for the other group's sync and then for its own. So the next entry waits until the previous
// entry is committed and its senders have sent again, but not for much longer than the disks are
// busy anyway.
type pacer struct {
	// These fields describe the waiting changes: when the first was added, their encoded size in
	// bytes, and whether a client waits for any of them.
	since  time.Time
	size   int64
	urgent bool

	inFlight int
	awaited  int       // messages that the senders of the last commit have yet to send
	deadline time.Time // when to stop waiting for entries in flight and for awaited messages

	syncTime, commitTime time.Duration // the latest measured durations of a sync and of a commit
}

// add records a change that has begun to wait for the next Raft entry.
func (p *pacer) add(c *change) {
	if p.since.IsZero() {
		p.since = c.added
	}
	p.size += c.encodedSize()
	p.urgent = p.urgent || !c.lazy
	p.awaited -= c.messages
}

// due returns when the waiting operations are to be proposed as a Raft entry. That is at once if
// they fill an entry, after a short delay if no client waits for them, and otherwise when the
// earlier entries are committed and their senders have sent again, or at the deadline.
func (p *pacer) due() time.Time {
	switch {
	case p.size >= maxEntrySize:
		return p.since
	case !p.urgent:
		return p.since.Add(min(max(2*p.commitTime, minLazyDelay), maxLazyDelay))
	case p.inFlight == 0 && p.awaited <= 0:
		return p.since
	}
	return p.deadline
}

// take records that all waiting changes have been taken for a Raft entry.
func (p *pacer) take() { p.since, p.size, p.urgent = time.Time{}, 0, false }

// proposed records that an entry was submitted to Raft, and sets the deadline for the next entry.
// With distant or slow followers, this spreads the entries in flight over the duration of a commit.
func (p *pacer) proposed(now time.Time, syncTime time.Duration) {
	p.inFlight++
	p.syncTime = syncTime
	p.deadline = now.Add(max(syncTime*3/2, p.commitTime*3/2/maxInFlight))
}

// committed records that an entry has its result. took is the time since the entry was proposed,
// and messages is the number of messages in it.
func (p *pacer) committed(now time.Time, took time.Duration, messages int) {
	p.inFlight--
	p.commitTime, p.awaited = took, 0
	if p.inFlight > 0 || messages < minSiblings || p.syncTime < minLingerSync {
		return
	}
	p.awaited = messages
	if limit := now.Add(took / 4); limit.Before(p.deadline) {
		p.deadline = limit
	}
}
