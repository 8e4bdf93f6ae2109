// Package handshakes decides which accepted connection may start its handshake, and which handshake
// is aborted for it (CFG 11.2).
//
// A router has a fixed number of places for handshakes. When many clients reconnect together, a new
// connection must wait for one: if it took the place of an earlier client, that client would return
// and take another's, and no handshake would complete. But in a single queue, peers that hold their
// places would lock out everyone behind them. So connections are parked by listener and host, which
// take turns, and handshakes older than grace are aborted for them.
package handshakes

import (
	"container/list"
	"errors"
	"net/netip"
	"slices"
	"time"
)

const (
	// grace is the age at which a handshake is overdue. TLS, SASL and the open take three seconds
	// by satellite.
	grace = 5 * time.Second

	// crowdedFor is how long a listener counts as crowded once it has no parked connection.
	crowdedFor = 10 * time.Second
)

// The reasons for which a parked connection is dropped.
var (
	ErrTooMany = errors.New("too many connections wait to start their handshake")
	errTimeout = errors.New("the handshake timeout passed while the connection waited behind other handshakes")
)

// A Conn is an accepted connection, until its handshake ends. A Table never calls its functions,
// but returns them or the Conn to its caller.
type Conn struct {
	Start func()      // starts the handshake of a parked connection
	Drop  func(error) // closes a parked connection
	Abort func()      // ends the handshake, after which the caller must call Table.Leave

	listener *Listener
	state    state
	since    time.Time     // when it was parked, or got its place
	stack    *stack        // while parked
	inOrder  *list.Element // its entry in listener.parked, while parked
}

type state uint8

const (
	outside state = iota
	parked
	started
	aborted // it keeps its place until it has ended, because it still counts against maxConnections
)

// A Listener is the state of one listener in a Table.
type Listener struct {
	Timeout time.Duration // the longest time for which a connection is parked

	places     int       // held by its connections
	parked     list.List // of *Conn, oldest first
	stacks     map[netip.Prefix]*stack
	turns      list.List // of *stack, the next to get a place first
	lastParked time.Time // when a connection last stopped being parked
}

// Crowded reports whether connections of the listener are parked, or were recently.
func (l *Listener) Crowded(now time.Time) bool {
	return l.parked.Len() > 0 || now.Sub(l.lastParked) < crowdedFor
}

// A Table has the handshakes and the parked connections of a router. The times passed to it must
// not decrease.
type Table struct {
	limit   int
	places  int     // held by started and aborted connections
	started []*Conn // oldest first

	parked   int
	turns    []*Listener  // those with parked connections, the next to get a place first
	byLength []*list.List // at index i, the stacks of i+1 connections; the last list is not empty
}

// NewTable returns a table with limit places.
func NewTable(limit int) *Table { return &Table{limit: limit} }

// Enter gives c a place and returns true, if one is free and no parked connection is due to get it.
// Otherwise the caller must call Park.
func (t *Table) Enter(c *Conn, l *Listener, now time.Time) bool {
	c.listener = l
	if (t.places+t.parked >= t.limit && !t.hasOwnPlace(l)) || l.parked.Len() > 0 {
		return false
	}
	t.start(c, now)
	return true
}

// hasOwnPlace reports whether a listener has so few handshakes that it may exceed the limit. Health
// probes and routers therefore do not wait for the clients of another listener.
func (t *Table) hasOwnPlace(l *Listener) bool { return l.places < max(1, t.limit/100) }

func (t *Table) start(c *Conn, now time.Time) {
	c.state, c.since = started, now
	t.started = append(t.started, c)
	t.places++
	c.listener.places++
}

// Park makes c wait for a place. If more than most connections would then be parked, Park removes
// and returns the oldest of the longest stack, which the caller must drop with ErrTooMany.
func (t *Table) Park(c *Conn, from netip.Addr, most int, now time.Time) (dropped *Conn) {
	t.push(c, hostOf(from), now)
	if t.parked <= most {
		return nil
	}
	dropped = t.byLength[len(t.byLength)-1].Front().Value.(*stack).conns[0]
	t.unpark(dropped, now)
	return dropped
}

// Next returns the next action for the parked connections, which the caller must run. If none is
// due, the caller asks again after wait, or after any other change of the table. Without parked
// connections, action is nil and wait is 0.
func (t *Table) Next(now time.Time) (action func(), wait time.Duration) {
	if t.parked == 0 {
		return nil, 0
	}
	wait = grace
	for i, l := range t.turns {
		oldest := l.parked.Front().Value.(*Conn)
		left := oldest.since.Add(l.Timeout).Sub(now)
		if left <= 0 {
			t.unpark(oldest, now)
			return func() { oldest.Drop(errTimeout) }, 0
		}
		if t.places < t.limit || t.hasOwnPlace(l) {
			t.turns = append(slices.Delete(t.turns, i, i+1), l)
			s := l.turns.Front().Value.(*stack)
			l.turns.MoveToBack(s.turn)
			c := s.choose(now)
			t.unpark(c, now)
			t.start(c, now)
			return c.Start, 0
		}
		wait = min(wait, left)
	}
	// The oldest tenth may be overdue, so that a storm also ends if every handshake is slow.
	exempt := t.limit / 10
	if len(t.started) <= exempt || len(t.started)+t.parked <= t.limit {
		return nil, wait // the aborted handshakes will free places
	}
	c := t.started[exempt]
	if left := c.since.Add(grace).Sub(now); left > 0 {
		return nil, min(wait, left)
	}
	c.state, t.started = aborted, without(t.started, c)
	return c.Abort, 0
}

// Leave frees the place of a handshake that has completed or failed. It does nothing if c has no
// place.
func (t *Table) Leave(c *Conn) {
	switch c.state {
	case outside, parked:
		return
	case started:
		t.started = without(t.started, c)
	}
	c.state = outside
	t.places--
	c.listener.places--
}

// Clear removes and returns the parked connections of a listener. Its handshakes continue.
func (t *Table) Clear(l *Listener, now time.Time) (dropped []*Conn) {
	for l.parked.Len() > 0 {
		c := l.parked.Front().Value.(*Conn)
		t.unpark(c, now)
		dropped = append(dropped, c)
	}
	return dropped
}

func without[T comparable](all []T, one T) []T {
	i := slices.Index(all, one)
	return slices.Delete(all, i, i+1)
}
