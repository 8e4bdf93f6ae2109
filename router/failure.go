package router

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/safetext"
)

// What a Failure is of.
const (
	LinkRefused       = "link refused"       // an attach that we answered with a detach
	ConnectionRefused = "connection refused" // turned away before its open, or at it
	ConnectionFailed  = "connection failed"  // ended with an error after its open
	ConnectorFailed   = "connector failed"   // an attempt, or the connection it made
	DuplicateRouter   = "router id twice"    // two routers have one id, which Container names
	MessagesRefused   = "messages refused"   // for want of memory; the connection is the one that held most of it
)

// A Failure says what was refused or has failed, and why. What is unknown or does
// not apply is empty.
type Failure struct {
	What         string
	Time         time.Time // of the last one
	Count        uint64    // how many there were alike; those of one client need not differ in port or link name
	Reason       string    // condition and description, as the peer was told or told us
	Where        string    // host:port of the listener or connector as configured
	ConnectionID uint64    // 0 for a connection that never got one
	Host         string    // of the peer, with its port
	Container    string
	User         string
	Link         string // name
	Direction    string // of a link, as we see it: in, out
	Address      string // of a link, as it was asked for
}

// alike tells whether two failures are one happening again.
func (f *Failure) alike(g *Failure) bool {
	return f.What == g.What && sameName(f.Container, g.Container) && f.Reason == g.Reason && f.Where == g.Where &&
		hostOnly(f.Host) == hostOnly(g.Host) && f.User == g.User && f.Direction == g.Direction && f.Address == g.Address
}

// sameName tells whether two container-ids are alike: libraries make up a new one for each connection.
func sameName(a, b string) bool { return a == b || madeUp(a) && madeUp(b) }

// madeUp tells whether a name looks like one made at random: a UUID, or as long and with letters of both cases and digits.
func madeUp(name string) bool {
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
	return uuid || others == 0 && lower > 0 && upper > 0 && digits > 0
}

// hostOnly cuts the port off; an IPv6 address has no brackets (CFG L18).
func hostOnly(hostPort string) string {
	if i := strings.LastIndexByte(hostPort, ':'); i >= 0 {
		return hostPort[:i]
	}
	return hostPort
}

// Failures are the counts since the start, and the latest failures, the newest last.
type Failures struct {
	LinksRefused, ConnectionsRefused, ConnectionsFailed uint64
	Recent                                              []Failure
}

// maxFailures is how many different failures are remembered; a new one drives out
// the oldest.
const maxFailures = 50

// maxFailureText bounds each text of a failure, in octets: peers choose some.
const maxFailureText = 256

// shorten bounds the texts of a failure, and masks the passwords of URLs in them.
func (f *Failure) shorten() {
	for _, text := range []*string{&f.Reason, &f.Where, &f.Host, &f.Container, &f.User, &f.Link, &f.Address} {
		*text = safetext.Truncate(safetext.RedactURLs(*text), maxFailureText)
	}
}

type failures struct {
	mu sync.Mutex // guards f
	f  Failures
}

// NoteFailure remembers a failure that happens now, or as many alike as its count says.
func (r *Router) NoteFailure(f Failure) {
	f.Time, f.Count = time.Now(), max(f.Count, 1)
	f.shorten()
	r.events.note(f)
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
	if i := slices.IndexFunc(s.f.Recent, func(g Failure) bool { return g.alike(&f) }); i >= 0 {
		f.Count += s.f.Recent[i].Count
		s.f.Recent = slices.Delete(s.f.Recent, i, i+1)
	} else if len(s.f.Recent) == maxFailures {
		s.f.Recent = slices.Delete(s.f.Recent, 0, 1)
	}
	s.f.Recent = append(s.f.Recent, f)
}

// Failures returns what has failed.
func (r *Router) Failures() Failures {
	r.failures.mu.Lock()
	defer r.failures.mu.Unlock()
	f := r.failures.f
	f.Recent = slices.Clone(f.Recent)
	return f
}

// noteRefused remembers a link that was refused, and the setting of its peer's group if that is why.
func (r *Router) noteRefused(l *link, a *amqp.Attach, e *amqp.Error, setting string) {
	c, reason, direction := l.conn, e.Description, "in"
	if e.Condition != "" {
		reason = e.Error()
	}
	if e == errForbidden && c.o.Incoming {
		reason += fmt.Sprintf(" (a router wants a link, and this listener has role %s)", c.o.Role)
	}
	if rights := c.remote.Load().rights; setting != "" && rights != nil {
		reason += ": " + setting + " of " + rights.Group
	}
	if l.out != nil {
		direction = "out"
	}
	r.NoteFailure(Failure{
		What: LinkRefused, Reason: reason, Where: c.where(), ConnectionID: c.o.ID, Host: c.o.Host,
		Container: c.ContainerID(), User: c.o.User, Link: l.l.Name, Direction: direction, Address: terminusOf(a).address,
	})
}

// where is the host:port of the connection's listener or connector as configured.
func (c *Conn) where() string {
	if c.o.Incoming {
		return c.o.Listener
	}
	return c.o.Host
}
