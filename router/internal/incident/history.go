package incident

import (
	"cmp"
	"slices"
	"time"
)

// A History holds the recent events and failures. The zero value is empty.
type History struct {
	failures Failures
	lastID   uint64
	groups   [8][]Event // each ordered from oldest to newest
	evicted  uint64
}

// Failures holds the failure counts since the router started, and the recent failures, newest last.
type Failures struct {
	LinksRefused, ConnectionsRefused, ConnectionsFailed uint64
	Recent                                              []Failure
}

// maxFailures is how many distinct failures are kept. A new one evicts the oldest.
const maxFailures = 50

// An Event is an entry of the router's event history, which includes failures. A field that is
// unknown or does not apply is empty.
type Event struct {
	ID      uint64 // increases with each event; a repeated event gets a new ID
	Failure        // the kind of event and the peer involved
}

// IsDeparture reports whether the event says that the router in Container was lost or has left.
func (e *Event) IsDeparture() bool { return e.What == RouterLost || e.What == RouterLeft }

// eventGroupOf assigns each kind of event to a group. An event evicts only events of its own group,
// so that clients that connect a thousand times a second do not hide the loss of a router.
var eventGroupOf = map[string]int{
	ConnectionOpened: 0, ConnectionClosed: 0,
	LinkRefused: 1, ConnectionRefused: 1, MessagesRefused: 1, MessagesDropped: 1,
	ConnectionFailed: 2, ConnectorFailed: 2, LinkDetached: 2,
	RouterReached: 3, RouterLost: 3, DuplicateRouter: 3,
	QueueStopped: 4, QueueResumed: 4, BrokerWarning: 4, TopicBypassed: 4, ConsumerNotResumed: 4,
	RouterStarted: 5, RequestedChange: 5, ConfigurationRead: 5, CertificateRead: 5, ProfileWarning: 5,
	SlowConsumer: 6,
	RouterLeft:   7,
}

// maxEvents is how many distinct events a group holds.
const maxEvents = 50

// Occurred prepares f for a [History]: it sets the time and a count of at least 1, truncates the
// texts and masks secrets in them. It needs no lock.
func Occurred(f Failure, now time.Time) Failure {
	f.Time, f.Count = now, max(f.Count, 1)
	f.sanitize()
	return f
}

// NoteFailure adds a result of [Occurred] to the events, the counters and the recent failures.
func (h *History) NoteFailure(f Failure) {
	h.NoteEvent(f)
	all := &h.failures
	switch f.What {
	case LinkRefused:
		all.LinksRefused++
	case ConnectionRefused:
		all.ConnectionsRefused++
	case ConnectionFailed, ConnectorFailed:
		all.ConnectionsFailed++
	}
	if i := slices.IndexFunc(all.Recent, func(g Failure) bool { return g.repeats(&f) }); i >= 0 {
		f.Count += all.Recent[i].Count
		all.Recent = slices.Delete(all.Recent, i, i+1)
	} else if len(all.Recent) == maxFailures {
		all.Recent = slices.Delete(all.Recent, 0, 1)
	}
	all.Recent = append(all.Recent, f)
}

// Failures returns the failure counts and the recent failures.
func (h *History) Failures() Failures {
	f := h.failures
	f.Recent = slices.Clone(f.Recent)
	return f
}

// NoteEvent appends f, a result of [Occurred], as the newest event of its group. It merges f with
// an earlier event that it repeats, or else evicts the oldest if the group is full. A connection's
// failure replaces its ConnectionClosed event.
func (h *History) NoteEvent(f Failure) {
	if f.ConnectionID > 0 && (f.What == ConnectionFailed || f.What == ConnectorFailed) {
		h.retractClosed(f.ConnectionID)
	}
	group := &h.groups[eventGroupOf[f.What]]
	i := len(*group) - 1 // a repeat most often matches the newest event
	for i >= 0 && !(*group)[i].repeats(&f) {
		i--
	}
	if i >= 0 {
		f.Count += (*group)[i].Count
		*group = slices.Delete(*group, i, i+1)
	} else if len(*group) == maxEvents {
		*group = slices.Delete(*group, 0, 1)
		h.evicted++
	}
	h.lastID++
	*group = append(*group, Event{h.lastID, f})
}

// retractClosed removes the ConnectionClosed event of a connection, because a more detailed failure
// replaces it.
func (h *History) retractClosed(connection uint64) {
	group := &h.groups[eventGroupOf[ConnectionClosed]]
	i := slices.IndexFunc(*group, func(e Event) bool { return e.What == ConnectionClosed && e.ConnectionID == connection })
	switch {
	case i < 0:
	case (*group)[i].Count > 1:
		(*group)[i].Count--
	default:
		*group = slices.Delete(*group, i, i+1)
	}
}

// IsLost reports whether the latest event about a router's reachability is its loss.
func (h *History) IsLost(router string) bool {
	for _, e := range slices.Backward(h.groups[eventGroupOf[RouterLost]]) {
		if e.Container == router && e.What != DuplicateRouter {
			return e.What == RouterLost
		}
	}
	return false
}

// Events returns the recent events, newest last, and the number of events that have been evicted.
func (h *History) Events() (all []Event, lost uint64) {
	all = slices.Concat(h.groups[:]...)
	slices.SortFunc(all, func(a, b Event) int { return cmp.Compare(a.ID, b.ID) })
	return all, h.evicted
}
