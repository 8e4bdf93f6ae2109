package handshakes

import (
	"errors"
	"net/netip"
	"slices"
	"testing"
	"time"
)

const (
	places     = 100
	mostParked = 1000
	timeout    = time.Minute
	tick       = 50 * time.Millisecond
	never      = time.Hour
)

// A crowd is a number of clients that behave alike. Each connects again until it has completed a
// handshake.
type crowd struct {
	n, hosts int
	port     int           // the index of its listener
	shared   bool          // its hosts are those of the first crowd
	spacing  time.Duration // between the first attempts of its clients
	start    time.Duration
	takes    time.Duration // from getting a place to the end of the handshake
	fails    bool          // the handshake ends without an open
	retry    time.Duration

	within   time.Duration // if not 0, all must be connected this long after their first attempt
	unharmed bool          // none may be evicted or dropped
}

type client struct {
	*crowd
	Conn
	first time.Duration // the time of its first attempt
	from  netip.Addr
	state clientState
	due   time.Duration // of the next attempt, or of the end of the handshake
}

type clientState uint8

const (
	away clientState = iota
	queued
	shaking
	connected
)

// CFG 11.2.
func TestEveryWellBehavedClientConnects(t *testing.T) {
	const s = time.Second
	holders := crowd{n: 1000, hosts: 1, takes: never}
	quick := crowd{n: 5, hosts: 1, start: 6 * s, takes: tick, retry: s, within: 6 * s, unharmed: true}
	distant := crowd{n: 20, hosts: 20, start: 6 * s, takes: 3 * s, retry: s, within: 8 * s, unharmed: true}
	// These arrive at every phase of the holders' cycle.
	neighbours := crowd{n: 40, hosts: 1, shared: true, start: s, spacing: 13 * tick, takes: tick, within: 6 * s, unharmed: true}
	strangers := neighbours
	strangers.shared, strangers.hosts = false, strangers.n
	probes := crowd{n: 40, hosts: 1, shared: true, port: 2, start: s, spacing: 13 * tick, takes: tick, within: 2 * tick, unharmed: true}
	for name, crowds := range map[string][]crowd{
		"a storm":                         {{n: 950, hosts: 950, takes: s, retry: s, within: 11 * s, unharmed: true}},
		"a storm from one host":           {{n: 950, hosts: 1, takes: 3 * s, retry: s, within: 31 * s, unharmed: true}},
		"a storm of overdue handshakes":   {{n: 300, hosts: 300, takes: 8 * s, retry: s, within: 200 * s}},
		"a storm beside probes":           {{n: 300, hosts: 1, takes: s, within: 20 * s, unharmed: true}, {n: 20, hosts: 20, fails: true, retry: s}},
		"a storm beside a few holders":    {{n: 4, hosts: 1, takes: never}, {n: 950, hosts: 1, takes: s, retry: s, within: 12 * s, unharmed: true}},
		"a storm beside many holders":     {holders, {n: 300, hosts: 300, start: 6 * s, takes: s, retry: s, within: 60 * s, unharmed: true}},
		"holders at one host":             {holders, quick, distant},
		"holders at ten hosts":            {{n: 1000, hosts: 10, takes: never}, distant},
		"holders that are never overdue":  {{n: 1000, hosts: 1, takes: 4 * s, fails: true}, quick, distant},
		"holders that pause at 64 hosts":  {{n: 400, hosts: 64, takes: never, retry: 3 * s}, strangers, probes},
		"holders that complete":           {{n: 400, hosts: 1, takes: 4500 * time.Millisecond, fails: true}, strangers, probes},
		"holders at two listeners":        {{n: 200, hosts: 1, takes: never}, {n: 200, hosts: 1, port: 1, takes: never}, strangers, probes},
		"holders at the client's host":    {{n: 400, hosts: 1, takes: never, retry: never}, neighbours},
		"holders that return there":       {{n: 400, hosts: 1, takes: never}, neighbours},
		"holders that pause there":        {{n: 400, hosts: 1, takes: never, retry: 3 * s}, neighbours},
		"more holders than can be parked": {{n: 1500, hosts: 3, takes: never, retry: s}, strangers, probes},
		"holders at a host each":          {{n: 150, hosts: 150, takes: never}, {n: 2, hosts: 2, start: 6 * s, takes: s, within: 6 * s, unharmed: true}},
	} {
		t.Run(name, func(t *testing.T) { play(t, crowds) })
	}
}

// play runs the crowds against a router.
func play(t *testing.T, crowds []crowd) {
	var clients []*client
	var now, end time.Duration
	table, epoch := NewTable(places), time.Unix(0, 0)
	listeners := [3]Listener{{Timeout: timeout}, {Timeout: timeout}, {Timeout: timeout}}
	for i := range crowds {
		k := &crowds[i]
		network := byte(i)
		if k.shared {
			network = 0
		}
		for j := range k.n {
			host, first := j%k.hosts, k.start+time.Duration(j)*k.spacing
			c := &client{crowd: k, from: netip.AddrFrom4([4]byte{10, network, byte(host >> 8), byte(host)}), first: first, due: first}
			c.Start = func() { c.state, c.due = shaking, now+c.takes }
			c.Drop = func(why error) {
				c.state, c.due = away, now+c.retry
				if c.unharmed {
					t.Fatalf("at %v, a client of %+v was closed: %v", now, *k, why)
				}
			}
			c.Abort = func() {
				table.Leave(&c.Conn)
				c.Drop(errors.New("evicted"))
			}
			clients, end = append(clients, c), max(end, first+k.within)
		}
	}
	for ; now <= end; now += tick {
		at := epoch.Add(now)
		for _, c := range clients {
			switch {
			case c.within > 0 && now == c.first+c.within && c.state != connected:
				t.Fatalf("a client of %+v that came at %v is not connected in time", *c.crowd, c.first)
			case c.due > now:
			case c.state == shaking:
				table.Leave(&c.Conn)
				c.state, c.due = connected, now+c.retry
				if c.fails {
					c.state = away
				}
			case c.state != away:
			case table.Enter(&c.Conn, &listeners[c.port], at):
				c.Start()
			default:
				c.state = queued
				if dropped := table.Park(&c.Conn, c.from, mostParked, at); dropped != nil {
					dropped.Drop(ErrTooMany)
				}
			}
		}
		for action, _ := table.Next(at); action != nil; action, _ = table.Next(at) {
			action()
		}
		if table.places > places+len(listeners)-1 || table.parked > mostParked {
			t.Fatalf("at %v, there are %d handshakes and %d parked connections", now, table.places, table.parked)
		}
	}
	for i := range listeners {
		table.Clear(&listeners[i], epoch.Add(now))
	}
	for _, c := range clients {
		table.Leave(&c.Conn)
	}
	if table.places+table.parked+len(table.started)+len(table.turns)+len(table.byLength) != 0 {
		t.Errorf("without connections, the table is %+v, want it empty", table)
	}
}

// full returns a table whose one place is taken, and a function that parks another connection.
func full(l *Listener, holder *Conn, now time.Time) (*Table, func(c *Conn, from string, most int) *Conn) {
	table := NewTable(1)
	table.Enter(holder, l, now)
	return table, func(c *Conn, from string, most int) *Conn {
		table.Enter(c, l, now)
		return table.Park(c, netip.MustParseAddr(from), most, now)
	}
}

func TestLongestStackLosesItsOldest(t *testing.T) {
	for _, c := range []struct {
		a, b string
		same bool
	}{
		{"10.0.0.1", "10.0.0.2", false},
		{"10.0.0.1", "::ffff:10.0.0.1", true},
		{"2001:db8::1", "2001:db8::2", true},
		{"2001:db8::1", "2001:db8:0:1::1", false},
		{"fe80::1%eth0", "fe80::2", true},
	} {
		_, park := full(&Listener{}, &Conn{}, time.Now())
		other, first := &Conn{}, &Conn{}
		park(other, "192.0.2.1", 2)
		park(first, c.a, 2)
		if dropped := park(&Conn{}, c.b, 2); dropped != map[bool]*Conn{true: first, false: other}[c.same] {
			t.Errorf("%s and %s: the wrong connection was dropped; want them to be one host: %v", c.a, c.b, c.same)
		}
	}
}

// An aborted handshake counts against maxConnections until it has ended, so it keeps its place.
func TestParkedConnectionWaitsForTheAbortedOneOrTimesOut(t *testing.T) {
	var got []string
	l, start := &Listener{Timeout: grace + time.Second}, time.Now()
	table, park := full(l, &Conn{Abort: func() { got = append(got, "abort") }}, start)
	park(&Conn{Drop: func(why error) { got = append(got, why.Error()) }}, "10.0.0.1", 1)
	now := start
	for action, wait := table.Next(now); action != nil || wait > 0; action, wait = table.Next(now) {
		if now = now.Add(wait); action != nil {
			action()
			got = append(got, now.Sub(start).String())
		}
	}
	if want := []string{"abort", "5s", errTimeout.Error(), "6s"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
