package problem

import (
	"fmt"
	"strings"
	"time"
)

// This file has the phrases that routers and tools share.

// EmbeddedHost replaces the network address in Peer.Host for a peer in the router's own process.
const EmbeddedHost = "in-process"

// UnknownTokenKey starts the refusal of a token whose signing key the router lacks.
const UnknownTokenKey = "the token has an unknown key"

// A Peer is the other end of a connection. Any field may be empty.
type Peer struct{ Host, Container, User string }

func (w Peer) String() string {
	name, user := w.Container, w.User
	if user == "anonymous" {
		user = ""
	}
	switch {
	case name == "" && user == "":
		name = "a client"
	case name == "":
		name = "user " + user
	case user != "":
		name += " (user " + user + ")"
	}
	if w.Host != "" {
		name += " at " + w.Host
	}
	return name
}

// FailureText describes a failure. what is its kind, such as "link refused" or "connection failed".
func FailureText(what string, who Peer, address, reason string) string {
	thing, happened, _ := strings.Cut(what, " ")
	text := Capitalize(thing)
	if thing == "renewal" {
		text = "Token renewal"
	}
	if who.Host == EmbeddedHost && who.Container != "" {
		text += " of " + who.Container + " (embedded)"
	} else if who != (Peer{}) {
		text += " of " + who.String()
	}
	if thing == "topic" {
		text += " " + address
	} else if address != "" {
		text += " for " + address
	}
	return text + " " + happened + ": " + reason
}

// LinkSubject returns the start of the subject for a link with the direction "in" or "out".
func LinkSubject(direction, address string) string {
	return map[string]string{"in": "sender to ", "out": "receiver from "}[direction] + address
}

// Capitalize upper-cases the first letter of text.
func Capitalize(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// SharingText describes an autolink whose clients share one link.
func SharingText(address, direction, broker, router, cause string) string {
	preposition, risk := "to", "sends are released in an outage"
	if direction == "in" {
		preposition, risk = "from", "its prefetch uses up delivery attempts"
	}
	return fmt.Sprintf("The autolink for %s %s %s at router %s can lose messages: %s. Its clients share one link, because %s", address, preposition, broker, router, risk, cause)
}

// UnconnectedText describes a cluster member whose router has no route to the leader's router.
func UnconnectedText(router, leader, cluster string) string {
	return fmt.Sprintf("Router %s has no route to router %s, the leader of the cluster %s, so its clients cannot use the queues: "+
		"the members replicate, but their routers have no working inter-router connection", router, leader, cluster)
}

// Age formats seconds for a table or a short sentence, as in "5m".
func Age(seconds int64) string { return inLargestUnit(seconds, [...]string{"s", "m", "h", "d"}) }

// LongAge formats a duration for a blockedReason, as in "5 min".
func LongAge(d time.Duration) string {
	return inLargestUnit(int64(max(d, 0)/time.Second), [...]string{" s", " min", " h", " days"})
}

// inLargestUnit formats seconds in the largest of seconds, minutes, hours and days that gives at
// least 2.
func inLargestUnit(seconds int64, names [4]string) string {
	units, i := [...]int64{1, 60, 3600, 24 * 3600}, len(names)-1
	for i > 0 && seconds < 2*units[i] {
		i--
	}
	return fmt.Sprint(seconds/units[i], names[i])
}

// UpgradeRemedy is the remedy for a connection to a router of an unsupported release, at either end.
const UpgradeRemedy = "upgrade the router of the earlier release"
