package handshakes

import (
	"container/list"
	"net/netip"
	"sort"
	"time"
)

// recent is how long a parked connection counts as recent: slightly more than Grace, within which
// most handshakes end or are evicted.
const recent = grace + time.Second

// A stack has the parked connections of one host at one listener. It is never empty.
type stack struct {
	host     netip.Prefix
	conns    []*Conn       // oldest first
	fromTop  bool          // the last connection chosen was the newest
	turn     *list.Element // its entry in Listener.turns
	byLength *list.Element // its entry in Table.byLength
}

// choose returns the connection that gets the host's next place.
//
// The host may be a NAT gateway, with ordinary clients behind thousands of idle connections, so the
// newest connection comes first. But peers that reconnect after each abort would cover an ordinary
// client as fast as places become free. Every second place therefore goes to the oldest of the
// recent connections.
func (s *stack) choose(now time.Time) *Conn {
	i := len(s.conns) - 1
	if s.fromTop = !s.fromTop; !s.fromTop {
		i = sort.Search(i, func(i int) bool { return now.Sub(s.conns[i].since) <= recent })
	}
	return s.conns[i]
}

func (t *Table) push(c *Conn, host netip.Prefix, now time.Time) {
	l := c.listener
	if l.parked.Len() == 0 {
		l.stacks, t.turns = map[netip.Prefix]*stack{}, append(t.turns, l)
	}
	s := l.stacks[host]
	if s == nil {
		s = &stack{host: host}
		l.stacks[host], s.turn = s, l.turns.PushBack(s)
	}
	c.state, c.since, c.stack, c.inOrder = parked, now, s, l.parked.PushBack(c)
	t.setConns(s, append(s.conns, c))
}

func (t *Table) unpark(c *Conn, now time.Time) {
	l, s := c.listener, c.stack
	l.parked.Remove(c.inOrder)
	l.lastParked = now
	c.state, c.stack, c.inOrder = outside, nil, nil
	t.setConns(s, without(s.conns, c))
	if len(s.conns) == 0 {
		delete(l.stacks, s.host)
		l.turns.Remove(s.turn)
	}
	if l.parked.Len() == 0 {
		l.stacks, t.turns = nil, without(t.turns, l)
	}
}

// setConns makes a stack one connection longer or shorter, and updates the table's counts.
func (t *Table) setConns(s *stack, conns []*Conn) {
	if len(s.conns) > 0 {
		t.byLength[len(s.conns)-1].Remove(s.byLength)
	}
	t.parked += len(conns) - len(s.conns)
	s.conns = conns
	if len(conns) > len(t.byLength) {
		t.byLength = append(t.byLength, list.New())
	}
	if len(conns) > 0 {
		s.byLength = t.byLength[len(conns)-1].PushBack(s)
	}
	if last := len(t.byLength) - 1; t.byLength[last].Len() == 0 {
		t.byLength[last], t.byLength = nil, t.byLength[:last]
	}
}

// hostOf returns a valid prefix for any address. An IPv6 host can use every address of its /64.
func hostOf(a netip.Addr) netip.Prefix {
	if a = a.Unmap(); !a.IsValid() {
		a = netip.IPv4Unspecified()
	}
	host, _ := a.Prefix(min(a.BitLen(), 64))
	return host
}
