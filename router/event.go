package router

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"qdrouter/amqp"
)

// The kinds of [Event], in addition to the kinds of [Failure].
const (
	ConnectionOpened  = "connection opened"
	ConnectionClosed  = "connection closed"
	LinkDetached      = "link detached" // with an error, by either end
	RouterStarted     = "router started"
	RouterReached     = "router reached"
	RouterLost        = "router lost"
	QueueStopped      = "queue stopped" // its senders are blocked
	QueueResumed      = "queue resumed"
	BrokerWarning     = "broker warning"
	SlowConsumer      = "slow consumer" // the router has settled or dropped deliveries on its behalf
	RequestedChange   = "change by request"
	ConfigurationRead = "configuration read"
	CertificateRead   = "certificate read" // a new certificate replaced the old one
	ProfileWarning    = "profile warning"  // about the certificates or other files of an sslProfile
)

// An Event is an entry of the router's event history, which includes failures. A field that is unknown or does not apply is empty.
type Event struct {
	ID      uint64 // increases with each event; a repeated event gets a new ID
	Failure        // the kind of event and the peer involved
}

// eventGroupOf assigns each kind of event to a group. An event evicts only events of its own group, so that clients that connect a
// thousand times a second do not hide the loss of a router.
var eventGroupOf = map[string]int{
	ConnectionOpened: 0, ConnectionClosed: 0,
	LinkRefused: 1, ConnectionRefused: 1, MessagesRefused: 1, MessagesDropped: 1,
	ConnectionFailed: 2, ConnectorFailed: 2, LinkDetached: 2,
	RouterReached: 3, RouterLost: 3, DuplicateRouter: 3,
	QueueStopped: 4, QueueResumed: 4, BrokerWarning: 4, TopicBypassed: 4, ConsumerNotResumed: 4,
	RouterStarted: 5, RequestedChange: 5, ConfigurationRead: 5, CertificateRead: 5, ProfileWarning: 5,
	SlowConsumer: 6,
}

// maxEvents is how many distinct events a group holds.
const maxEvents = 50

// eventHistory holds the recent events.
type eventHistory struct {
	mu      sync.Mutex // guards all fields
	lastID  uint64
	groups  [7][]Event // each ordered from oldest to newest
	evicted uint64
}

// NoteEvent records an event that happens now. Repeats of an event are merged into one entry with a count.
func (r *Router) NoteEvent(f Failure) {
	f.Time, f.Count = time.Now(), max(f.Count, 1)
	f.sanitize()
	r.events.add(f)
}

// add appends f as the newest event of its group. It merges f with an earlier event that it repeats, or else evicts the oldest if
// the group is full. A connection's failure replaces its ConnectionClosed event.
func (s *eventHistory) add(f Failure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f.ConnectionID > 0 && (f.What == ConnectionFailed || f.What == ConnectorFailed) {
		s.retractClosed(f.ConnectionID)
	}
	shelf := &s.groups[eventGroupOf[f.What]]
	i := len(*shelf) - 1 // a repeat most often matches the newest event
	for i >= 0 && !(*shelf)[i].repeats(&f) {
		i--
	}
	if i >= 0 {
		f.Count += (*shelf)[i].Count
		*shelf = slices.Delete(*shelf, i, i+1)
	} else if len(*shelf) == maxEvents {
		*shelf = slices.Delete(*shelf, 0, 1)
		s.evicted++
	}
	s.lastID++
	*shelf = append(*shelf, Event{s.lastID, f})
}

// retractClosed removes the ConnectionClosed event of a connection, because a more detailed failure replaces it.
func (s *eventHistory) retractClosed(connection uint64) {
	shelf := &s.groups[eventGroupOf[ConnectionClosed]]
	i := slices.IndexFunc(*shelf, func(e Event) bool { return e.What == ConnectionClosed && e.ConnectionID == connection })
	switch {
	case i < 0:
	case (*shelf)[i].Count > 1:
		(*shelf)[i].Count--
	default:
		*shelf = slices.Delete(*shelf, i, i+1)
	}
}

// Events returns the recent events, newest last, and the number of events that have been evicted.
func (r *Router) Events() (all []Event, lost uint64) {
	s := &r.events
	s.mu.Lock()
	defer s.mu.Unlock()
	all = slices.Concat(s.groups[:]...)
	slices.SortFunc(all, func(a, b Event) int { return cmp.Compare(a.ID, b.ID) })
	return all, s.evicted
}

// peerEvent returns an event that describes the peer of c.
func (c *Conn) peerEvent(what, reason string) Failure {
	return Failure{What: what, Reason: reason, Where: c.configuredHostPort(), ConnectionID: c.o.ID, Host: c.o.Host, Container: c.ContainerID(), User: c.o.User}
}

// closeReason returns why the connection ended, or "" after an orderly close by the peer. Only the reader may call it.
func (c *Conn) closeReason() string {
	switch e := c.Error(); {
	case e != nil:
		return e.Error()
	case c.killed.Load():
		return "closed by management request"
	case c.SeenOff():
		return "asked to reconnect"
	case !c.in.closed:
		return "the peer disconnected without a close frame"
	}
	return ""
}

// noteDetached records the event of a link that was detached with an error.
func (c *Conn) noteDetached(l *link, said *amqp.Error) {
	f := c.peerEvent(LinkDetached, said.Error())
	f.Link, f.Direction = l.l.Name, "in"
	var a *addressEntry
	if l.in != nil {
		a = l.in.addr.Load()
	} else {
		f.Direction, a = "out", l.out.addr
	}
	if a != nil {
		f.Address = a.key.Text()
	}
	c.r.NoteEvent(f)
}

// noteReachability records the event of a router becoming reachable or unreachable.
func (r *core) noteReachability(n *node) {
	f := Failure{What: RouterLost, Container: n.id, Reason: "no route to it"}
	switch rt := n.route.Load(); {
	case rt.via == nil:
	case rt.info.NextHop == "":
		f.What, f.Reason = RouterReached, fmt.Sprintf("direct neighbour, cost %d", rt.cost)
	default:
		f.What, f.Reason = RouterReached, fmt.Sprintf("through %s, cost %d", rt.info.NextHop, rt.cost)
	}
	r.NoteEvent(f)
}
