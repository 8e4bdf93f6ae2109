package cluster

import "time"

const (
	// Operations that no client waits for may wait for others to share an entry with: as long as two commits take, within these bounds.
	minLazyDelay = 5 * time.Millisecond
	maxLazyDelay = 250 * time.Millisecond

	// An entry waits for the senders of the previous one only if that had minSiblings messages, and a sync takes minLingerSync. Timers
	// are too coarse for faster disks.
	minSiblings   = 8
	minLingerSync = 2 * time.Millisecond
)

// A pacer decides when the waiting changes become an entry (QUEUE 13.1). An entry costs every member a sync, whatever its size.
//
// Senders that wait for each outcome would fall into two groups, each of which waits for the other's sync and then for its own. So the
// next entry waits until the previous one is committed and its senders are back, but not for much longer than the disks are busy anyway.
type pacer struct {
	// Of the waiting changes.
	since  time.Time
	size   int64
	urgent bool

	inFlight int
	awaited  int       // messages that the senders of the last commit have yet to send
	deadline time.Time // of the wait for both

	syncTime, commitTime time.Duration // the latest
}

// add records a change that has begun to wait.
func (p *pacer) add(c *change) {
	if p.since.IsZero() {
		p.since = c.added
	}
	p.size += c.encodedSize()
	p.urgent = p.urgent || !c.lazy
	p.awaited -= c.messages
}

// due returns when the waiting changes are to be proposed.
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

// take records that no change waits any more.
func (p *pacer) take() { p.since, p.size, p.urgent = time.Time{}, 0, false }

// proposed records an entry. With distant or slow followers, the entries in flight are spread over the time of a commit.
func (p *pacer) proposed(now time.Time, syncTime time.Duration) {
	p.inFlight++
	p.syncTime = syncTime
	p.deadline = now.Add(max(syncTime*3/2, p.commitTime*3/2/maxInFlight))
}

// committed records the end of an entry with that many messages.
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
