// Package problem holds a router's list of current problems, which qdstat --doctor, the console and the metric qdr_problems read (MG 18).
//
// The code that owns a state also judges it. A condition is raised by a detector, which the list calls again and again, so it is cleared
// as soon as the state has changed. An incident, such as a loss, leaves no state: it is noted when it happens, and stays for [Window].
package problem

import (
	"fmt"
	"slices"
	"time"
)

// Window is how long an incident is listed after its latest occurrence.
const Window = 15 * time.Minute

// A Severity says how urgent a problem is.
type Severity uint8

// The severities.
const (
	Normal   Severity = iota // an ordinary state: qdstat --why shows it, but it is not listed
	Info                     // often harmless, or anybody can cause it: it fires no alert and fails no check
	Warning                  // it needs attention during working hours
	Critical                 // messages are being lost, or clients cannot work
)

var severityNames = []string{"normal", "info", "warning", "critical"}

func (s Severity) String() string { return severityNames[s] }

// ParseSeverity is the inverse of String. An unknown name is a warning.
func ParseSeverity(name string) Severity {
	if i := slices.Index(severityNames, name); i >= 0 {
		return Severity(i)
	}
	return Warning
}

// A Problem is one entry of a list. Its kind and subject identify it.
type Problem struct {
	Kind     Kind
	Severity Severity
	Subject  string // what has the problem, such as the name of a connector
	Text     string // one sentence without a full stop, which names the subject
	Remedy   string // fixed text without names, because it is pasted with commands; "" = that of the kind

	Address string // the address that it concerns; "" = none
	Owner   string // an address or address space: the tenant that owns it may read the problem; "" = only operators

	Connection   uint64 // of the client that causes it; 0 = none
	ClientRouter string // the router of that connection; "" = the one that lists the problem

	Since time.Time // zero = when the list first has it
	Last  time.Time // of an incident's latest occurrence; zero for a condition
	Count uint64    // of an incident's occurrences

	Omitted int // if not 0, the entry stands for that many problems that the list has no room for
}

// New returns a problem of this kind.
func (k Kind) New(severity Severity, subject, format string, args ...any) Problem {
	return Problem{Kind: k, Severity: severity, Subject: subject, Text: fmt.Sprintf(format, args...)}
}

// Of returns p as a problem of an address, whose tenant may read it. Its text must not name the clients of others.
func (p Problem) Of(address string) Problem {
	p.Address, p.Owner = address, address
	return p
}

// From returns p with the time at which it began.
func (p Problem) From(since time.Time) Problem {
	p.Since = since
	return p
}

// Advising returns p with a remedy of its own.
func (p Problem) Advising(remedy string) Problem {
	p.Remedy = remedy
	return p
}

// ClientPlace returns the end of a text that says where the client is connected.
func (p Problem) ClientPlace() string {
	return fmt.Sprintf(" (connection %d of router %s)", p.Connection, p.ClientRouter)
}

// Raise is how a detector reports each problem that it finds.
type Raise func(Problem)
