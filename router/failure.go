package router

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/base/safetext"
)

// The kinds of [Failure].
const (
	LinkRefused        = "link refused"         // the router answered an attach with a detach
	ConnectionRefused  = "connection refused"   // refused before or at its open frame
	ConnectionFailed   = "connection failed"    // ended with an error after its open
	ConnectorFailed    = "connector failed"     // a connection attempt failed, or the connection that it made
	DuplicateRouter    = "router id twice"      // two routers have the id that is in Container
	MessagesRefused    = "messages refused"     // message memory ran out; the connection is the one that held the most
	ConsumerNotResumed = "consumer not resumed" // messages that a consumer holds did not stay its own through an outage
	MessagesDropped    = "messages dropped"     // presettled messages, or those of a closed sender, could not wait for their queue
	TopicBypassed      = "topic bypassed"       // messages went straight to consumers before the router knew that the address is a topic
)

// A Failure describes a refusal or failure and its reason. A field that is unknown or does not apply is empty.
type Failure struct {
	What         string
	Time         time.Time // of the latest occurrence
	Count        uint64    // occurrences; those that differ only in the client's port or link name are merged
	Reason       string    // the error condition and description that were sent or received
	Where        string    // host:port of the listener or connector as configured
	ConnectionID uint64    // 0 if the connection never got an identity
	Host         string    // the peer's host and port
	Container    string
	User         string
	Link         string // the link's name
	Direction    string // the link's direction as the router sees it: in or out
	Address      string // the link's address as the peer requested it
}

// repeats reports whether f and g are occurrences of the same failure.
func (f *Failure) repeats(g *Failure) bool {
	return f.What == g.What && sameClient(f.Container, g.Container) && f.Reason == g.Reason && f.Where == g.Where &&
		hostOnly(f.Host) == hostOnly(g.Host) && f.User == g.User && f.Direction == g.Direction && f.Address == g.Address
}

// sameClient reports whether two container ids may belong to one client. Many libraries generate a new id for each connection.
func sameClient(a, b string) bool { return a == b || (looksGenerated(a) && looksGenerated(b)) }

// looksGenerated reports whether a name looks random: a UUID, or at least 32 characters that mix digits with letters of both cases.
func looksGenerated(name string) bool {
	if len(name) < 32 {
		return false
	}
	var lower, upper, digits, hex, hyphens, others int
	for _, c := range []byte(name) {
		switch {
		case c >= '0' && c <= '9':
			digits++
		case c >= 'a' && c <= 'z':
			lower++
		case c >= 'A' && c <= 'Z':
			upper++
		case c == '-':
			hyphens++
		case c != '_':
			others++
		}
		if c|0x20 >= 'a' && c|0x20 <= 'f' {
			hex++
		}
	}
	uuid := len(name) == 36 && hyphens == 4 && digits+hex == 32
	return uuid || (others == 0 && lower > 0 && upper > 0 && digits > 0)
}

// hostOnly removes the port from hostPort. An IPv6 address has no brackets here (CFG L18).
func hostOnly(hostPort string) string {
	if i := strings.LastIndexByte(hostPort, ':'); i >= 0 {
		return hostPort[:i]
	}
	return hostPort
}

// Failures holds the failure counts since the router started, and the recent failures, newest last.
type Failures struct {
	LinksRefused, ConnectionsRefused, ConnectionsFailed uint64
	Recent                                              []Failure
}

// maxFailures is how many distinct failures are kept. A new one evicts the oldest.
const maxFailures = 50

// maxFailureText limits each text of a failure, in bytes, because peers choose some of them.
const maxFailureText = 256

// sanitize truncates the texts of a failure and masks the secrets in them.
func (f *Failure) sanitize() {
	for _, text := range []*string{&f.Reason, &f.Where, &f.Host, &f.Container, &f.User, &f.Link, &f.Address} {
		*text = safetext.Truncate(safetext.Redact(*text), maxFailureText)
	}
}

type failureHistory struct {
	mu sync.Mutex // guards f
	f  Failures
}

// NoteFailure records a failure that happens now in the event history, the counters and the recent failures. A Count above 1 stands
// for that many occurrences, but adds only 1 to a counter.
func (r *Router) NoteFailure(f Failure) {
	f.Time, f.Count = time.Now(), max(f.Count, 1)
	f.sanitize()
	if r.events.add(f); f.What == MessagesDropped && r.stopping.Load() { // no query will show it
		r.logf("ROUTER_CORE", Warning, "%d messages to %q are dropped at the shutdown: %s", f.Count, f.Address, f.Reason)
	}
	s := &r.failures
	s.mu.Lock()
	defer s.mu.Unlock()
	switch f.What {
	case LinkRefused:
		s.f.LinksRefused++
	case ConnectionRefused:
		s.f.ConnectionsRefused++
	case ConnectionFailed, ConnectorFailed:
		s.f.ConnectionsFailed++
	}
	if i := slices.IndexFunc(s.f.Recent, func(g Failure) bool { return g.repeats(&f) }); i >= 0 {
		f.Count += s.f.Recent[i].Count
		s.f.Recent = slices.Delete(s.f.Recent, i, i+1)
	} else if len(s.f.Recent) == maxFailures {
		s.f.Recent = slices.Delete(s.f.Recent, 0, 1)
	}
	s.f.Recent = append(s.f.Recent, f)
}

// Failures returns the failure counts and the recent failures.
func (r *Router) Failures() Failures {
	r.failures.mu.Lock()
	defer r.failures.mu.Unlock()
	f := r.failures.f
	f.Recent = slices.Clone(f.Recent)
	return f
}

// noteRefused records a refused link. setting names the policy setting that refused it, or is "".
func (r *Router) noteRefused(l *link, a *amqp.Attach, e *amqp.Error, setting string) {
	r.endTurn(&l.turn)
	c, reason, direction := l.conn, e.Description, "in"
	if e.Condition != "" {
		reason = e.Error()
	}
	if e == errForbidden && c.o.Incoming {
		reason += fmt.Sprintf(" (the peer is a router, but this listener has role %s)", c.o.Role)
	}
	if rights := c.remote.Load().rights; setting != "" && rights != nil {
		reason += ": " + setting + " of " + rights.Group
	}
	if l.out != nil {
		direction = "out"
	}
	r.NoteFailure(Failure{
		What: LinkRefused, Reason: reason, Where: c.configuredHostPort(), ConnectionID: c.o.ID, Host: c.o.Host,
		Container: c.ContainerID(), User: c.o.User, Link: l.l.Name, Direction: direction, Address: terminusOf(a).address,
	})
}

// configuredHostPort returns the host:port of the connection's listener or connector, as configured.
func (c *Conn) configuredHostPort() string {
	if c.o.Incoming {
		return c.o.Listener
	}
	return c.o.Host
}
